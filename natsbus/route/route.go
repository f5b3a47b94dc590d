package route

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
)

// A route that waits for other nodes pauses between checks. The pause doubles, because former leaders of
// thousands of stores may be waiting for an overloaded leader.
const (
	pauseFirst  = 25 * time.Millisecond
	pauseGate   = 250 * time.Millisecond // the longest pause while writes of this node's clients are affected
	pauseAtMost = 2 * time.Second
)

// lingerFor is how long the write subscription of a dropped store stays at least. Nodes learn of the drop
// one after the other, and requests that come meanwhile need a reply.
const lingerFor = 2 * time.Second

// Route carries one store's writes at this node. It runs a goroutine only while the function next finds work
// for it.
type Route struct {
	router *Router
	store  Store
	used   time.Time // when it was last looked up by its record; guarded by the router's mu

	sub                         subscription
	direct, diverted, forwarded lane
	queue                       queue
	inflight                    atomic.Int64 // weight of the writes under way at the local leader
	fetches                     watch.Tasks  // the fetches in progress, which do not count toward inflight
	seeking                     atomic.Int32 // number of queues whose writes wait for a leader
	waking                      atomic.Bool  // the store waits for its turn to wake
	woken                       atomic.Int64 // when it was woken, in Unix nanoseconds
	demand                      atomic.Int32 // writes counted toward SubscribeAfter while this node leads

	lateUntil atomic.Pointer[time.Time] // until then, writes from the subscription wait for late writes, see late.go

	replica atomic.Pointer[Replica] // nil while the store sleeps, or only other nodes have one
	dropped atomic.Bool
	closed  atomic.Bool
	changed watch.Signal // signals any change that could alter the route's next step
	turn    sync.Mutex   // held during a hand-over to this node, and while it opens a gate

	mu         sync.Mutex          // guards what follows
	leadership raftnode.Leadership // as reported by the local replica
	reported   raftnode.Leadership // as reported by other nodes
	vacant     time.Time           // since when the replica knows no leader; zero while it knows one
	announced  uint64              // the term in which this node announced its leadership
	owned      uint64              // the term in which this node has completed the hand-over
	// The term for which earlier leaders are known to have stopped publishing live events.
	publishes uint64
	withdrawn bool // see Router.Withdraw
	gate      gate
	running   bool
}

func newRoute(rr *Router, store Store) *Route {
	r := &Route{router: rr, store: store}
	r.sub.route, r.queue.route = r, r
	return r
}

// Replica returns this node's replica of the store, or nil.
func (r *Route) Replica() Replica {
	if p := r.replica.Load(); p != nil {
		return *p
	}
	return nil
}

// has reports whether the replica is the route's. It takes mu so as to see a concurrent call of lead.
func (r *Route) has(replica Replica) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.Replica() == replica
}

// Dropped reports whether the store is gone.
func (r *Route) Dropped() bool { return r.dropped.Load() }

// Store returns the store that the route leads to.
func (r *Route) Store() Store { return r.store }

// lead records the replica, which is nil once it closes, and its leadership.
func (r *Route) lead(replica Replica, now func() raftnode.Leadership) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.closed.Load() || replica != nil && replica != r.Replica() && replica.IsClosing() {
		return
	}
	r.replica.Store(&replica)
	r.setLeadershipLocked(now())
	r.reported = (raftnode.Leadership{})
	if r.leadership.Leader != "" || replica == nil {
		r.vacant = time.Time{}
	} else if r.vacant.IsZero() {
		r.vacant = time.Now()
	}
	r.lookLocked()
}

func (r *Route) setLeadershipLocked(leadership raftnode.Leadership) {
	if r.leadership.Role != raftnode.Follower && leadership.Role == raftnode.Follower &&
		r.announced == r.leadership.Term {
		r.router.cfg.Handler.Announce(api.LeaderLost, r.store.Name,
			raftnode.Leadership{Term: r.leadership.Term, Reason: leadership.Reason})
	}
	r.leadership = leadership
	if leadership.Role == raftnode.Follower {
		r.demand.Store(0)
	}
}

// setWithdrawn sets r.withdrawn and returns the current leadership.
func (r *Route) setWithdrawn(withdrawn bool) raftnode.Leadership {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.withdrawn = withdrawn
	r.lookLocked()
	return r.leadership
}

// setReportedLeaderLocked records the leader that another node has reported.
func (r *Route) setReportedLeaderLocked(leader string) {
	if leader != r.router.cfg.Self && leader != r.reported.Leader {
		r.reported = raftnode.Leadership{Role: raftnode.Follower, Leader: leader}
		r.lookLocked()
	}
}

// leader returns the leadership and the local replica. The leadership names no leader if this node cannot
// send writes there.
func (r *Route) leader() (raftnode.Leadership, Replica) {
	replica := r.Replica()
	if replica != nil && !replica.CutOff() {
		if leadership := r.latest(replica.Leadership()); leadership.Leader != "" {
			return leadership, replica
		}
	}
	if r.router.cutOff.Load() {
		return raftnode.Leadership{}, replica
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.reported, replica
}

// latest returns what the replica knows, unless a leader of a later term has closed the gate. A replica that was
// removed from its group never hears of that term.
func (r *Route) latest(known raftnode.Leadership) raftnode.Leadership {
	if known.Role != raftnode.Follower {
		return known
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if g := &r.gate; g.outdates(known.Term) && g.closer != r.router.cfg.Self {
		return raftnode.Leadership{Role: raftnode.Follower, Leader: g.closer, Term: g.term}
	}
	return known
}

// leaderless returns for how long no leader has been known.
func (r *Route) leaderless() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.vacant.IsZero() || r.reported.Leader != "" {
		return 0
	}
	return time.Since(r.vacant)
}

// leadsIn reports whether this node leads in the term.
func (r *Route) leadsIn(term uint64) bool {
	replica := r.Replica()
	if replica == nil || r.closed.Load() {
		return false
	}
	leadership := replica.Leadership()
	r.mu.Lock()
	defer r.mu.Unlock()
	return leadership.Role != raftnode.Follower && leadership.Term == term && !r.gate.outdates(term)
}

// look makes the route check its state again and choose its next step.
func (r *Route) look() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lookLocked()
}

func (r *Route) lookLocked() {
	r.changed.Notify()
	if !r.running {
		r.running = true
		r.router.cfg.Work.Go(r.run)
	}
}

func (r *Route) subStateLocked() subState {
	switch {
	case !r.sub.exists():
		return unsubscribed
	case r.leadership.Role == raftnode.Serving && r.owned == r.leadership.Term && !r.withdrawn:
		return owner
	}
	return formerLeader
}

func (r *Route) facts() (facts, raftnode.Leadership) {
	rr := r.router
	f := facts{
		over:        r.closed.Load() || r.Dropped() || rr.ctx.Err() != nil,
		elsewhere:   r.sub.others() > 0,
		allDiverted: rr.gates.all.Load() != 0,
	}
	if r.Replica() == nil {
		record, known := rr.records.Record(r.store.Name)
		f.vanished = r.store.Name != api.ConfigStore && (!known || record.Incarnation > r.store.Incarnation)
		f.seeking = r.seeking.Load() > 0
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	f.gate, f.sub = r.gate.state, r.subStateLocked()
	f.leads = r.leadership.Role == raftnode.Serving && !r.withdrawn && !r.gate.outdates(r.leadership.Term)
	f.quiet = r.leadership.Reason == raftnode.ReasonWake && r.publishes == r.leadership.Term &&
		r.demand.Load() < SubscribeAfter
	f.lapsed = time.Since(r.gate.since) > heldAtMost
	if f.gate == held {
		// A former leader that is still subscribed may have earlier writes. The held writes must then stay
		// held until the next leader releases them.
		abandoned := !f.elsewhere && f.sub == unsubscribed && !rr.cfg.Peers.Knows(r.gate.closer, askOpen)
		hopeless := rr.cutOff.Load() || !r.vacant.IsZero() && time.Since(r.vacant) > LeaderWait
		f.lapsed = f.lapsed || abandoned || hopeless
	}
	return f, r.leadership
}

// run executes steps until there is none left.
func (r *Route) run() {
	for pause := pauseFirst; ; {
		changed := r.changed.Next()
		f, leadership := r.facts()
		if f.gate != open || f.seeking {
			pause = min(pause, pauseGate)
		}
		step := next(f)
		if step != rest {
			r.do(step, leadership, changed, pause)
		}
		r.mu.Lock()
		select {
		case <-changed:
			pause = pauseFirst
		default:
			pause, r.running = min(2*pause, pauseAtMost), step != rest
		}
		running := r.running
		r.mu.Unlock()
		if !running {
			return
		}
	}
}

// do carries out a step, and pauses. A signal on changed ends the pause, and cancels any question to other
// nodes.
func (r *Route) do(step step, leadership raftnode.Leadership, changed <-chan struct{}, pause time.Duration) {
	ctx, cancel := context.WithCancel(r.router.ctx)
	defer cancel()
	go func() { // ends with ctx
		select {
		case <-changed:
			cancel()
		case <-ctx.Done():
		}
	}()
	switch step {
	case drop:
		r.drop()
	case handOver:
		r.handOver(ctx, leadership, "")
	case release:
		r.releaseGate()
	case reopen:
		r.reopenGate()
	case seek:
		r.seek(ctx)
	}
	// Pause before the claim step, because by then a hand-over has usually made it unnecessary.
	if watch.Pause(ctx, pause) == nil && step == claim {
		r.claim(ctx)
	}
}

// drain returns when the requests that are in the lane or in the queue are replied to.
func (r *Route) drain(ctx context.Context, l *lane) error {
	return cmp.Or(l.drain(ctx, true), r.queue.writes.Drain(ctx))
}

// idle reports whether the route is unused, so that the node can remove it.
func (r *Route) idle() bool {
	if r.Replica() != nil {
		return false
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return !r.running && r.gate.state == open && !r.sub.exists() && r.queue.writes.Idle() && r.fetches.Idle()
}

// drop ends the route of a store that is gone, see linger.
func (r *Route) drop() {
	if !r.dropped.Swap(true) {
		r.openGate(anyTerm)
		r.linger()
	}
}

// linger removes the route once no write has come for lingerFor, or the name is in use again. A write that
// is under way when the interest marker is removed is refused twice.
func (r *Route) linger() {
	before := r.sub.handled.Load()
	time.AfterFunc(lingerFor, func() {
		if _, again := r.router.records.Record(r.store.Name); again || r.sub.handled.Load() == before {
			r.router.remove(r)
		} else {
			r.linger()
		}
	})
}

// close ends the route. Its interest marker stays.
func (r *Route) close() {
	r.mu.Lock()
	r.closed.Store(true)
	r.setLeadershipLocked(raftnode.Leadership{Reason: "shutdown"})
	r.mu.Unlock()
	r.openGate(anyTerm)
	r.sub.withdraw()
}
