package route

import (
	"context"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/natsbus/peer"
)

// A late write is one that a server's thread diverted just before the gate opened, and delivered only after a
// stall. It reaches its node after the hand-over's open round, while the client's next write takes the
// shorter path to the leader's subscription. The same thread delivers both, so the node has the late write by
// the time the leader has the next one. For settleFor after that round, the leader therefore has the nodes
// forward their late writes before it takes a batch from the subscription.

// headerLate marks a forwarded write that goes ahead of those in the subscription.
const headerLate = "Quorate-Late"

// awaitsLate reports whether the writes of this node's subscription have to wait for late ones.
func (r *Route) awaitsLate() bool {
	until := r.lateUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// awaitLate returns when the other nodes have forwarded the late writes that they have so far to this node's
// queue, or when r.lateUntil has passed.
func (r *Route) awaitLate() {
	if !r.awaitsLate() {
		return
	}
	rr := r.router
	peer.Each(rr.ctx, rr.withoutReaders(rr.nodes()),
		time.Until(*r.lateUntil.Load()), func(ctx context.Context, node string) error {
			return rr.cfg.Peers.Confirm(ctx, node, askLate, question{Store: r.store, Leader: rr.cfg.Self})
		})
}

// onLate returns when the leader has this node's late writes. It does not wait for other writes, because
// those wait at the leader for the batch that this question is about.
func (r *Route) onLate(ctx context.Context, q question) error {
	if err := r.router.gates.fence(ctx); err != nil || !r.justOpened() {
		return err
	}
	if err := r.diverted.drain(ctx, false); err != nil || q.Leader == r.router.cfg.Self {
		return err
	}
	return r.queue.writes.Drain(ctx)
}

// justOpened reports whether a write that was diverted to this node counts as late.
func (r *Route) justOpened() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.gate.state == open && time.Since(r.gate.opened) < settleFor && r.router.gates.all.Load() == 0
}

// allLate reports whether a batch of diverted or forwarded writes has only late ones.
func (r *Route) allLate(batch []*nats.Msg, forwarded bool) bool {
	if !forwarded {
		return r.justOpened()
	}
	return !slices.ContainsFunc(batch, func(m *nats.Msg) bool { return m.Header.Get(headerLate) == "" })
}
