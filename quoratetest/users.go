package quoratetest

import (
	"context"
	"slices"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// WithUser adds a user with the grants. A cluster with users refuses clients without credentials, and its
// Client is the cluster admin. [Cluster.As] and [Cluster.Login] act as the user.
func WithUser(name string, grants ...api.Grant) Option {
	return func(s *settings) { s.users = append(s.users, &user{name: name, grants: grants}) }
}

// Grant returns a role for stores, which may be patterns such as tenant-*. The roles monitor and
// cluster-admin take no stores.
func Grant(role api.Role, stores ...string) api.Grant { return api.Grant{Role: role, Stores: stores} }

// As returns a client that is connected as a user of [WithUser], or as the cluster admin for api.AdminUser.
// Each call for a user returns the same client. It reconnects to another node when its own is killed, and is
// closed when the test ends.
func (c *Cluster) As(name string) *client.Client {
	c.t.Helper()
	u := c.user(name)
	if u.client == nil {
		u.client = c.connect(u.login)
	}
	return u.client
}

// Login returns the user's credentials, for code that opens its own connection:
//
//	nc, err := nats.Connect(cluster.URL(), cluster.Login("shop"))
func (c *Cluster) Login(name string) nats.Option {
	c.t.Helper()
	return c.user(name).login
}

// user is a user that the test can act as.
type user struct {
	name   string
	grants []api.Grant
	key    string // public
	login  nats.Option
	client *client.Client // nil until it is asked for
}

func (c *Cluster) user(name string) *user {
	c.t.Helper()
	var names []string
	for _, u := range c.users {
		names = append(names, u.name)
		if u.name == name {
			return u
		}
	}
	if len(names) == 0 {
		c.t.Fatalf("quoratetest: there is no user %q; start the cluster with WithUser", name)
	}
	c.t.Fatalf("quoratetest: there is no user %q; the cluster was started with %s", name, strings.Join(names, ", "))
	return nil
}

// makeKeys validates the users, and creates a key for each and for the cluster admin, who is put first in the
// list.
func (c *Cluster) makeKeys(users []*user) {
	c.t.Helper()
	if len(users) == 0 {
		return
	}
	for i, u := range users {
		err := api.CheckUserName(u.name)
		if err == nil {
			err = (&api.UserPutRequest{Grants: u.grants}).Check()
		}
		if err != nil {
			c.t.Fatalf("quoratetest: WithUser(%q): %s", u.name, err.Description)
		}
		if slices.ContainsFunc(users[:i], func(other *user) bool { return other.name == u.name }) {
			c.t.Fatalf("quoratetest: WithUser(%q) is given twice; pass all its grants to one", u.name)
		}
	}
	c.users = append([]*user{{name: api.AdminUser}}, users...)
	for _, u := range c.users {
		pair, err := nkeys.CreateUser()
		if err == nil {
			u.key, err = pair.PublicKey()
		}
		if err != nil {
			c.t.Fatalf("quoratetest: make a key for user %s: %v", u.name, err)
		}
		u.login = nats.Nkey(u.key, pair.Sign)
	}
}

func (c *Cluster) createUser(u *user) {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if _, err := c.client.PutUser(ctx, u.name,
		api.UserPutRequest{Keys: []string{u.key}, Grants: u.grants}); err != nil {
		c.t.Fatalf("quoratetest: create user %s: %v", u.name, err)
	}
}
