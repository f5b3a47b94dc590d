package hosts

import (
	"fmt"
	"testing"
)

func TestOrigins(t *testing.T) {
	o, warnings, err := ParseOrigins([]string{
		"HTTPS://Shop.example:443/?x#y", "https://*.shop.example", "capacitor://localhost", "http://localhost:3000",
		"https://*", "https://a*.example", "https://bücher.example",
	})
	if err != nil || len(warnings) != 3 {
		t.Fatal(warnings, err)
	}
	for origin, want := range map[string]bool{
		"https://shop.example": true, "https://a.b.shop.example": true, "capacitor://localhost": true,
		"http://localhost:3000": true, "http://localhost": false, "http://a.shop.example": false,
		"https://evilshop.example": false, "https://a.shop.example:8443": false, "https://a.shop.example.evil": false,
		"https://.shop.example": false, "https://ab.example": false, "null": false, "": false,
	} {
		if o.Has(origin) != want {
			t.Errorf("%q: want %v", origin, want)
		}
	}
	if exact, _ := o.Exact(); fmt.Sprint(exact) != "[https://shop.example http://localhost:3000]" {
		t.Error(exact)
	}
	for _, site := range []string{"shop.example", "*", "null", "https://shop.example/app", "localhost:3000"} {
		if _, _, err := ParseOrigins([]string{site}); err == nil {
			t.Errorf("%s is accepted", site)
		}
	}
}
