package node_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestLeavesInOneProcess has clients of a hub append and listen while users change and nodes stop,
// for the race detector.
func TestLeavesInOneProcess(t *testing.T) {
	ports := testcluster.FreePorts(t, 2)
	hub, err := server.NewServer(&server.Options{
		ServerName: "hub", Host: "127.0.0.1", Port: ports[0], NoSigs: true, NoLog: true,
		LeafNode: server.LeafNodeOpts{Host: "127.0.0.1", Port: ports[1]},
	})
	if err != nil {
		t.Fatal(err)
	}
	hub.Start()
	defer hub.Shutdown()
	if !hub.ReadyForConnections(testcluster.Patience) {
		t.Fatal("the hub does not listen")
	}
	c := start(t, 3, func(cfg *node.Config) {
		cfg.Leaf.Remotes, cfg.Leaf.Users = []string{fmt.Sprintf("127.0.0.1:%d", ports[1])}, []string{"shop"}
	})
	ctx, cancel := context.WithTimeout(context.Background(), 2*testcluster.Patience)
	defer cancel()
	admin := c.client(0)
	if _, err := admin.CreateStore(ctx, "orders", api.ConfigPutRequest{}); err != nil {
		t.Fatal(err)
	}
	key, _ := userKey(t)
	grant := func() {
		t.Helper()
		if _, err := admin.PutUser(ctx, "shop", api.UserPutRequest{
			Keys:   []string{key},
			Grants: []api.Grant{{Role: api.Writer, Stores: []string{"orders"}}},
		}); err != nil {
			t.Error(err)
		}
	}
	grant()
	var wg sync.WaitGroup
	for i := range 4 {
		wg.Go(func() {
			nc, err := nats.Connect(hub.ClientURL())
			if err != nil {
				t.Error(err)
				return
			}
			defer nc.Close()
			live, err := nc.SubscribeSync(fmt.Sprintf("es.orders.event.s-%d", i))
			if err != nil {
				t.Error(err)
				return
			}
			cl := client.New(nc, client.WithTryTimeout(time.Second))
			for heard := 0; heard < 50 && ctx.Err() == nil; {
				_, err := cl.Store("orders").Append(ctx, strings.TrimPrefix(live.Subject, "es.orders.event."),
					[]api.NewEvent{{Type: "T"}}, client.Any)
				if err != nil {
					t.Errorf("client %d: %v", i, err)
					return
				}
				// Live events from a stopping node may be missing.
				if _, err := live.NextMsg(50 * time.Millisecond); err == nil {
					heard++
				}
			}
		})
	}
	for range 10 {
		grant()
	}
	stop, cancelStop := context.WithTimeout(ctx, testcluster.Patience)
	defer cancelStop()
	if err := c.nodes[2].Stop(stop); err != nil {
		t.Error(err)
	}
	c.nodes[2] = nil
	wg.Wait()
	if ctx.Err() != nil {
		t.Error("the clients did not hear what they appended")
	}
}
