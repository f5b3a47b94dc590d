package replica

import (
	"context"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// feedPage bounds how much of a backlog is read at once.
const feedPage = 512

// Feed delivers a store's committed events in position order, from this replica's state. It delivers each
// event once, with no gap between stored events and new ones.
type Feed struct {
	store *reader
	after uint64
}

// Feed returns a feed that starts after the position.
func (s *reader) Feed(after uint64) *Feed { return &Feed{store: s, after: after} }

// Next returns the next events. It waits for at least one until ctx is done.
func (f *Feed) Next(ctx context.Context) ([]api.Event, error) {
	for {
		changed := f.store.Machine.Changed()
		page, err := f.store.Machine.ReadAll(fsm.AllQuery{
			After: f.after, Limit: feedPage, MaxBytes: api.MaxPageBytes, Now: f.store.AgedBy(),
		})
		if err != nil {
			return nil, err
		}
		f.after = page.Next // also skips deleted events
		if len(page.Events) > 0 {
			return page.Events, nil
		}
		if !page.End {
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// Position returns the position up to which events were delivered.
func (f *Feed) Position() uint64 { return f.after }

// liveFeed passes events to their publisher, in position order and each once. It handles only events whose
// entry has the term in which this replica leads.
//
// While this process was paused, another leader may have taken over, and this replica's events would be
// published after newer ones. So publishing needs a recent proof of leadership in the term. A committed
// entry proves leadership at the moment when it was begun, which is enough in normal operation; otherwise a
// majority is asked. After a transfer, the former leader continues to publish the entries of its own term,
// so a transfer causes neither a gap nor a duplicate. Events that a deposed leader has not published are
// never published: live events are delivered at most once.
type liveFeed struct {
	store      *Replica
	mayPublish func(term uint64) bool // asks a majority whether this replica still leads
	begunAt    func() time.Time       // when the entry being applied was begun

	mu      sync.Mutex // guards what follows
	term    uint64     // the last term in which this replica was elected
	spans   []span     // positions to publish, ascending; adjacent spans are merged
	proof   Proof      // the latest proof
	running bool
	closed  bool
	idle    *sync.Cond // signalled when running becomes false
}

type span struct{ term, next, last uint64 }

// Proof records that this replica led in Term at some time after At.
type Proof struct {
	Term uint64
	At   time.Time
}

// proofLasts is how long a Proof of leadership allows publishing. The other members need four times as long
// to replace a silent leader (raftnode.Timing.Silence).
const proofLasts = 250 * time.Millisecond

// Holds reports whether the proof is recent enough to publish something of the term. It checks the wall
// clock too, since the monotonic clock stops while a machine is suspended.
func (p Proof) Holds(term uint64) bool {
	now := time.Now()
	return p.Term == term && max(now.Sub(p.At), now.Round(0).Sub(p.At.Round(0))) < proofLasts
}

// tailLasts is how long a leader continues to publish its committed events after a transfer. It takes about
// as long for the first request to reach its successor.
const tailLasts = 250 * time.Millisecond

func newLiveFeed(s *Replica) *liveFeed {
	f := &liveFeed{store: s, mayPublish: s.mayPublish, begunAt: func() time.Time { return s.Group.BegunAt() }}
	f.idle = sync.NewCond(&f.mu)
	return f
}

// leads is called on every change of leadership.
func (f *liveFeed) leads(l raftnode.Leadership) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if l.Role == raftnode.Elected {
		f.term = l.Term
	}
}

// appended is called by the state machine after the events of one append are durable, in position order.
// Events without a listener are not read back.
func (f *liveFeed) appended(term uint64, stream string, first, last uint64) {
	if f.store.cfg.OnCommitted == nil {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if term != f.term || f.closed || f.store.cfg.Listens != nil && !f.store.cfg.Listens(stream) {
		return
	}
	if at := f.begunAt(); f.proof.Term != term || at.After(f.proof.At) {
		f.proof = Proof{term, at}
	}
	if n := len(f.spans); n > 0 && f.spans[n-1].last+1 == first && f.spans[n-1].term == term {
		f.spans[n-1].last = last
	} else { // the events in between were appended by other leaders, or have no listener
		f.spans = append(f.spans, span{term, first, last})
	}
	if !f.running {
		f.running = true
		go f.run() // ends when nothing waits or the feed is closed
	}
}

func (f *liveFeed) run() {
	for {
		f.mu.Lock()
		if len(f.spans) == 0 || f.closed {
			f.running = false
			f.idle.Broadcast()
			f.mu.Unlock()
			return
		}
		todo := f.spans[0]
		f.mu.Unlock()
		if f.store.cfg.AwaitTurn != nil {
			f.store.cfg.AwaitTurn(todo.term)
		}
		page, err := f.store.Machine.ReadAll(fsm.AllQuery{
			After: todo.next - 1, Limit: int(min(todo.last-todo.next+1, feedPage)),
			MaxBytes: api.MaxPageBytes, Gone: true,
		})
		events := upTo(page.Events, todo.last)
		if err != nil || len(events) == 0 {
			f.store.Log.Error("live events are lost", "from", todo.next, "to", todo.last, "error", err)
			f.advance(todo.last)
			continue
		}
		for i := range events {
			if !f.proven(todo.term) { // checked for each event, because this process may be paused at any time
				f.store.Log.Info("events are not published live: this node led when they were appended, "+
					"but another node has taken over since", "from", events[i].Position, "to", todo.last)
				f.advance(todo.last)
				break
			}
			f.store.cfg.OnCommitted(events[i : i+1])
			f.advance(events[i].Position)
		}
	}
}

// proven reports whether events of the term may be published. If the last Proof of leadership is too old, it
// asks a majority.
func (f *liveFeed) proven(term uint64) bool {
	f.mu.Lock()
	last := f.proof
	f.mu.Unlock()
	if last.Holds(term) {
		return true
	}
	if !f.mayPublish(term) {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.proof = Proof{term, time.Now()}
	return true
}

// mayPublish reports whether this replica leads in the term, or transferred its leadership so recently that
// no other node has published anything newer.
func (s *Replica) mayPublish(term uint64) bool {
	// ends when another replica leads, or the group closes
	if s.Group.ProveLeadership(context.Background(), term) == nil {
		return true
	}
	since, handedOver := s.Group.HandedOver(term)
	return handedOver && since < tailLasts
}

// AwaitPublished returns when a replica that has just transferred its leadership has published the live
// events of its term, or ctx is done. It returns at once for any other replica.
func (s *Replica) AwaitPublished(ctx context.Context) {
	f := s.feed
	f.mu.Lock()
	term, heard := f.term, f.proof.Term == f.term
	f.mu.Unlock()
	since, handedOver := s.Group.HandedOver(term)
	if !heard || !handedOver {
		return
	}
	if left := tailLasts + proofLasts - since; left > 0 { // entries applied later than this are not published
		tail, cancel := context.WithTimeout(ctx, left)
		defer cancel()
		s.Catchup(tail, api.ReadOptions{})
	}
	watch.Poll(ctx, time.Millisecond, func() bool {
		f.mu.Lock()
		defer f.mu.Unlock()
		return !f.running || f.term != term
	})
}

// upTo returns the events up to the position last. If events were scavenged meanwhile, a page contains
// later events in their place.
func upTo(events []api.Event, last uint64) []api.Event {
	for n := len(events); n > 0 && events[n-1].Position > last; n-- {
		events = events[:n-1]
	}
	return events
}

// advance records that everything up to done is published. Only run removes spans from the front.
func (f *liveFeed) advance(done uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.spans[0].next = done + 1
	if f.spans[0].next > f.spans[0].last {
		f.spans = f.spans[1:]
	}
}

// close waits for the publisher.
func (f *liveFeed) close() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.closed = true
	for f.running {
		f.idle.Wait()
	}
}
