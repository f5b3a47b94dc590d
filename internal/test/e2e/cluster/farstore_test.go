package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestANodeWithoutTheStoreStops: a node's clients write to a store that other nodes have. They notice nothing
// when their node stops or starts.
func TestANodeWithoutTheStoreStops(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 4)
		cl := c.Client()
		ctx := t.Context()
		if _, err := cl.CreateStore(ctx, "orders",
			api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n1,n2,n3"}}); err != nil {
			t.Fatal(err)
		}
		n4 := c.Node("n4")
		urls := strings.Join([]string{n4.URL(), c.Node("n1").URL(), c.Node("n2").URL()}, ",")
		for round := range 3 {
			var over atomic.Bool
			var answered atomic.Int64
			var writers sync.WaitGroup
			for i := range 8 {
				nc, err := nats.Connect(urls, nats.DontRandomize(), nats.MaxReconnects(-1),
					nats.ReconnectWait(50*time.Millisecond))
				if err != nil {
					t.Fatal(err)
				}
				defer nc.Close()
				writers.Go(func() {
					for n := 0; !over.Load(); n++ {
						m, err := nc.Request("es.orders.write.append.s",
							[]byte(`{"events":[{"type":"T"}]}`), 8*time.Second)
						if err == nil && m.Header.Get(api.HeaderError) != "" {
							err = fmt.Errorf("%s", m.Data)
						}
						if err != nil {
							t.Errorf("round %d, writer %d, append %d: %v", round, i, n, err)
							return
						}
						answered.Add(1)
					}
				})
			}
			await := func(more int64) {
				before := answered.Load()
				testcluster.Eventually(t, "appends are answered", func() error {
					if n := answered.Load() - before; n < more {
						return fmt.Errorf("%d are", n)
					}
					return nil
				})
			}
			await(200)
			n4.Stop()
			await(200)
			n4.Start()
			c.WaitReady()
			await(200)
			over.Store(true)
			writers.Wait()
		}
	})
}

// A node without the store gives its clients the answers of a node that has it.
func TestReadsAtANodeWithoutTheStore(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl, far := c.Client(), c.Node("n3").Connect()
		if _, err := cl.CreateStore(t.Context(), "orders",
			api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n1"}}); err != nil {
			t.Fatal(err)
		}
		m, err := far.Request("es.orders.read.all", []byte(`{"min_position":1,"consistency":"local"}`), time.Minute)
		if err != nil || !strings.Contains(string(m.Data), api.ErrPositionAhead.Name) {
			t.Errorf("a position that is not reached: %+v, %v", m, err)
		}

		replies, err := far.SubscribeSync(far.NewInbox())
		if err == nil {
			err = far.PublishRequest("es.orders.read.all", replies.Subject, []byte(`{"wait_ms":25000}`))
		}
		if err != nil {
			t.Fatal(err)
		}
		if m, err := far.Request("es.config.write.put.orders",
			[]byte(`{"options":{"nodes":["n3"]}}`), time.Minute); err != nil || m.Header.Get(api.HeaderError) != "" {
			t.Fatalf("the move: %+v, %v", m, err)
		}
		testcluster.Eventually(t, "the store has left n1", func() error {
			if here, _ := os.ReadDir(filepath.Join(c.Node("n1").Data, "stores")); len(here) > 1 {
				return errors.New("its folder is there")
			}
			return nil
		})
		if _, err := cl.Store("orders").Append(t.Context(), "s", []api.NewEvent{{ID: "awaited", Type: "T"}},
			client.Any); err != nil {
			t.Fatal(err)
		}
		if m, err = replies.NextMsg(time.Minute); err != nil {
			t.Fatal(err)
		} else if !strings.Contains(string(m.Data), "awaited") {
			t.Errorf("a read that waited while the store moved to its node: %s", m.Data)
		}
	})
}
