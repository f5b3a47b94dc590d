package node

import "testing"

func TestAdvertised(t *testing.T) {
	rows := []struct{ given, want string }{
		{"", "10.0.0.1:7222"},
		{"db.example", "db.example:7222"},
		{"db.example:1234", "db.example:1234"},
		{"192.0.2.7", "192.0.2.7:7222"},
		{"2001:db8::7", "[2001:db8::7]:7222"},
		{"[2001:db8::7]", "[2001:db8::7]:7222"},
		{"[2001:db8::7]:99", "[2001:db8::7]:99"},
		{"nats://db.example:4222", ""},
		{"a:1,b:2", ""},
		{"db.example:", ""},
		{"db.example:99999", ""},
		{"db.example:0", ""},
		{"a:b:c", ""},
	}
	for _, r := range rows {
		got, err := advertisedAs(r.given)
		if err == nil {
			got, err = advertised(got, "10.0.0.1:7222")
		}
		if (err == nil) != (r.want != "") || err == nil && got != r.want {
			t.Errorf("%q: got %q, %v, want %q", r.given, got, err, r.want)
		}
	}
	for given, reachable := range map[string]bool{
		"": true, "db.example": true, "0.0.0.0": false, "[::]:4222": false, ":4222": false,
	} {
		addr, err := advertisedAs(given)
		if err != nil || (checkReachable(addr) == nil) != reachable {
			t.Errorf("%q: %q, %v, %v", given, addr, err, checkReachable(addr))
		}
	}
}
