package api_test

import (
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
)

func TestListens(t *testing.T) {
	reader := func(stores ...string) api.Grant { return api.Grant{Role: api.Reader, Stores: stores} }
	stores := []string{"orders", "bills", "tenant-a"}
	for _, c := range []struct {
		what        string
		grants      []api.Grant
		allow, deny []string // only subjects of the class "event"
	}{
		{"a store that is not there yet", []api.Grant{reader("later")}, []string{"later"}, nil},
		{"a pattern", []api.Grant{reader("tenant-*")}, []string{"tenant-a"}, nil},
		{"all stores", []api.Grant{reader("*")}, []string{"*"}, []string{"config", "cluster"}},
		{"all stores, and one more time", []api.Grant{reader("orders"), reader("*")},
			[]string{"*", "orders"}, []string{"config", "cluster"}},
		{"all stores, who looks at the cluster", []api.Grant{reader("*"), {Role: api.Monitor}},
			[]string{"*", "config", "cluster"}, nil},
		{"another role for all stores", []api.Grant{reader("orders"), {Role: api.Consumer, Stores: []string{"*"}}},
			[]string{"orders"}, nil},
		{"a cluster admin", []api.Grant{reader("*"), {Role: api.ClusterAdmin}},
			[]string{"*", "config", "cluster"}, nil},
		{"a reserved name", []api.Grant{reader("config", "cluster")}, nil, nil},
	} {
		allow, deny := api.Subjects{}.Listens(c.grants, stores)
		for _, store := range []string{"*", "config", "cluster", "later", "orders", "bills", "tenant-a"} {
			subject := api.Subjects{}.Of(store, api.ClassEvent, ">")
			if got, want := slices.Contains(allow, subject), slices.Contains(c.allow, store); got != want {
				t.Errorf("%s: %s is allowed: %v, want %v", c.what, subject, got, want)
			}
			if got, want := slices.Contains(deny, subject), slices.Contains(c.deny, store); got != want {
				t.Errorf("%s: %s is denied: %v, want %v", c.what, subject, got, want)
			}
		}
	}
}
