package raftnode

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// After each request that a follower does not answer, raft 1.8.0 waits twice as long, up to ten
// seconds, and nothing wakes it. So a follower that is back would get no entries for as long as it
// was away. If another member went down meanwhile, as when nodes are restarted one after the other,
// the group would take no writes.
//
// So a leader's request that fails is sent again here, while it leads and the follower is a member:
// soon while the node answers, and at once when it is back. raft waits for one request meanwhile,
// and does not count failures.
const (
	insistFirst = 10 * time.Millisecond
	insistLast  = 250 * time.Millisecond // a node that is back opens its groups one after the other
	insistGone  = time.Second            // a node that does not answer
)

// insist has a request to the peer sent again until it is answered, or the leader of the term need
// not send it any more. Then it returns the last error.
func (t *boundedTransport) insist(peer string, term uint64, err error, send func() error) error {
	g, pause := t.group, insistFirst
	for err != nil {
		back := g.node.detector.back.Next()
		wait := pause
		if g.node.detector.reachable(peer) {
			pause = min(2*pause, insistLast)
		} else {
			wait, pause = insistGone, insistFirst
		}
		timer := time.NewTimer(wait)
		select {
		case <-timer.C:
		case <-back:
		case <-g.ctx.Done():
		}
		timer.Stop()
		if g.ctx.Err() != nil || !g.owes(t.logs.raft.Load(), peer, term) {
			return err
		}
		g.log.Debug("a request to a follower is sent again", "peer", peer, "error", err)
		err = send()
	}
	return nil
}

// owes reports whether this replica leads in the term, and the peer is to have its entries.
func (g *Group) owes(r *raft.Raft, peer string, term uint64) bool {
	return r != nil && r.State() == raft.Leader && r.CurrentTerm() == term && slices.Contains(g.Replicas(), peer)
}
