package clients

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestFollow: followers get every event once and in order while the nodes they are connected to die and come back, one
// after the other, and leaders with them.
func TestFollow(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		admin := c.Client()
		c.CreateStore(admin, "orders")
		load := testcluster.StartLoad([]*client.Client{c.Client(), c.Client(), c.Client()}, "orders", 3)
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()

		type follower struct {
			got     atomic.Uint64
			longest time.Duration // longest time without an event
			err     error
			ended   chan struct{}
		}
		var followers []*follower
		var first *nats.Conn // the first follower's connection
		for i := range 3 {
			f := &follower{ended: make(chan struct{})}
			followers = append(followers, f)
			nc := c.Connect()
			if i == 0 {
				first = nc
			}
			// The client keeps the default time-out of five seconds. The follower must resume sooner than
			// that.
			st := client.New(nc).Store("orders")
			o := client.ReadOptions{Follow: true, PageSize: 50}
			go func() { // exits when ctx is done, or at the first error
				defer close(f.ended)
				last := time.Now()
				for e, err := range st.ReadAll(ctx, o) {
					if err != nil {
						f.err = err
						return
					}
					if e.Position != f.got.Load()+1 {
						t.Errorf("position %d comes behind %d", e.Position, f.got.Load())
					}
					f.longest = max(f.longest, time.Since(last))
					last = time.Now()
					f.got.Store(e.Position)
				}
			}()
		}
		for range 3 {
			load.WaitAcks(t, 50)
			var victim *testcluster.Node // the node that the first follower is connected to
			testcluster.Eventually(t, "the first follower is connected", func() error {
				for _, n := range c.Nodes {
					if strings.HasSuffix(first.ConnectedAddr(), n.NATS[strings.LastIndex(n.NATS, ":"):]) {
						victim = n
					}
				}
				if victim == nil {
					return fmt.Errorf("connected to %q", first.ConnectedAddr())
				}
				return nil
			})
			victim.Kill()
			load.WaitAcks(t, 50)
			victim.Start()
			c.WaitReady()
		}
		load.Stop(t)
		info, err := admin.Store("orders").Info(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for i, f := range followers {
			testcluster.Eventually(t, fmt.Sprintf("follower %d has everything", i), func() error {
				if got := f.got.Load(); got < info.LastPosition {
					return fmt.Errorf("it is at %d of %d", got, info.LastPosition)
				}
				return nil
			})
		}
		cancel()
		for i, f := range followers {
			<-f.ended
			t.Logf("follower %d: %d events, the longest pause was %v", i, f.got.Load(), f.longest)
			if f.got.Load() != info.LastPosition {
				t.Errorf("follower %d got %d events, there are %d", i, f.got.Load(), info.LastPosition)
			}
			if f.longest > 8*time.Second {
				t.Errorf("follower %d got nothing for %v", i, f.longest)
			}
		}
		load.Check(t, admin, "")
	})
}
