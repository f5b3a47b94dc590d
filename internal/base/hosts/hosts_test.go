package hosts

import (
	"net/http/httptest"
	"testing"
)

func TestAdmits(t *testing.T) {
	open := Open{"https://Quorate.internal:8222/"}
	for _, row := range []struct {
		peer, host, header string
		want               bool
	}{
		{"127.0.0.1:1", "127.0.0.1:8222", "", true},
		{"[::1]:1", "[::1]", "", true},
		{"127.0.0.1:1", "LOCALHOST.:9000", "", true},
		{"192.0.2.1:1", "quorate.internal", "Via", true},
		{"192.0.2.1:1", "localhost", "", false},
		{"127.0.0.1:1", "localhost.example", "", false},
		{"127.0.0.1:1", "127.0.0.1.example", "", false},
		{"127.0.0.1:1", "", "", false},
		{"127.0.0.1:1", "localhost", "x-forwarded-for", false},
		{"127.0.0.1:1", "localhost", "X-Real-IP", false},
		{"127.0.0.1:1", "localhost", "HTTP/1.0", false},
	} {
		r := httptest.NewRequest("GET", "/", nil)
		r.RemoteAddr, r.Host = row.peer, row.host
		r.Header.Set(row.header, "x")
		if row.header == "HTTP/1.0" {
			r.ProtoMinor = 0
		}
		if open.Admits(r) != row.want {
			t.Errorf("%+v", row)
		}
	}
	for _, host := range []string{"", "*", "*.example", ":8222", "a b"} {
		if (Open{host}).Check() == nil {
			t.Errorf("%q is taken for a host", host)
		}
	}
}
