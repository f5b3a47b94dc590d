package server

import (
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

func TestRetainsRights(t *testing.T) {
	user := func(version uint64, keys []string, grants ...api.Grant) *configsvc.User {
		return &configsvc.User{Name: "shop", Version: version, Keys: keys, Grants: grants}
	}
	reader := func(stores ...string) api.Grant { return api.Grant{Role: api.Reader, Stores: stores} }
	writer := api.Grant{Role: api.Writer, Stores: []string{"orders"}}
	one, both := []string{"U1"}, []string{"U1", "U2"}
	before := user(1, one, reader("orders"))
	for _, c := range []struct {
		what string
		now  *configsvc.User
		want bool
	}{
		{"nothing has changed", user(1, one, reader("orders")), true},
		{"another store", user(2, one, reader("bills", "orders")), true},
		{"another role", user(2, one, writer, reader("orders")), true},
		{"everything", user(2, one, api.Grant{Role: api.ClusterAdmin}), true},
		{"another key beside the old one", user(2, both, reader("orders")), true},
		{"another key in its place", user(2, []string{"U2"}, reader("orders")), false},
		{"another store in its place", user(2, one, reader("bills")), false},
		{"no role", user(2, one), false},
		{"a role in place of the other", user(2, one, writer), false},
	} {
		if got := retainsRights(before, c.now); got != c.want {
			t.Errorf("%s: the connection stays: %v, want %v", c.what, got, c.want)
		}
	}
}

// TestMayHearMore: among changes of stores, only a new store counts. Deleting a store closes no connection of
// a user's server.
func TestMayHearMore(t *testing.T) {
	u := &configsvc.User{Version: 1, Grants: []api.Grant{{Role: api.Reader, Stores: []string{"orders", "tenant-*"}}}}
	later := &configsvc.User{Version: 2, Grants: u.Grants}
	for _, c := range []struct {
		what      string
		old, next []string
		now       *configsvc.User
		want      bool
	}{
		{"nothing has changed", []string{"tenant-a"}, []string{"tenant-a"}, u, false},
		{"a store of the pattern came", []string{"tenant-a"}, []string{"tenant-a", "tenant-b"}, u, true},
		{"a store of the pattern went", []string{"tenant-a", "tenant-b"}, []string{"tenant-b"}, u, false},
		{"the user has changed", nil, nil, later, true},
	} {
		if got := mayReceiveMore(u, c.now, c.old, c.next); got != c.want {
			t.Errorf("%s: the user may hear more: %v, want %v", c.what, got, c.want)
		}
	}
}
