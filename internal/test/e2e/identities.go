package e2e

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// Identity is a user's key pair.
type Identity struct {
	Key  string
	Pair nkeys.KeyPair
}

// NewIdentity creates a key pair.
func NewIdentity(t testing.TB) Identity {
	t.Helper()
	pair, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	key, err := pair.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	return Identity{key, pair}
}

// Login returns the option with which a client logs in as the user.
func (i Identity) Login() nats.Option { return nats.Nkey(i.Key, i.Pair.Sign) }

// Guarded is a cluster that requires users, with its admin.
type Guarded struct {
	*testcluster.Cluster
	Boss  Identity
	Admin *client.Client
}

// StartGuarded starts a cluster that requires users. Its clients log in as the admin.
func StartGuarded(t testing.TB, nodes int, flags ...string) *Guarded {
	t.Helper()
	boss := NewIdentity(t)
	c := testcluster.Start(t, nodes, append(flags, "--admin", boss.Key)...)
	c.Login = boss.Login()
	return &Guarded{c, boss, c.Client()}
}

// AddUser creates a user with the grants.
func (g *Guarded) AddUser(name string, grants ...api.Grant) Identity {
	g.T.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	i := NewIdentity(g.T)
	if _, err := g.Admin.PutUser(ctx, name, api.UserPutRequest{Keys: []string{i.Key}, Grants: grants}); err != nil {
		g.T.Fatalf("user %s: %v", name, err)
	}
	return i
}

// AppendAs appends one event with the client's rights. An error ends the test.
func AppendAs(t testing.TB, c *client.Client, store, stream string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	if _, err := c.Store(store).Append(ctx, stream, []api.NewEvent{{Type: "T", Data: json.RawMessage("1")}},
		client.Any); err != nil {
		t.Fatalf("append to %s: %v", store, err)
	}
}

// AddWithToken creates a user who is named after its role, and returns its token.
func (g *Guarded) AddWithToken(t *testing.T, role api.Role, stores ...string) string {
	token := "secret-of-" + string(role)
	Succeeds(t)(g.Admin.PutUser(t.Context(), string(role), api.UserPutRequest{
		Tokens: []string{fmt.Sprintf("%x", sha256.Sum256([]byte(token)))},
		Grants: []api.Grant{{Role: role, Stores: stores}},
	}))
	return token
}

// GrantOf returns a grant of the role for the stores.
func GrantOf(role api.Role, stores ...string) api.Grant { return api.Grant{Role: role, Stores: stores} }

// PutsOf returns a transaction that creates the stores with default settings.
func PutsOf(id string, stores ...string) api.ConfigTxnRequest {
	r := api.ConfigTxnRequest{RequestID: id}
	for _, store := range stores {
		r.Changes = append(r.Changes, api.StoreChange{Store: store, Put: &api.StorePut{}})
	}
	return r
}

// CredsOf writes the credentials of the identity to a file.
func CredsOf(t *testing.T, i Identity) string {
	t.Helper()
	signer, err := nkeys.CreateAccount()
	if err != nil {
		t.Fatal(err)
	}
	token, err := jwt.NewUserClaims(i.Key).Encode(signer)
	if err != nil {
		t.Fatal(err)
	}
	seed, err := i.Pair.Seed()
	if err != nil {
		t.Fatal(err)
	}
	content, err := jwt.FormatUserConfig(token, seed)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "boss.creds")
	if err := os.WriteFile(file, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return file
}

// Refused reports whether the node refuses a client's credentials. Any other error ends the test.
func Refused(t testing.TB, n *testcluster.Node, how ...nats.Option) bool {
	t.Helper()
	nc, err := nats.Connect(n.URL(), append(how, nats.NoReconnect(), nats.Timeout(testcluster.Patience))...)
	if err == nil {
		nc.Close()
		return false
	}
	if !errors.Is(err, nats.ErrAuthorization) {
		t.Fatalf("%s: %v", n.Name, err)
	}
	return true
}
