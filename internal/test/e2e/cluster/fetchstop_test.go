package cluster

import (
	"context"
	"fmt"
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

// TestConsumersOfANodeThatStops: events that a node has fetched for a client that is moving to another node
// do not wait for their ack time-out. Each is delivered as a first attempt.
func TestConsumersOfANodeThatStops(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 3)
		g.CreateStore(g.Admin, "orders")
		e2e.Lead(t, g.Cluster, g.Admin, "orders", g.Nodes[0].Name)
		shop := g.AddUser("shop", api.Grant{Role: api.Writer, Stores: []string{"orders"}})
		tr := &traffic{
			t: t, c: g.Cluster, login: []nats.Option{shop.Login(), nats.ReconnectWait(10 * time.Millisecond)},
		}
		orders := client.New(tr.connect(1)).Store("orders")
		ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
		defer cancel()

		const consumers = 30
		var written, seen atomic.Int64
		var wg sync.WaitGroup
		over := make(chan struct{})
		for i := range consumers {
			sub := client.New(tr.connect(0)).Store("orders").Subscription(fmt.Sprint("mail-", i))
			if _, err := sub.Create(ctx, api.SubscriptionConfig{FromEnd: true, AckWaitMS: 20_000}); err != nil {
				t.Fatal(err)
			}
			wg.Go(func() { // exits after the last event
				for n := int64(0); ; {
					select {
					case <-over:
						if n >= written.Load() {
							return
						}
					default:
					}
					res, err := sub.Fetch(ctx, 10, time.Second)
					if ctx.Err() != nil {
						t.Errorf("consumer %d has %d of %d events: %v", i, n, written.Load(), err)
						return
					}
					if err != nil {
						continue
					}
					var positions []uint64
					for _, e := range res.Events {
						if e.Attempt != 1 {
							t.Errorf("consumer %d gets event %d at attempt %d", i, e.Position, e.Attempt)
						}
						positions = append(positions, e.Position)
					}
					if len(positions) > 0 {
						n += int64(len(positions))
						seen.Add(int64(len(positions)))
						if _, err := sub.Ack(ctx, positions...); err != nil {
							t.Error(err)
						}
					}
				}
			})
		}
		write := func(until int64) {
			t.Helper()
			for seen.Load() < until {
				if _, err := orders.Append(ctx, "a", []api.NewEvent{{Type: "T"}}, api.ExpectAny); err != nil {
					t.Fatal(err)
				}
				written.Add(1)
			}
		}
		write(20 * consumers)
		stopped := make(chan struct{})
		go func() { // exits when the node has exited
			defer close(stopped)
			g.Nodes[0].Stop()
		}()
		for running := true; running; {
			select {
			case <-stopped:
				running = false
			default:
				write(seen.Load() + 1)
			}
		}
		close(over)
		wg.Wait()
	})
}
