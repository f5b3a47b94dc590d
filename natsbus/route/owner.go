package route

import (
	"cmp"
	"context"
	"time"

	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/raftnode"
)

// owns returns the view, and whether this node is the owner.
func (r *Route) owns() (raftnode.Leadership, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.view, r.subStateLocked() == owner && !r.Dropped()
}

// Owns reports whether the node is the owner of the store, or of a later one of its name. If so,
// this node's server knows its subscription: the answer came behind it.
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
	view, owns := r.owns()
	return owns || q.Leads && view.Role == raftnode.Serving
}

// Owner returns the server id of the store's owner, or nothing. It asks the leader that the replica
// names, and otherwise all nodes.
func (rr *Router) Owner(ctx context.Context, store Store) string {
	return rr.whoConfirms(ctx, question{Store: store})
}

func (rr *Router) whoConfirms(ctx context.Context, q question) string {
	if !rr.Reaches(q.Name) {
		return ""
	}
	var candidates []string
	if r := rr.Get(q.Name); r != nil && r.store == q.Store {
		r.mu.Lock()
		if r.view.Leader != "" {
			candidates = []string{r.view.Leader}
		}
		r.mu.Unlock()
	}
	if candidates == nil {
		candidates = rr.memberIDs()
	}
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

// seek asks who leads a store that has no replica here.
func (r *Route) seek(ctx context.Context) {
	if leader := r.router.whoConfirms(ctx, question{Store: r.store, Leads: true}); leader != "" {
		r.follow(leader)()
	}
}

// AwaitOwner returns the store's owner once writes of this node's clients go straight to it, or
// are diverted with those of all stores.
func (rr *Router) AwaitOwner(ctx context.Context, store Store) (owner string, err error) {
	for {
		var changed <-chan struct{}
		r := rr.Find(store.Name) // closes the route that lingers for an earlier store of the name
		if r != nil && r.store.Incarnation >= store.Incarnation {
			changed = r.changed.Next()
			if owner = rr.Owner(ctx, store); owner != "" {
				if f, _ := r.facts(); next(f) != claim {
					return owner, nil
				}
				r.claim(ctx) // without the route's pause
			}
		}
		select {
		case <-changed:
		case <-time.After(10 * time.Millisecond): // the server does not tell when a subscription arrives
		case <-ctx.Done():
			return "", ctx.Err()
		}
	}
}

// AwaitHandOver returns when this node has become the owner in the term, or leads no more. The live
// events of the last leader have reached every node by then.
func (rr *Router) AwaitHandOver(store string, term uint64) {
	if r := rr.Get(store); r != nil {
		r.changed.Wait(rr.ctx, func() bool {
			r.mu.Lock()
			owned := r.owned
			r.mu.Unlock()
			return owned >= term || !r.leadsIn(term)
		})
	}
}
