package route

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
)

const (
	// LeaderWait is how long a write waits for a leader. A failover usually takes less.
	LeaderWait = 2500 * time.Millisecond
	// Writes to a store that has had no leader for refuseAfter are refused at once.
	refuseAfter = 4 * time.Second
	retryAfter  = 100 * time.Millisecond // pause before a leader that has refused a write is asked again

	maxInflight = 2048    // writes under way at one store's leader
	awayBytes   = 4 << 20 // limit on bytes in flight to another node, beyond one write; enough for a few round trips
	// How many refused runs a queue remembers; a node begins a new run when it learns of the refusal.
	refusedRuns = 16
)

// queue hands a store's writes to its leader, here or at another node, in the order in which they
// have entered. While no leader is known they wait here, for LeaderWait at most.
//
// A write is sent without waiting for the outcome of earlier ones; a sequence of such writes is a run. When
// the leadership moves, a leader may refuse a write, and must then refuse the later writes of the same run
// too. So after a refusal nothing is sent until all outcomes are known. Then a new run begins with the
// refused writes.
type queue struct {
	route  *Route
	writes watch.Tasks  // writes that have entered and are not replied to yet
	out    atomic.Int64 // number of writes that were sent to a leader and have no outcome yet
	waits  atomic.Bool  // writes are waiting, so each outcome must call pump

	mu       sync.Mutex // guards what follows
	waiting  []*Write   // sorted by place
	to       target     // where the writes in flight were sent
	away     int        // bytes in flight to another node
	failed   time.Time  // when the target has last refused a write; zero if it has not
	watching bool       // the watch goroutine is running
	refused  []string   // recent runs of other nodes in which a write was refused here
}

// target is the leader to which a run of writes goes.
type target struct {
	leadership raftnode.Leadership
	replica    Replica
	run        string
}

func (t *target) is(leadership raftnode.Leadership) bool {
	return t.leadership.Role == leadership.Role && t.leadership.Leader == leadership.Leader &&
		t.leadership.Term == leadership.Term
}

func (q *queue) enter(w *Write) {
	w.task = q.route.router.cfg.Work.Add()
	q.mu.Lock()
	defer q.mu.Unlock()
	w.place = q.writes.Add()
	leadership, replica := q.route.leader()
	switch {
	case len(q.waiting) > 0 || leadership.Role != raftnode.Serving ||
		q.out.Load() > 0 && (!q.failed.IsZero() || !q.to.is(leadership)):
		q.insert(w)
		q.pump()
	case w.Weight > 0 && q.route.inflight.Load() >= maxInflight:
		q.reply(w, Outcome{
			Err: api.ErrOverloaded.With("store %s has %d writes under way; slow down and retry",
				q.route.store.Name, maxInflight),
		})
	default: // the common case
		q.to, q.failed = target{leadership: leadership, replica: replica}, time.Time{}
		q.try(w)
		if len(q.waiting) > 0 {
			q.pump()
		}
	}
}

// insert adds the write to the waiting ones, in order, or refuses it if the node has no free slot. The caller
// holds mu, as for all methods below that do not lock it themselves.
func (q *queue) insert(w *Write) {
	if !w.slot {
		rr, store := q.route.router, q.route.store.Name
		if used, ok := rr.cfg.Slots.Acquire(store, 1); !ok {
			q.giveUp(w, NoSlot(raftnode.ServerName(rr.cfg.Self), store, used))
			return
		}
		w.slot, w.until = true, time.Now().Add(min(LeaderWait, refuseAfter-q.route.leaderless()))
	}
	at, _ := slices.BinarySearchFunc(q.waiting, w.place, func(w *Write, place uint64) int {
		return cmp.Compare(w.place, place)
	})
	q.waiting = slices.Insert(q.waiting, at, w)
	q.waits.Store(true) // set before pump reads out; done updates out first, so one of them sees the other's change
}

// forget drops the queue's reference to a replica that is closed.
func (q *queue) forget(replica Replica) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.to.replica == replica {
		q.to.replica = nil
	}
}

func (q *queue) kick() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.pump()
}

// pump fails the writes that have timed out, and tries all that can be sent.
func (q *queue) pump() {
	for len(q.waiting) > 0 {
		w := q.waiting[0]
		late := q.route.router.ctx.Err() != nil || q.route.Dropped() ||
			!time.Now().Before(w.until) && !q.route.patient()
		if !late && !q.mayTry() {
			if !q.watching {
				q.watching = true
				go q.watch()
			}
			return
		}
		clear(q.waiting[:1]) // frees the write's payload
		q.waiting = q.waiting[1:]
		if late {
			q.giveUp(w, q.whyLate(w))
		} else {
			q.try(w)
		}
	}
	q.waiting = nil
	q.waits.Store(false)
}

// watch calls pump periodically and when the leader changes, until no write waits.
func (q *queue) watch() {
	r := q.route
	r.seeking.Add(1)
	defer r.seeking.Add(-1)
	if r.Replica() == nil {
		r.look()
	}
	for {
		changed := r.changed.Next()
		q.mu.Lock()
		q.pump()
		waits := len(q.waiting) > 0
		q.watching = waits
		q.mu.Unlock()
		if !waits {
			return
		}
		select {
		case <-changed:
		case <-time.After(retryAfter):
		}
	}
}

// mayTry reports whether the first waiting write can go out. It begins a run if none is under way.
func (q *queue) mayTry() bool {
	leadership, replica := q.route.leader()
	if out := q.out.Load(); out > 0 {
		return q.to.is(leadership) && q.failed.IsZero() && out < maxInflight && q.away < awayBytes
	}
	if !Known(leadership) || q.to.is(leadership) && time.Since(q.failed) < retryAfter {
		return false
	}
	q.to, q.failed = target{leadership, replica, nuid.Next()}, time.Time{}
	return true
}

// Known reports whether the leadership names a leader that can be asked.
func Known(leadership raftnode.Leadership) bool {
	return leadership.Leader != "" && leadership.Role != raftnode.Elected
}

// ErrDropped is, by identity, the outcome of a write whose store was dropped while it waited.
var ErrDropped = api.ErrNotReady.With("the store was dropped while the request waited; nothing was written")

func (q *queue) whyLate(w *Write) *api.Error {
	store := q.route.store.Name
	if q.route.Dropped() {
		return ErrDropped
	}
	if w.last != nil {
		return w.last
	}
	if leadership, _ := q.route.leader(); q.out.Load() > 0 && q.to.is(leadership) {
		return api.ErrOverloaded.With("store %s has had too many writes under way for %v; "+
			"nothing was written; slow down and retry", store, LeaderWait)
	}
	return api.ErrNoLeader.With("store %s has no leader that a majority follows; nothing was written; retry shortly",
		store)
}

// try hands the write to the target.
func (q *queue) try(w *Write) {
	r := q.route
	q.out.Add(1)
	var err *api.Error
	switch {
	case slices.Contains(q.refused, w.run()):
		err = api.ErrNotLeader.With("a write before this one was not taken; nothing was written; retry")
	case q.to.leadership.Role == raftnode.Serving:
		r.addDemand(1)
		r.inflight.Add(w.Weight)
		if err = w.Begin(q.to.replica, func(v any, err *api.Error) {
			q.done(w, Outcome{Value: v, Err: err})
		}); err != nil {
			r.inflight.Add(-w.Weight)
		}
	case w.Forwarded:
		leader := raftnode.ServerName(q.to.leadership.Leader)
		err = api.ErrNotLeader.With("store %s is led by %s; nothing was written; retry to reach it",
			r.store.Name, leader)
		err.Leader = leader
	default:
		if err = r.forward(w, q.to.leadership.Leader, q.to.run, func(o Outcome) { q.forwarded(w, o) }); err == nil {
			q.away += len(w.Msg.Data)
		}
	}
	if err != nil {
		q.conclude(w, Outcome{Err: err})
	}
}

// done handles the outcome of a try at the local leader. It usually needs no lock.
func (q *queue) done(w *Write, o Outcome) {
	q.route.inflight.Add(-w.Weight)
	if !w.mayRetry(o) {
		q.conclude(w, o)
		if q.waits.Load() {
			q.kick()
		}
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.conclude(w, o)
	go q.kick() // asynchronously, because the replica is still delivering this outcome
}

// forwarded handles the outcome of a try at another node.
func (q *queue) forwarded(w *Write, o Outcome) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.away -= len(w.Msg.Data)
	q.conclude(w, o)
	q.pump()
}

// conclude handles the end of a try. A forwarded write is not retried here, but by the node that forwarded
// it.
func (q *queue) conclude(w *Write, o Outcome) {
	defer q.out.Add(-1)
	switch {
	case !w.mayRetry(o):
		q.reply(w, o)
	case w.Forwarded:
		q.giveUp(w, o.Err)
	default:
		if errors.Is(o.Err, api.ErrOutcomeUnknown) {
			w.doubt = o.Err
		}
		w.last, q.failed = o.Err, time.Now()
		q.insert(w)
	}
}

// giveUp refuses the write, and the rest of its run.
func (q *queue) giveUp(w *Write, why *api.Error) {
	q.endRun(w.run())
	q.reply(w, Outcome{Err: cmp.Or(w.doubt, why)})
}

// endRun records another node's run as refused, so that its remaining writes are refused too.
func (q *queue) endRun(run string) {
	if run != "" && !slices.Contains(q.refused, run) {
		if q.refused = append(q.refused, run); len(q.refused) > refusedRuns {
			q.refused = q.refused[1:]
		}
	}
}

func (q *queue) reply(w *Write, o Outcome) {
	cfg := &q.route.router.cfg
	o.Doubt = w.doubt
	w.Reply(o)
	if w.slot {
		cfg.Slots.Release(q.route.store.Name, 1)
	}
	q.writes.Done(w.place)
	cfg.Work.Done(w.task)
}

// NoSlot refuses a request of a store that has used up its share of a node's slots.
func NoSlot(node, store string, used int) *api.Error {
	return api.ErrOverloaded.With("node %s has %d requests of store %s under way, which is its share; "+
		"retry, or reach another node", node, used, store)
}
