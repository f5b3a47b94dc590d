package e2e

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestANodeWithoutTheStoreStops: its clients write to a store that other nodes have. They notice
// nothing of its end, nor of its start.
func TestANodeWithoutTheStoreStops(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		c := testcluster.Start(t, 4)
		cl := c.Client()
		ctx := t.Context()
		if _, err := cl.CreateStore(ctx, "orders", api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n1,n2,n3"}}); err != nil {
			t.Fatal(err)
		}
		n4 := c.Node("n4")
		urls := strings.Join([]string{n4.URL(), c.Node("n1").URL(), c.Node("n2").URL()}, ",")
		for round := range 3 {
			var over atomic.Bool
			var answered atomic.Int64
			var writers sync.WaitGroup
			for i := range 8 {
				nc, err := nats.Connect(urls, nats.DontRandomize(), nats.MaxReconnects(-1), nats.ReconnectWait(50*time.Millisecond))
				if err != nil {
					t.Fatal(err)
				}
				defer nc.Close()
				writers.Go(func() {
					for n := 0; !over.Load(); n++ {
						m, err := nc.Request("es.orders.write.append.s", []byte(`{"events":[{"type":"T"}]}`), 8*time.Second)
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
