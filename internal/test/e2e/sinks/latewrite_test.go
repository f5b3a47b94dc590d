package sinks

import (
	"context"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// broker is the Remote of a view. It counts the events that it has, which are all of one stream.
type broker struct {
	mu     sync.Mutex // guards what follows
	mark   uint64
	events int
	// removed is called once, after the first removal.
	removed func()
	onStuck func(string, error) // if it is nil, no store may get stuck
}

func (b *broker) with(do func()) {
	b.mu.Lock()
	defer b.mu.Unlock()
	do()
}

func (b *broker) remove() error {
	b.with(func() {
		b.mark, b.events = b.mark+1, 0
		if b.removed != nil {
			b.removed()
			b.removed = nil
		}
	})
	return nil
}

// run runs one process of the view, until the test ends.
func (b *broker) run(s *feedShop, apply func(context.Context, client.StoreBatch) error) {
	v := &client.Views{
		Stores: s.cl.Across(s.all().name), Name: "late", Apply: apply,
		Remote: &client.Remote{Mark: func(context.Context) (mark uint64, _ error) {
			b.with(func() { mark = b.mark })
			return mark, nil
		}, Locate: func(context.Context, string, client.Checkpoint, bool) (uint64, error) { return 0, nil }},
		Erase:   func(context.Context, string, []api.Erasure, client.ErasureMark) error { return b.remove() },
		Purge:   func(context.Context, api.StoreErasure) error { return b.remove() },
		OnStuck: func(store string, err error) { s.Errorf("%s is stuck: %v", store, err) },
	}
	if b.onStuck != nil {
		v.OnStuck = b.onStuck
	}
	var running sync.WaitGroup
	running.Go(func() { v.Run(s.Context()) }) // ends with the test
	s.Cleanup(running.Wait)
	s.must(v.WaitCaughtUp(e2e.Patiently(s.T)))
}

func (b *broker) write(_ context.Context, batch client.StoreBatch) error {
	b.with(func() { b.mark, b.events = b.mark+1, b.events+len(batch.Events) })
	return nil
}

// TestLateWriteOfADeadProcess: the last write of a process arrives after another has followed the erasure.
func TestLateWriteOfADeadProcess(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 1)
		for name, erase := range map[string]func(*feedShop){
			"stream": func(a *feedShop) { a.erase("x"); a.follower("late", api.FollowerDone, 0) },
			"store":  func(a *feedShop) { a.eraseStore(api.StoreEraseRequest{}); a.provesFollower("late") },
		} {
			t.Run(name, func(t *testing.T) {
				s, b := newFeedShop(t, c, name), new(broker)
				a := s.tenant("a", "x A 1")
				s.ok(s.cl.ReportFollower(s.Context(), "late", api.FollowerReport{
					Stores: s.all().name, View: true, Process: 2,
				}))
				b.removed = func() { b.events++ }
				b.run(s, b.write)
				erase(a)
				b.with(func() {
					if b.events > 0 || b.removed != nil {
						t.Errorf("the erasure counts as followed, and %d events are left", b.events)
					}
				})
			})
		}
	})
}

// TestBatchOfARemoteExpires: a batch that could not be written in time is read again, without the erased events.
func TestBatchOfARemoteExpires(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s, b := newFeedShop(t, testcluster.Start(t, 1), "shop"), new(broker)
		a := s.tenant("a")
		offered := make(chan int, 2)
		b.run(s, func(ctx context.Context, batch client.StoreBatch) error {
			offered <- len(batch.Events)
			if len(batch.Events) == 2 {
				a.erase("x")
				<-ctx.Done()
			}
			return ctx.Err()
		})
		s.ok(a.store.AppendSeveral(s.Context(), []api.NewEvent{{Stream: "x", Type: "A"}, {Stream: "y", Type: "A"}}))
		if first, second := <-offered, <-offered; first != 2 || second != 1 {
			t.Errorf("the batches had %d and %d events", first, second)
		}
	})
}
