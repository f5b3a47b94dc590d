package route

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/peer"
)

// A store that sleeps has no write subscription. Each node then carries out its own clients' writes from the
// copies that it receives, and wakes the store. The first subscription is created, and the last one removed,
// while all nodes divert the store's writes, so that no copy is in flight then.
const (
	// settleFor is how long all nodes divert a store's writes before its subscription is created or removed,
	// because a server may be descheduled between looking for a subject mapping and delivering the message.
	// No write waits during this time. settleFor is also how long a write may be late when the diversion
	// ends, see late.go.
	settleFor     = 100 * time.Millisecond
	divertsAtOnce = 16 // how many stores one leader diverts at once; each costs every server a subject mapping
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

// divertEverywhere makes all nodes divert their clients' writes to the store. It returns those that have done
// so, and whether all have. r.turn must be held.
func (r *Route) divertEverywhere(q question) (diverted []string, all bool) {
	rr := r.router
	var asked []string
	for {
		nodes := slices.DeleteFunc(rr.withoutReaders(rr.memberIDs()), func(node string) bool {
			// Skip nodes that were already asked, and nodes that do not serve, which receive no copies of
			// writes.
			return slices.Contains(asked, node) || !rr.cfg.Peers.Knows(node, askDivert)
		})
		if len(nodes) == 0 { // no further node has begun to serve meanwhile
			return diverted, len(diverted) == len(asked)
		}
		asked, diverted = append(asked, nodes...), append(diverted, rr.round(nodes, askDivert, q)...)
		watch.Pause(rr.ctx, settleFor)
	}
}

// onUndivert stops diverting the writes of a store that has no subscription any more.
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
	if !all || !r.leadsIn(leadership.Term) { // the nodes that have diverted will ask to undo that, with askClaim
		return undo, errors.New("a node has not diverted its writes")
	}
	r.sub.withdraw()
	r.sub.unmark()
	rr.round(nodes, askUndivert, q)
	return undo, nil
}

// seek finds a leader for the waiting writes when no replica on this node is awake to name one.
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

// onWake wakes the store and waits briefly for a leader. It returns errAwake if the store was already awake.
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
