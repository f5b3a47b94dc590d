package natsbus

import (
	"context"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// Doubt implements route.Handler.
func (ws *writes) Doubt(m *nats.Msg) {
	r := ws.admit(m, false)
	if r == nil {
		return
	}
	doubt := func(r *request) {
		r.fail(api.ErrOutcomeUnknown.With("a node came or went as this request arrived; if it led store %s, "+
			"the request may take effect; retry an append with the same event ids, and read before you repeat a delete",
			r.subject.Store))
	}
	if r.trySpawn(func() { ws.lookUp(r, doubt) }) != nil {
		doubt(r) // ErrOverloaded would imply that nothing was written
	}
}

// ifExists runs lookUp in the background.
func (ws *writes) ifExists(r *request, then func(*request)) {
	r.spawn(func() { ws.lookUp(r, then) })
}

// lookUp calls then if the request's store exists, and refuses the request otherwise.
func (ws *writes) lookUp(r *request, then func(*request)) {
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
}

// refuseDropped refuses a write to a store that was dropped and has since been recreated under the same name.
func (ws *writes) refuseDropped(r *request) {
	r.fail(api.ErrNotReady.With("store %s was dropped when this request came, and is created again by now; "+
		"nothing was written; retry shortly", r.subject.Store))
}

// writeNew carries out a write to a store that this node has only just learned of.
func (ws *writes) writeNew(r *request) {
	if to := ws.routes.Find(r.subject.Store); to != nil && !to.Dropped() {
		ws.write(r, to)
		return
	}
	r.fail(api.ErrNotReady.With("store %s is just being created or dropped; nothing was written; retry shortly",
		r.subject.Store))
}
