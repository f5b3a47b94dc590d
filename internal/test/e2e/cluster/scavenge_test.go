package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"reflect"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/internal/test/testevents"
)

// TestScavenging: the space of deleted events is freed on every node while events are appended, also
// on a node that was killed while scavenging. All nodes give the same answers, and the ids of deleted
// events are remembered.
func TestScavenging(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.StartOnDisk(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		s := cl.Store("orders")
		ctx, cancel := context.WithTimeout(t.Context(), 2*testcluster.Patience)
		defer cancel()
		big := testevents.RandomText(rand.New(rand.NewPCG(1, 1)), 10_000)
		event := func(id string) api.NewEvent {
			return api.NewEvent{ID: id, Type: "Big", Tags: []string{"big"}, Data: big}
		}
		for i := 0; i < 2000; i += 100 {
			var events []api.NewEvent
			for j := range 100 {
				events = append(events, event(fmt.Sprint("gone-", i+j)))
			}
			if _, err := s.Append(ctx, "gone", events, client.Any); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := s.SetStreamMetadata(ctx, "ring", api.StreamMetadataRequest{MaxCount: 20}); err != nil {
			t.Fatal(err)
		}
		conns := make(map[*testcluster.Node]*nats.Conn)
		for _, n := range c.Nodes {
			conns[n] = n.Connect()
		}
		disk := func(n *testcluster.Node) int64 {
			var info *api.StoreInfoResponse
			testcluster.Eventually(t, "info of "+n.Name, func() (err error) {
				info, err = localInfo(n, conns[n])
				return err
			})
			return info.DiskBytes
		}
		testcluster.Eventually(t, "all events are in the state files", func() error {
			for _, n := range c.Nodes {
				if got := disk(n); got < 18<<20 {
					return fmt.Errorf("%s has %d bytes", n.Name, got)
				}
			}
			return nil
		})
		last := int64(1999)
		if _, err := s.DeleteStream(ctx, "gone", api.DeleteStreamRequest{ExpectedVersion: &last}); err != nil {
			t.Fatal(err)
		}
		// The writers run until the end. Their streams are bounded, so disk usage must not keep growing.
		var written atomic.Int64
		writing, stop := context.WithCancel(ctx)
		done := make(chan error, 1)
		go func() { // exits when it is stopped, or with an error
			for writing.Err() == nil {
				n := written.Load()
				if _, err := s.Append(ctx, "ring", []api.NewEvent{event(fmt.Sprint("ring-", n))}, n-1); err != nil {
					done <- err
					return
				}
				written.Add(1)
			}
			done <- nil
		}()
		victim := c.Nodes[2]
		testcluster.Eventually(t, "a node has begun to give space back", func() error {
			if got := disk(victim); got > 16<<20 {
				return fmt.Errorf("%d bytes", got)
			}
			return nil
		})
		victim.Kill()
		victim.Start()
		c.WaitReady()
		testcluster.Eventually(t, "the writers have written much", func() error {
			if n := written.Load(); n < 500 && len(done) == 0 {
				return fmt.Errorf("%d events", n)
			}
			return nil
		})
		stop()
		if err := <-done; err != nil {
			t.Fatal(err)
		}
		for _, n := range c.Nodes {
			testcluster.Eventually(t, "space came back on "+n.Name, func() error {
				if got := disk(n); got > 6<<20 {
					return fmt.Errorf("%d bytes are used, after %d further events of 10,000", got, written.Load())
				}
				return nil
			})
		}
		c.WaitSame("orders")
		var want []api.Event
		for _, n := range c.Nodes {
			var got []api.Event
			for e, err := range client.New(conns[n]).Store("orders").
				ReadAll(ctx, client.ReadOptions{Consistency: api.Local}) {
				if err != nil {
					t.Fatal(err)
				}
				got = append(got, e)
			}
			if want == nil {
				want = got
			}
			if len(got) != 20 || got[19].Version != uint64(written.Load()-1) || !reflect.DeepEqual(got, want) {
				t.Errorf("%s has %d events, the last at version %d; want 20 up to %d, the same everywhere",
					n.Name, len(got), got[len(got)-1].Version, written.Load()-1)
			}
			// The killed node may find that the space it freed is in use again, leaving nothing worth
			// returning. The check above shows that it uses little space.
			if n != victim {
				n.WaitLog("was given back")
			}
		}
		if r, err := s.Append(ctx, "gone", []api.NewEvent{event("gone-7")}, client.Any); err != nil ||
			!r.Duplicate || r.Version != 7 {
			t.Errorf("a retry of what is gone: %+v, %v", r, err)
		}
		if r, err := s.Append(ctx, "gone", []api.NewEvent{event("new")}, client.NoStream); err != nil ||
			r.Version != 2000 {
			t.Errorf("the stream comes back: %+v, %v", r, err)
		}
	})
}

// localInfo asks the node for its own replica.
func localInfo(n *testcluster.Node, nc *nats.Conn) (*api.StoreInfoResponse, error) {
	var info api.StoreInfoResponse
	m, err := nc.Request("es.orders.read.info", []byte(`{"consistency":"local"}`), e2e.RequestTimeout)
	if err != nil {
		return nil, err
	}
	if err := api.Unmarshal(m.Data, &info); err != nil {
		return nil, err
	}
	if info.Error != nil {
		return nil, info.Error
	}
	if info.Node != n.Name {
		return nil, fmt.Errorf("node %s answered", info.Node)
	}
	return &info, nil
}
