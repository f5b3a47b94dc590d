package route

import (
	"cmp"
	"context"
	"time"

	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/raftnode"
)

// owns returns the current leadership, and whether this node leads and has completed the hand-over.
func (r *Route) owns() (raftnode.Leadership, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leadership, r.subStateLocked() == owner && !r.Dropped()
}

// Owns reports whether the node is the owner of the store, or of a later incarnation of it. The owner is
// the leader once it has completed the hand-over of the write subscription. If Owns reports true, this
// node's server knows that subscription, because the answer arrived after it.
func (rr *Router) Owns(ctx context.Context, node string, store Store) bool {
	return rr.confirms(ctx, node, question{Store: store})
}

func (rr *Router) confirms(ctx context.Context, node string, q question) bool {
	if node != rr.cfg.Self {
		ctx, cancel := context.WithTimeout(ctx, askWait)
		defer cancel()
		return rr.cfg.Peers.Knows(node, askOwns) && rr.cfg.Peers.ConfirmBatched(ctx, node, askOwns, q) == nil
	}
	r := rr.Get(q.Name)
	if r == nil || r.store.Incarnation < q.Incarnation {
		return false
	}
	leadership, owns := r.owns()
	// The caller is waiting for the write subscription, so create it without delay.
	if !q.Leads && leadership.Role == raftnode.Serving {
		r.addDemand(SubscribeAfter)
	}
	return owns || q.Leads && leadership.Role == raftnode.Serving
}

// Owner returns the server id of the store's owner, or "". It asks the leader that the replica names, and
// otherwise all nodes.
func (rr *Router) Owner(ctx context.Context, store Store) string {
	return rr.whoConfirms(ctx, question{Store: store})
}

// Leader is like Owner, but also accepts a leader that does not have the write subscription yet.
func (rr *Router) Leader(ctx context.Context, store Store) string {
	return rr.whoConfirms(ctx, question{Store: store, Leads: true})
}

func (rr *Router) whoConfirms(ctx context.Context, q question) string {
	if !q.Leads && !rr.Reaches(q.Name) {
		return ""
	}
	if r := rr.Get(q.Name); r != nil && r.store == q.Store {
		r.mu.Lock()
		known := r.leadership
		r.mu.Unlock()
		if known.Leader != "" {
			return rr.firstToConfirm(ctx, []string{r.latest(known).Leader}, q)
		}
	}
	return rr.firstToConfirm(ctx, rr.memberIDs(), q)
}

func (rr *Router) firstToConfirm(ctx context.Context, candidates []string, q question) string {
	ctx, found := context.WithCancel(ctx)
	defer found()
	return cmp.Or(peer.Each(ctx, candidates, askWait, func(ctx context.Context, node string) error {
		if !rr.confirms(ctx, node, q) {
			return errNo
		}
		found()
		return nil
	})...)
}

// AwaitLeader wakes the store, and returns its leader once writes of this node's clients reach it.
func (rr *Router) AwaitLeader(ctx context.Context, store Store) (leader string, err error) {
	for {
		var changed <-chan struct{}
		r := rr.Find(store.Name) // also closes a leftover route of an earlier store of the same name
		if r != nil && r.store.Incarnation >= store.Incarnation {
			changed = r.changed.Next()
			leader = rr.Leader(ctx, store)
			if leader != "" {
				return leader, nil
			}
			if r.Replica() == nil {
				r.wakeElsewhere(ctx)
			}
		}
		select {
		case <-changed:
		case <-time.After(10 * time.Millisecond): // there is no notification when another node begins to serve
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// AwaitHandOver returns when the live events of the former leader have reached every node, or this node
// does not lead in the term any more.
func (rr *Router) AwaitHandOver(store string, term uint64) {
	if r := rr.Get(store); r != nil {
		r.changed.Wait(rr.ctx, func() bool {
			r.mu.Lock()
			publishes := r.publishes
			r.mu.Unlock()
			return publishes >= term || !r.leadsIn(term)
		})
	}
}
