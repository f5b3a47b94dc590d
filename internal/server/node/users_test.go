package node_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func userKey(t *testing.T) (string, nats.Option) {
	t.Helper()
	pair, err := nkeys.CreateUser()
	if err != nil {
		t.Fatal(err)
	}
	key, err := pair.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	return key, nats.Nkey(key, pair.Sign)
}

// TestManyUsersAtOnce has users log in for the first time at every node at once, while other users are added
// and removed. A current user is let in and answered, and a removed user is not, however its login and its
// removal overlap.
func TestManyUsersAtOnce(t *testing.T) {
	root, admin := userKey(t)
	c := start(t, 3, func(cfg *node.Config) { cfg.Admins = []string{root} })
	ctx, cancel := context.WithTimeout(context.Background(), 2*testcluster.Patience)
	defer cancel()
	dial := func(i int, who nats.Option) (*nats.Conn, error) {
		return nats.Connect(c.nodes[i%3].ClientURL(), who, nats.MaxReconnects(-1),
			nats.ReconnectWait(10*time.Millisecond), nats.Timeout(testcluster.Patience))
	}
	nc, err := dial(0, admin)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	cl := client.New(nc)
	if _, err := cl.CreateStore(ctx, "orders", api.ConfigPutRequest{}); err != nil {
		t.Fatal(err)
	}
	const users = 30
	var who [users]nats.Option
	for i := range who {
		var key string
		key, who[i] = userKey(t)
		if _, err := cl.PutUser(ctx, fmt.Sprintf("u%d", i), api.UserPutRequest{
			Keys:   []string{key},
			Grants: []api.Grant{{Role: api.Writer, Stores: []string{"orders"}}},
		}); err != nil {
			t.Fatal(err)
		}
	}
	var wg sync.WaitGroup
	for i := range who {
		for at := range 3 {
			wg.Go(func() {
				nc, err := dial(at, who[i])
				if i%3 == 0 && errors.Is(err, nats.ErrAuthorization) { // the user was removed
					return
				}
				if err != nil {
					t.Errorf("u%d at n%d: %v", i, at+1, err)
					return
				}
				defer nc.Close()
				event := []api.NewEvent{{Type: "T"}}
				if _, err := client.New(nc).Store("orders").
					Append(ctx, fmt.Sprintf("s-%d", i), event, client.Any); err != nil && i%3 != 0 {
					t.Errorf("u%d at n%d: %v", i, at+1, err)
				}
			})
		}
		if i%3 == 0 {
			wg.Go(func() {
				if _, err := cl.DeleteUser(ctx, fmt.Sprintf("u%d", i), api.UserDeleteRequest{}); err != nil {
					t.Errorf("remove u%d: %v", i, err)
				}
				for at := range 3 {
					if nc, err := dial(at, who[i]); !errors.Is(err, nats.ErrAuthorization) {
						t.Errorf("u%d was removed, and n%d says %v", i, at+1, err)
						nc.Close()
					}
				}
			})
		}
	}
	wg.Wait()
}
