package natsbus

import (
	"cmp"
	"context"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/replica"
)

// writes decodes write requests, and passes each to its store's route.Route.
type writes struct {
	*node
	config      *configurator
	leaderships *Leaderships
	publisher   *Publisher
	consumers   *consumers
}

var _ route.Handler = (*writes)(nil)

// write is a decoded write request.
type write struct {
	route.Write
	enter   func(*route.Route) // replaces Route.Enter; may be nil
	added   int                // bytes added to the request since it arrived
	result  *api.Reply         // if set, there is nothing to write
	warning string             // set by the leader, for the reply
	keyed   bool               // its idempotency key makes a retry safe, although its body does not
	// proves reports whether a refusal that is not retryable proves that an earlier try, whose outcome is
	// unknown, wrote nothing. If proves is nil, every such refusal does, because the state machine looks
	// for the earlier try first.
	proves func(refusal *api.Error) bool
}

// begin starts a write at the store's leader, see route.Write.Begin.
type begin = func(s *stores.Store, done replica.Done) *api.Error

func (w *write) begins(fn begin) *write {
	w.Begin = func(leader route.Replica, done replica.Done) *api.Error { return fn(leader.(*stores.Store), done) }
	return w
}

// newWrite returns a write that is forwarded as raw. It is tried once, unless write.of makes it repeatable.
func newWrite(raw []byte) *write {
	return &write{Weight: 1, Payload: func() ([]byte, error) { return raw, nil }}
}

func provesNothing(*api.Error) bool { return false }

func (ws *writes) admit(m *nats.Msg, forwarded bool) *request {
	if forwarded {
		return ws.requests.admit(m, nil)
	}
	return ws.requests.admit(m, &ws.requests.writes)
}

// Write implements route.Handler.
func (ws *writes) Write(m *nats.Msg, forwarded bool, to *route.Route) {
	switch r := ws.admit(m, forwarded); {
	case r == nil:
	case ws.backend.Load() == nil:
		r.fail(api.ErrNotReady.With("node %s is starting; nothing was written; retry shortly", ws.name))
	case r.subject.Store == api.ClusterStore:
		if err := cmp.Or(r.checkAdminSize(), r.checkNoBasis()); err != nil {
			r.fail(err)
		} else {
			ws.writeCluster(r)
		}
	case to == nil && forwarded:
		ws.backend.Load().Stores.WakeAsync(r.subject.Store) // the forwarding node does not know that the store sleeps
		r.fail(api.ErrNotLeader.With("node %s has not opened store %s; nothing was written; retry",
			ws.name, r.subject.Store))
	case to == nil:
		ws.ifExists(r, ws.writeNew)
	case to.Dropped():
		ws.ifExists(r, ws.refuseDropped)
	default:
		ws.write(r, to)
	}
}

// Refuse implements route.Handler.
func (ws *writes) Refuse(m *nats.Msg, forwarded bool, why *api.Error) {
	if r := ws.admit(m, forwarded); r != nil {
		r.fail(why)
	}
}

// Intercept implements route.Handler.
func (ws *writes) Intercept(m *nats.Msg) bool {
	return ws.farewell.HoldFetch(m)
}

// Wake implements route.Handler.
func (ws *writes) Wake(ctx context.Context, store string) (bool, error) {
	return ws.backend.Load().Stores.Wake(ctx, store)
}

// Announce implements route.Handler.
func (ws *writes) Announce(kind, store string, leadership raftnode.Leadership) {
	ws.publisher.Publish(ws.subjects.LeaderEvent(store),
		cluster.NewLeaderEvent(kind, store, ws.name, leadership, time.Now()))
	if kind == api.LeaderElected && leadership.Reason != raftnode.ReasonWake {
		ws.log.Info("this node leads the store", "store", store, "term", leadership.Term, "reason", leadership.Reason)
	}
}

// write decodes the request, and passes it to the route.
func (ws *writes) write(r *request, to *route.Route) {
	w, err := ws.decodeWithin(r, to)
	if err == errLaterIncarnation {
		r.spawn(func() { ws.refuseLaterIncarnation(r) })
		return
	} else if err != nil {
		r.fail(err)
		return
	}
	if w.result != nil {
		r.reply(w.result, nil)
		return
	}
	if _, lost := ws.noMajority(r.subject.Store); lost { // there is no point in waiting for a leader
		r.fail(api.ErrNoLeader.With("store %s has no leader; nothing was written", r.subject.Store))
		return
	}
	if r.verb.has(appends) && ws.absence.mayHaveMissed() && mayLead(to) {
		ws.absence.await(ws.ctx) // for a new schema; waiting in the caller keeps the order of a store's writes
	}
	w.Msg, w.Forwarded, w.Reply = r.msg, r.forwarded, func(o route.Outcome) {
		if o.Remote == nil && r.subject.Store != api.ConfigStore && ws.absence.isUnsettled() {
			ws.work.Go(func() { // ends when the node closes
				if ws.absence.await(ws.ctx) {
					ws.answer(r, w, to, o)
				} else {
					r.fail(api.ErrOutcomeUnknown)
				}
			})
		} else {
			ws.answer(r, w, to, o)
		}
	}
	if w.enter != nil {
		w.enter(to)
	} else {
		to.Enter(&w.Write)
	}
}

// answer replies with the outcome, unless that is from this node's replica of a deleted store.
func (ws *writes) answer(r *request, w *write, to *route.Route, o route.Outcome) {
	if o.Err == route.ErrDropped || o.Remote == nil && ws.superseded.isGone(to.Store()) {
		ws.ifExists(r, ws.refuseDropped)
	} else {
		r.conclude(w, o)
	}
}

// smallWrite is the size up to which a write is decoded without estimating the memory that this takes. A
// store's writes are decoded sequentially, so few are decoded at once.
const smallWrite = 4 << 10

// decodeWithin decodes a write within the node's budgets.
func (ws *writes) decodeWithin(r *request, to *route.Route) (*write, *api.Error) {
	size := len(r.msg.Data)
	// a body that is not JSON grows when it is forwarded, so the limit applies only once.
	if size > api.MaxAppendRequest && !r.forwarded {
		return nil, tooLarge(size)
	}
	decoded, err := 0, r.acquireWrite()
	if err == nil && size > smallWrite {
		decoded, err = r.acquireDecoded()
	}
	if err != nil {
		return nil, err
	}
	if r.verb.write == nil {
		return nil, api.UnknownVerb(r.subject)
	}
	if err := ws.checkIncarnation(r, to); err != nil {
		return nil, err
	}
	if r.basis, err = form.BasisOf(r.msg); err != nil {
		return nil, err
	}
	w, err := r.verb.write(ws, r, to)
	if err == nil {
		err = ws.requireHistories(r, w)
	}
	if err != nil {
		return nil, err
	}
	if unsafe := !w.Repeatable && !w.keyed; unsafe || r.verb.has(overwrites) || r.isFetch() {
		hasKey := form.IdempotencyKey(r.msg) != ""
		r.warning = form.Join(r.warning, form.If(hasKey, form.WarnKeyIgnored),
			form.If(unsafe && !hasKey && r.msg.Header[form.MayRepeat] != nil, form.WarnNoKey))
	}
	if r.verb.has(appends) { // w.added is what they hold
		r.releaseBytes(decoded)
	}
	return w, r.acquire(w.added)
}

// appendWrite returns a verb that appends.
func appendWrite(decode func(*form.Request, *write) *api.Error) verb {
	return verb{traits: appends, write: func(ws *writes, r *request, to *route.Route) (*write, *api.Error) {
		q := form.Request{
			Msg: r.msg, Asked: r.asked, Subject: r.subject, Came: r.began, Forwarded: r.forwarded, Basis: r.basis,
		}
		if s, here := to.Replica().(*stores.Store); here {
			q.Limits = s.Limits()
		} else {
			record, _ := ws.backend.Load().Config.Record(r.subject.Store)
			q.Limits = record.Options.Limits
		}
		if users := r.at.server.Users(); r.asker != server.NoUser && users.Required && users.NameUsers {
			q.User, q.Imports = r.asker.Name, r.asker.MayAdmin(r.subject.Store)
		}
		w := newWrite(nil).of(api.AppendRequest{})
		err := decode(&q, w)
		r.warning, r.afters = q.Warning, q.Afters
		return w, err
	}}
}

func oneAppend(q *form.Request, w *write) *api.Error {
	a, err := q.Append()
	if a == nil && err == nil {
		w.result = form.EmptyBatch
	}
	w.added, w.Payload = q.Held(), func() ([]byte, error) { return form.Payload(a) }
	w.Begin = func(leader route.Replica, done replica.Done) *api.Error { return leader.(*stores.Store).Begin(a, done) }
	if a != nil {
		warnOfReuse(w, a, q.Key)
	}
	return err
}

func severalAppends(q *form.Request, w *write) *api.Error {
	all, err := q.Appends()
	if err != nil {
		return err
	}
	// A refusal of the whole request comes before any append is checked against the store, so it proves
	// nothing about an earlier try.
	w.added, w.Payload, w.Weight, w.proves = q.Held(), all.Payload, int64(all.Len()), provesNothing
	w.begins(func(s *stores.Store, done replica.Done) *api.Error { return all.Begin(s.Replica, done) })
	return nil
}

// configures returns a verb that the config store's leader carries out.
func configures(decode func(*configurator, *request) (*write, *api.Error)) verb {
	return verb{write: func(ws *writes, r *request, _ *route.Route) (*write, *api.Error) {
		return decode(ws.config, r)
	}}
}

// conclude replies with the outcome of the write's last try. If an earlier try may have taken effect, the
// reply never claims that nothing was written.
func (r *request) conclude(w *write, o route.Outcome) {
	r.results, _ = o.Value.(*form.Results)
	r.found = w.warning
	if o.Remote != nil && o.Err == nil && r.subject.Verb == "appends" {
		r.results = form.ResultsOf(o.Remote.Data)
	}
	switch {
	case o.Doubt != nil && o.Err != nil && (o.Err.Retryable() || w.proves != nil && !w.proves(o.Err)):
		r.fail(o.Doubt)
	case r.results != nil:
		if o.Doubt != nil {
			r.results.Doubt(o.Doubt)
		}
		r.found = r.results.Warning
		r.reply(r.results.Response(), nil)
	case o.Remote != nil:
		if r.isFetch() && r.inner == nil {
			r.at.farewell.Fetched(r.msg, o.Remote.Data)
		}
		r.send(o.Remote.Data, o.Remote.Header, o.Err)
	default:
		r.reply(o.Value, o.Err)
	}
}
