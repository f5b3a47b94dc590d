package route

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/raftnode"
)

// NATS hands each message to any member of a queue group. While two nodes subscribe, two writes of one
// client may take different ways. So the former leader stays the only subscriber and forwards what it
// receives, until the new leader relieves it in three rounds of questions to all nodes:
//
//	close     Every node holds its own clients' writes. The new leader subscribes.
//	relieve   Every other node unsubscribes, once all that was on its way there is replied to.
//	open      Every node releases what it has held, and confirms when that is replied to. Writes that
//	          reach the new subscription meanwhile are later ones, and the leader holds them.
//
// A round ends when every node has answered or is gone, or after roundWait. No request is handled
// twice, whatever becomes of the rounds.

// Questions between nodes. The strings are part of the wire protocol.
const (
	AskWrite   = "write" // a forwarded write
	askClose   = "close"
	askRelieve = "leave"
	askOpen    = "open"
	askLate    = "late" // does the leader have your late writes? See late.go
	// divert your writes: the first subscription is about to be created, or the last one removed.
	askDivert     = "divert"
	askUndivert   = "undivert" // stop diverting: the last subscription is gone
	askWake       = "wake"
	askClaim      = "claim"    // to the leader: open my gate, and take over my subscription
	askOwns       = "holds"    // are you the leader, with the hand-over completed?
	askSubscribed = "keeps"    // do you have a write subscription?
	askReplied    = "answered" // have you replied to every write that came before this question?
)

const (
	// roundWait is how long a hand-over round waits for a node that is reachable but does not answer. A node
	// that hangs becomes unreachable much sooner, see reach.go.
	roundWait   = 3 * time.Second
	askWait     = 500 * time.Millisecond // time limit of a question that is cheap to answer, and is repeated
	movesAtOnce = 8                      // concurrent hand-overs to one node; each costs every server a subject mapping
)

// question is about a store's write subscription.
type question struct {
	Store
	Term   uint64 `json:"term"`             // Leader's term
	Leader string `json:"leader,omitempty"` // a server id, like From
	From   string `json:"from,omitempty"`   // the node that sends askClaim
	// Leads lets a leader confirm askOwns even before it has completed the hand-over.
	Leads bool `json:"leads,omitempty"`
	// First is set if no other node has a write subscription that must be taken over.
	First bool `json:"first,omitempty"`
	// Missed, in askRelieve, lists the nodes that have not confirmed askClose.
	Missed []string `json:"missed,omitempty"`
}

const errNo = peer.Refusal("no")

// answerLeaders subscribes to the questions. askSubscribed comes last, because other nodes take it as the
// sign that this node answers all of them.
func (rr *Router) answerLeaders() error {
	// A node that has no route for this incarnation of the store has nothing that could obstruct the leader.
	// But a node that has not learned of the store yet will still receive copies of its clients' writes.
	on := func(
		what string, find func(string) *Route, without error, do func(*Route, context.Context, question) error,
	) error {
		limit := roundWait
		if what == askWake {
			limit = wakeWait
		}
		return peer.OnConfirm(rr.cfg.Peers, what, limit, func(ctx context.Context, q question) error {
			if r := find(q.Name); r != nil && r.store == q.Store {
				return do(r, ctx, q)
			}
			return without
		})
	}
	return errors.Join(
		peer.OnConfirm(rr.cfg.Peers, askReplied, repliedWait, rr.onReplied),
		on(askClaim, rr.Get, errNo, (*Route).onClaim),
		peer.OnConfirm(rr.cfg.Peers, askOwns, askWait, func(ctx context.Context, q question) error {
			return yesIf(rr.confirms(ctx, rr.cfg.Self, q))
		}),
		on(askClose, rr.Find, nil, func(r *Route, ctx context.Context, q question) error {
			return r.onClose(ctx, q, held)
		}),
		on(askDivert, rr.Find, errNo, func(r *Route, ctx context.Context, q question) error {
			return r.onClose(ctx, q, diverted)
		}),
		on(askUndivert, rr.Get, nil, (*Route).onUndivert),
		on(askWake, rr.Find, errNo, (*Route).onWake),
		on(askRelieve, rr.Get, nil, (*Route).onRelieve),
		on(askOpen, rr.Get, nil, (*Route).onOpen),
		on(askLate, rr.Get, nil, (*Route).onLate),
		on(askSubscribed, rr.Get, errNo, func(r *Route, _ context.Context, _ question) error {
			return yesIf(r.sub.exists())
		}),
	)
}

func yesIf(ok bool) error {
	if ok {
		return nil
	}
	return errNo
}

// nodes returns the server ids of the nodes that take part in hand-overs, except the given ones. Nodes that
// are down are left out, since they have no clients.
func (rr *Router) nodes(without ...string) (up []string) {
	members, _ := rr.members.Nodes()
	for _, m := range members {
		if m.Up && !slices.Contains(without, m.ServerID) && rr.cfg.Peers.Knows(m.ServerID, askSubscribed) {
			up = append(up, m.ServerID)
		}
	}
	return up
}

// round asks the nodes concurrently, and returns those that have answered yes.
func (rr *Router) round(nodes []string, what string, q question) []string {
	return peer.Each(rr.ctx, nodes, roundWait, func(ctx context.Context, node string) error {
		err := rr.cfg.Peers.Confirm(ctx, node, what, q)
		if errors.Is(err, context.DeadlineExceeded) {
			rr.cfg.Log.Info("a node does not answer in a hand-over; writes of its clients may change their order",
				"store", q.Name, "node", raftnode.ServerName(node), "question", what)
		}
		return err
	})
}

// catchUp returns when this node's server has received all that the other nodes have sent it so far. The
// content of their answers does not matter, only that they arrive after the earlier messages. The leader is
// not asked, since its question arrived after its own earlier messages.
func (rr *Router) catchUp(ctx context.Context, q question) {
	rr.roundTrip(ctx, rr.withoutReaders(rr.nodes(rr.cfg.Self, q.Leader)), q)
}

func (rr *Router) roundTrip(ctx context.Context, nodes []string, q question) {
	peer.Each(ctx, nodes, roundWait/2, func(ctx context.Context, node string) error {
		return rr.cfg.Peers.ConfirmBatched(ctx, node, askSubscribed, q)
	})
}

// handOver moves the store's write subscription to this node, and opens the gate of claimant, if that is set.
// ctx cancels only the wait for a slot. A node that misses the hand-over sends askClaim afterwards.
func (r *Route) handOver(ctx context.Context, leadership raftnode.Leadership, claimant string) {
	rr := r.router
	slots := rr.moves
	// Without a subscription, writes arrive through their clients' nodes and are not held up.
	if !rr.Reaches(r.store.Name) {
		slots = rr.diverts
		r.announce(leadership, leadership.Reason != "transfer")
		if f, _ := r.facts(); f.needsNoSubscription() {
			return
		}
	}
	if r.sub.others() > 0 || !r.sub.exists() {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-ctx.Done():
			return
		}
	}
	r.turn.Lock()
	defer r.turn.Unlock()
	if f, _ := r.facts(); !f.leads {
		return
	}
	q := question{Store: r.store, Term: leadership.Term, Leader: rr.cfg.Self, First: !rr.Reaches(r.store.Name)}
	var nodes []string
	if claimant != "" {
		nodes = append(nodes, claimant)
	}
	if q.First {
		var all bool
		nodes, all = r.divertEverywhere(q)
		if !all { // the hand-over is retried; live events do not wait for that
			r.announce(leadership, true)
			return
		}
	}
	relieves := r.sub.others() > 0
	if relieves {
		q.First = false
		// Reader nodes never send writes straight to a subscription, so they are left out. The former leader
		// is kept, since it may just have become a reader.
		nodes = rr.round(append(nodes, rr.withoutReaders(rr.nodes(nodes...), leadership.Previous)...), askClose, q)
		// A server may have routed a write just before its node began to hold writes, and deliver it here
		// late. That write belongs after the former leader's writes, and before the held ones.
		r.direct.hold()
	}
	subscribed := r.leadsIn(leadership.Term) && r.sub.subscribe()
	if subscribed {
		r.announce(leadership, false)
	}
	if subscribed && relieves {
		relieve := q
		relieve.Missed = slices.DeleteFunc(rr.withoutReaders(rr.memberIDs()), func(node string) bool {
			return slices.Contains(nodes, node)
		})
		rr.round(nodes, askRelieve, relieve)
	}
	r.direct.release(r.outlet(&r.direct))
	// the next leader will open the other nodes' gates.
	if !subscribed || !r.leadsIn(leadership.Term) && r.sub.others() > 0 {
		return
	}
	if len(nodes) > 0 {
		r.sub.awaitReceived(rr.ctx) // waits for the writes that nodes sent here directly, before this hand-over
		r.direct.hold()
		rr.round(nodes, askOpen, q)
		r.lateUntil.Store(new(time.Now().Add(settleFor)))
		r.direct.release(r.outlet(&r.direct))
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.owned, r.publishes = max(r.owned, leadership.Term), max(r.publishes, leadership.Term)
	r.lookLocked()
}

// announce publishes that this node leads, once per term. alone means that no other node publishes live events.
func (r *Route) announce(leadership raftnode.Leadership, alone bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.announced != leadership.Term && r.leadership.Term == leadership.Term && r.leadership.Role == raftnode.Serving {
		r.announced = leadership.Term
		r.router.cfg.Handler.Announce(api.LeaderElected, r.store.Name, r.leadership)
	}
	if alone && r.publishes < leadership.Term {
		r.publishes = leadership.Term
		r.lookLocked()
	}
}

// onClose holds or diverts the writes of this node's clients, and returns when the copies of all earlier
// writes have been examined.
func (r *Route) onClose(ctx context.Context, q question, to gateState) error {
	if err := r.closeGate(q, to); err != nil {
		return err
	}
	return r.router.gates.fence(ctx)
}

// onRelieve ends this node's write subscription, unless this node leads or a leader of a later term has begun
// a hand-over.
func (r *Route) onRelieve(ctx context.Context, q question) error {
	outdated := func() bool {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.gate.outdates(q.Term) || r.leadership.Role != raftnode.Follower && r.leadership.Term >= q.Term
	}
	if q.Leader == r.router.cfg.Self {
		return nil
	}
	// Wait for an unfinished hand-over to this node, but not for one of a later term: that one waits for the asker's.
	hasTurn := false
	err := watch.Poll(r.router.ctx, time.Millisecond, func() bool {
		hasTurn = r.turn.TryLock()
		return hasTurn || outdated()
	})
	if !hasTurn {
		return err
	}
	defer r.turn.Unlock()
	if !r.sub.exists() || outdated() {
		return nil
	}
	defer r.follow(q.Leader)()
	r.router.catchUp(ctx, q) // receive the writes that other nodes sent here before they began to hold theirs
	r.sub.withdraw()
	r.unmarkAfterMissed(q)
	err = r.drain(ctx, &r.direct)
	if replica := r.Replica(); replica != nil {
		replica.AwaitPublished(ctx)
	}
	return cmp.Or(err, r.router.cfg.Server.Clients.Flush(ctx))
}

// unmarkAfterMissed removes a former leader's interest marker once the nodes that missed the hand-over have
// examined their copies of writes, or lost their links. Otherwise they might see this marker go before they
// see the new leader's, and carry out a write a second time. r.turn must be held.
func (r *Route) unmarkAfterMissed(q question) {
	rr := r.router
	missed := slices.DeleteFunc(q.Missed, func(node string) bool {
		return node == rr.cfg.Self || !rr.cfg.Peers.Knows(node, askDivert)
	})
	q.Missed = nil
	if len(missed) == 0 {
		r.sub.unmark()
		return
	}
	go func() { // ends when the links of silent nodes are cut, see reach.go
		for _, node := range missed {
			watch.Poll(rr.ctx, retryAfter, func() bool {
				ctx, cancel := context.WithTimeout(rr.ctx, roundWait)
				defer cancel()
				err := rr.cfg.Peers.Confirm(ctx, node, askDivert, q)
				return err == nil || err == errNo || err == errLaterLeader || !rr.cfg.Peers.Knows(node, askDivert)
			})
		}
		r.turn.Lock()
		defer r.turn.Unlock()
		if !r.sub.exists() {
			r.sub.unmark()
		}
	}()
}

// onOpen lets writes go straight to the leader again, and returns when the diverted writes have been replied
// to.
func (r *Route) onOpen(ctx context.Context, q question) error {
	// The new leader may know before this node's server does that the former leader has unsubscribed. Wait
	// until the server knows too, or it would send writes to the former leader.
	if !q.First {
		r.router.catchUp(ctx, q)
	}
	r.router.gates.opening.RLock()
	defer r.router.gates.opening.RUnlock()
	if err := r.openGate(q.Term); err != nil {
		return err
	}
	r.mu.Lock()
	r.gate.opened = time.Now()
	r.mu.Unlock()
	defer r.follow(q.Leader)()
	r.router.gates.fence(ctx)
	r.diverted.drain(ctx, false)
	r.queue.writes.Drain(ctx)
	return ctx.Err()
}

// follow sends writes to the given leader while Raft names none. If this node has a replica, that lasts
// only until undo is called, because only Raft notices in time that the leader is gone.
func (r *Route) follow(leader string) (undo func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.setReportedLeaderLocked(leader)
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		if r.Replica() != nil {
			r.setReportedLeaderLocked("")
		}
	}
}

// claim asks the store's leader to open this node's gate, and to take over this node's write subscription if
// it still has one.
func (r *Route) claim(ctx context.Context) {
	rr := r.router
	if owner := rr.Owner(ctx, r.store); owner != "" {
		ctx, cancel := context.WithTimeout(ctx, roundWait)
		defer cancel()
		rr.cfg.Peers.Confirm(ctx, owner, askClaim, question{Store: r.store, From: rr.cfg.Self})
	}
}

func (r *Route) onClaim(ctx context.Context, q question) error {
	leadership, owns := r.owns()
	if r.turn.TryLock() {
		r.turn.Unlock()
	} else if r.sub.others() > 0 { // the hand-over in progress has closed the asking node's gate, and will open it
		return errNo
	}
	if owns {
		r.handOver(ctx, leadership, q.From)
	}
	return yesIf(owns)
}
