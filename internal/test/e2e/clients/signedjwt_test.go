package clients

import (
	"errors"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
)

// TestUsersOfAnAccount: a client whose credentials are signed by a known account key logs in as that user, as
// long as the credentials are valid and put no limits on their owner.
func TestUsersOfAnAccount(t *testing.T) {
	t.Parallel()
	g := e2e.StartGuarded(t, 1)
	g.CreateStore(g.Admin, "orders")
	signer, err := nkeys.CreateAccount()
	if err != nil {
		t.Fatal(err)
	}
	account, err := signer.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	quorateIn(t, t.TempDir(), "auth", "add", "team", "--role", "writer", "--store", "orders", "--account-key", account,
		"--server="+g.Nodes[0].URL(), "--creds="+e2e.CredsOf(t, g.Boss))
	other, err := nkeys.CreateAccount()
	if err != nil {
		t.Fatal(err)
	}

	signed := func(by nkeys.KeyPair, change func(*jwt.UserClaims)) []nats.Option {
		t.Helper()
		user := e2e.NewIdentity(t)
		claims := jwt.NewUserClaims(user.Key)
		if change != nil {
			change(claims)
		}
		token, err := claims.Encode(by)
		if err != nil {
			t.Fatal(err)
		}
		return []nats.Option{
			nats.UserJWT(func() (string, error) { return token, nil }, user.Pair.Sign),
			nats.NoReconnect(), nats.Timeout(e2e.RequestTimeout),
		}
	}
	for name, change := range map[string]func(*jwt.UserClaims){
		"expired":       func(c *jwt.UserClaims) { c.Expires = time.Now().Add(-time.Minute).Unix() },
		"not yet valid": func(c *jwt.UserClaims) { c.NotBefore = time.Now().Add(time.Hour).Unix() },
		"bearer":        func(c *jwt.UserClaims) { c.BearerToken = true },
		"permissions":   func(c *jwt.UserClaims) { c.Permissions.Pub.Allow.Add("es.orders.read.>") },
		"payload":       func(c *jwt.UserClaims) { c.Limits.Payload = 100 },
		"source":        func(c *jwt.UserClaims) { c.Src.Add("192.0.2.0/24") },
		"scoped":        func(c *jwt.UserClaims) { c.SetScoped(true) },
	} {
		if nc, err := nats.Connect(g.Nodes[0].URL(),
			signed(signer, change)...); !errors.Is(err, nats.ErrAuthorization) {
			nc.Close()
			t.Errorf("%s: got %v, want a refusal", name, err)
		}
	}
	if nc, err := nats.Connect(g.Nodes[0].URL(), signed(other, nil)...); !errors.Is(err, nats.ErrAuthorization) {
		nc.Close()
		t.Errorf("signed by another account: got %v, want a refusal", err)
	}
	closed := make(chan struct{})
	soon := signed(signer, func(c *jwt.UserClaims) { c.Expires = time.Now().Add(5 * time.Second).Unix() })
	nc, err := nats.Connect(g.Nodes[0].URL(), append(soon, nats.ClosedHandler(func(*nats.Conn) { close(closed) }))...)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	who, failed := e2e.Request[api.WhoamiResponse](t, nc, "es.config.read.whoami", "")
	if failed != nil || who.User != "team" {
		t.Errorf("got %+v, %v; want team", who, failed)
	}
	<-closed // the connection closes when the credentials expire
}
