package route

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/peer"
)

// A store that sleeps has no write subscription. Each node takes the copies of its own clients'
// writes, and wakes the store. The first subscription comes, and the last one goes, while all gates
// are diverted, so that no copy is under way then.
const (
	// settleFor is how long all gates are diverted before the subscription is created or removed. A server
	// may wait for a processor between looking for a mapping and delivering the message. No write waits
	// during this time. settleFor is also how long a write may be late when gates open, see late.go.
	settleFor     = 100 * time.Millisecond
	divertsAtOnce = 16 // for the stores that one node leads; each costs every server a mapping
	// wakeWait is how long a write waits for its store's turn to wake, beyond LeaderWait.
	wakeWait = 20 * time.Second
)

// SubscribeAfter is the number of writes after which the leader of a woken store subscribes. Every node
// takes part in that, and again when the store falls asleep, which costs more than forwarding this many
// writes.
const SubscribeAfter = 16

// addDemand counts writes toward SubscribeAfter.
func (r *Route) addDemand(writes int32) {
	if r.demand.Load() < SubscribeAfter && r.demand.Add(writes) >= SubscribeAfter {
		r.look()
	}
}

// divertEverywhere diverts the store's gate at all nodes. It returns those that have done so, and whether
// all have. r.turn must be held.
func (r *Route) divertEverywhere(q question) (diverted []string, all bool) {
	rr := r.router
	var asked []string
	for {
		nodes := slices.DeleteFunc(rr.withoutReaders(rr.memberIDs()), func(node string) bool {
			// A node that does not serve takes no copies.
			return slices.Contains(asked, node) || !rr.cfg.Peers.Knows(node, askDivert)
		})
		if len(nodes) == 0 { // none has begun to serve meanwhile
			return diverted, len(diverted) == len(asked)
		}
		asked, diverted = append(asked, nodes...), append(diverted, rr.round(nodes, askDivert, q)...)
		watch.Pause(rr.ctx, settleFor)
	}
}

// onUndivert opens the gate of a store that has no subscription any more.
func (r *Route) onUndivert(_ context.Context, q question) error {
	r.follow("")
	return r.openGate(q.Term)
}

// Withdraw takes away the write subscription of a store that this node leads, without the loss of a
// request. Writes still reach the leader, by way of their clients' nodes. After undo, the node
// subscribes again if it leads.
func (rr *Router) Withdraw(store Store) (undo func(), err error) {
	r := rr.Get(store.Name)
	if r == nil || r.store != store {
		return func() {}, errors.New("the node does not serve")
	}
	rr.diverts <- struct{}{}
	defer func() { <-rr.diverts }()
	r.turn.Lock()
	defer r.turn.Unlock()
	leadership, undo := r.setWithdrawn(true), func() { r.setWithdrawn(false) }
	if r.sub.others() > 0 {
		return undo, errors.New("another node has a write subscription")
	}
	if !r.sub.exists() {
		return undo, nil
	}
	q := question{Store: store, Term: leadership.Term, Leader: rr.cfg.Self}
	nodes, all := r.divertEverywhere(q)
	if !all || !r.leadsIn(leadership.Term) { // the nodes will send claims to reopen their gates
		return undo, errors.New("a node has not diverted its writes")
	}
	r.sub.withdraw()
	r.sub.unmark()
	rr.round(nodes, askUndivert, q)
	return undo, nil
}

// seek finds a leader for the writes that wait, where no replica is awake to name one.
func (r *Route) seek(ctx context.Context) {
	rr := r.router
	if r.wake(func(ctx context.Context) (bool, error) { return rr.cfg.Handler.Wake(ctx, r.store.Name) }) == nil {
		return
	}
	record, _ := rr.records.Record(r.store.Name)
	q := question{Store: r.store, Leads: true}
	leader := rr.firstToConfirm(ctx, record.Members, q)
	if leader == "" && ctx.Err() == nil && r.wake(r.wakeElsewhere) == nil {
		leader = rr.firstToConfirm(ctx, record.Members, q)
	}
	if leader == "" { // while a store moves, another node may lead it
		leader = rr.Leader(ctx, r.store)
	}
	if leader != "" {
		r.follow(leader)()
	}
}

// wake calls do, and suspends the timeout of waiting writes while the store waits for its turn to wake.
func (r *Route) wake(do func(context.Context) (slept bool, err error)) error {
	ctx, cancel := context.WithTimeout(r.router.ctx, wakeWait)
	defer cancel()
	r.waking.Store(true)
	defer r.waking.Store(false)
	slept, err := do(ctx)
	if slept {
		r.woken.Store(time.Now().UnixNano())
	} else if ctx.Err() != nil {
		r.waking.Store(false)
		r.changed.Notify()
		watch.Pause(r.router.ctx, retryAfter) // let the queues fail their waiting writes
	}
	return err
}

// patient reports whether writes may wait beyond their timeout, since the store has just been woken or is
// about to be.
func (r *Route) patient() bool {
	return r.waking.Load() && !r.router.cutOff.Load() || time.Since(time.Unix(0, r.woken.Load())) < LeaderWait
}

// errAwake is the answer to askWake if the store was already awake.
const errAwake = peer.Refusal("awake")

// wakeElsewhere has one of the store's nodes wake it.
func (r *Route) wakeElsewhere(ctx context.Context) (slept bool, err error) {
	rr := r.router
	record, _ := rr.records.Record(r.store.Name)
	for _, node := range rr.nodes(rr.cfg.Self) {
		if slices.Contains(record.Members, node) {
			if err = rr.cfg.Peers.Confirm(ctx, node, askWake, question{Store: r.store}); err == nil || err == errAwake {
				return err == nil, nil
			}
		}
	}
	return false, errors.Join(errNo, err)
}

// onWake confirms if it has woken the store. It waits briefly for a leader.
func (r *Route) onWake(ctx context.Context, q question) error {
	slept, err := r.router.cfg.Handler.Wake(ctx, q.Name)
	if err != nil {
		return err
	}
	if !slept {
		return errAwake
	}
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	r.changed.Wait(ctx, func() bool {
		leadership, _ := r.leader()
		return Known(leadership)
	})
	return nil
}
