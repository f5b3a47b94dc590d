package cli

import (
	"testing"
	"time"
)

func TestReadable(t *testing.T) {
	for _, r := range []struct{ data, want string }{
		{"buy tea", "buy tea"}, {"Grüße, 日本 🍵\n", "Grüße, 日本 🍵"}, {"a\tb\r\nc\n", "a\tb\\nc"},
		// An empty want means that the data is not text.
		{"", ""}, {"\n", ""}, {"\x00\x01", ""}, {"\xff\xfe", ""}, {"\x1b[31mred", ""}, {"a\u202eb", ""},
	} {
		if got, ok := readable([]byte(r.data)); got != r.want || ok != (r.want != "") {
			t.Errorf("%q: %q, %v", r.data, got, ok)
		}
	}
}

// TZ may name a zone in POSIX form, which Go silently treats as UTC.
func TestUnknownZone(t *testing.T) {
	paris, err := time.LoadLocation("Europe/Paris") // works even on a machine without time zone files
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range []struct {
		tz   string
		here *time.Location
		want bool
	}{
		{"CET-1CEST,M3.5.0,M10.5.0/3", time.UTC, true}, {"Europe/Pariss", time.UTC, true}, {":CET-1", time.UTC, true},
		{"", time.UTC, false}, {"UTC", time.UTC, false}, {":UTC", time.UTC, false},
		{"UTC0", time.UTC, false}, {"Europe/Paris", paris, false},
	} {
		if got := unknownZone(r.tz, r.here); got != r.want {
			t.Errorf("TZ=%s in %s: %v", r.tz, r.here, got)
		}
	}
}
