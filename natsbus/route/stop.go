package route

import (
	"cmp"
	"context"
	"time"

	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/raftnode"
)

// repliedWait is how long other nodes have to reply to the writes that went to them directly.
const repliedWait = 1500 * time.Millisecond

// AwaitRelieved waits for a moment until the new leaders no longer need this node for hand-overs.
func (rr *Router) AwaitRelieved(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, roundWait)
	defer cancel()
	for _, r := range rr.list() {
		r.changed.Wait(ctx, func() bool {
			r.mu.Lock()
			defer r.mu.Unlock()
			return !r.sub.exists() && r.gate.state != held || r.leadership.Role != raftnode.Follower ||
				r.leadership.Leader == ""
		})
	}
}

// DivertAll routes all writes of this node's clients through this node, until undo is called. It holds them
// until the other nodes have replied to the writes that went to them directly.
func (rr *Router) DivertAll(ctx context.Context) (undo func()) {
	g := &rr.gates
	g.opening.Lock()
	g.lane.hold()
	g.divertAll(becauseStopping)
	g.opening.Unlock()
	peer.Each(ctx, rr.nodes(rr.cfg.Self), repliedWait, func(ctx context.Context, node string) error {
		return rr.cfg.Peers.Confirm(ctx, node, askReplied, struct{}{})
	})
	g.lane.release(outlet{rr.cfg.Work, g.pass})
	g.lane.drain(ctx, false)
	return func() { g.undivertAll(becauseStopping) }
}

// onReplied confirms that this node has replied to the direct writes that came before the question.
// Fetches that wait end early: events sent later might meet a connection that is being closed.
func (rr *Router) onReplied(ctx context.Context, _ struct{}) error {
	err := cmp.Or(rr.cfg.Server.Clients.AwaitHandled(ctx), rr.cfg.Handler.EndHeldFetches(ctx))
	var drains []func(context.Context) error
	for _, r := range rr.list() {
		err = cmp.Or(err, r.direct.drain(ctx, true))
		drains = append(drains, r.queue.writes.Mark())
		if replica := r.Replica(); replica != nil && !r.fetches.Idle() &&
			replica.Leadership().Role == raftnode.Serving {
			drains = append(drains, r.fetches.Mark())
			replica.EndFetches()
		}
	}
	for _, drain := range drains {
		err = cmp.Or(err, drain(ctx))
	}
	return cmp.Or(err, rr.cfg.Server.Flush(ctx))
}

// Drain returns when the writes that came before the call are replied to, slow ones excepted.
func (rr *Router) Drain(ctx context.Context) error {
	for _, r := range rr.list() {
		if err := r.drain(ctx, &r.diverted); err != nil {
			return err
		}
	}
	return nil
}

// Stop closes all routes. The writes that they have are still replied to.
func (rr *Router) Stop() {
	rr.mu.Lock()
	rr.serving.Store(false)
	rr.mu.Unlock()
	rr.gates.stop()
	routes := rr.list()
	if len(rr.Subscriptions()) > 0 { // no node has taken those stores over
		rr.links.announceStage(stopping)
	}
	for _, r := range routes {
		r.close()
	}
	rr.links.announceStage(stopped)
	for _, r := range routes {
		rr.remove(r)
	}
}

// AwaitSent returns when the other nodes have received everything that this node's server has queued for
// them. A server that is closed sooner may lose the last replies.
func (rr *Router) AwaitSent(ctx context.Context) {
	rr.roundTrip(ctx, rr.nodes(rr.cfg.Self), question{})
}
