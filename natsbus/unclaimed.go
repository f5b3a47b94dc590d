package natsbus

import (
	"context"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// onCopy gets a copy of write requests: each goes to one node, which NATS picks. Most have reached
// a write subscription too. The rest would be lost: those for the cluster itself, for a store that
// does not exist, or for a store whose leader has just died.
func (ws *writes) onCopy(m *nats.Msg, counted *tally) {
	if store := ws.server.StoreOf(m.Subject); store != "" && store != api.ClusterStore && ws.routes.Reaches(store) {
		return // two replies would contradict each other
	}
	switch r := ws.requests.admit(m, counted); {
	case r == nil:
	case r.subject.Store == api.ClusterStore:
		ws.writeCluster(r)
	default:
		ws.ifExists(r, ws.refuseUnclaimed)
	}
}

// ifExists calls then in the background if the request's store exists, and refuses it otherwise.
func (ws *writes) ifExists(r *request, then func(*request)) {
	r.spawn(func() {
		ctx, cancel := context.WithTimeout(ws.ctx, readTimeout)
		defer cancel()
		switch known, err := ws.knows(ctx, r.subject.Store); {
		case err != nil:
			r.fail(err)
		case !known:
			r.fail(ws.storeNotFound(r.subject.Store))
		default:
			then(r)
		}
	})
}

// refuseUnclaimed refuses a copy. It cannot say that nothing was written: the client's server may
// have known a write subscription that this node's server did not know yet, or not any more.
func (ws *writes) refuseUnclaimed(r *request) {
	store := r.subject.Store
	if ws.routes.Reaches(store) {
		r.fail(api.ErrOutcomeUnknown.With("store %s was not in reach when this request came and is now, so the request may have taken effect or not; retry with the same event ids", store))
		return
	}
	if to := ws.routes.Find(store); to != nil {
		to.Wake() // later writes of this node's clients wait for a leader
	}
	r.fail(api.ErrOutcomeUnknown.With("no leader of store %s is in reach; if it died holding this request, the request may still take effect; retry with the same event ids", store))
}

// refuseDropped refuses a write that came to a dropped store, whose name exists again. It is not
// for the new store: the node that got its copy may have replied that there is none.
func (ws *writes) refuseDropped(r *request) {
	r.fail(api.ErrNotReady.With("store %s was dropped when this request came, and is created again by now; nothing was written; retry shortly", r.subject.Store))
}

// writeNew carries out a diverted write to a store that this node has only just heard of.
func (ws *writes) writeNew(r *request) {
	if to := ws.routes.Find(r.subject.Store); to != nil && !to.Dropped() {
		ws.write(r, to)
		return
	}
	r.fail(api.ErrNotReady.With("store %s is just being created or dropped; nothing was written; retry shortly", r.subject.Store))
}
