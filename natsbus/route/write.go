package route

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
)

// Write is a decoded request on its way to the leader.
type Write struct {
	Msg       *nats.Msg // the request as it arrived
	Forwarded bool      // whether another node has forwarded it; such a write is not forwarded again

	// Begin hands the write to the local leader. Unless it returns an error, done is called once,
	// from another goroutine.
	Begin func(leader Replica, done func(any, *api.Error)) *api.Error
	// Payload returns the request as it is forwarded. It is the same write at whichever node it is
	// tried.
	Payload func() ([]byte, error)
	// Reply is called once.
	Reply func(Outcome)

	// Key is the idempotency key that is forwarded with the payload, if any.
	Key string
	// Repeatable is set if a second try after an unknown outcome yields the outcome of the first.
	Repeatable bool
	// Weight is how much the write counts toward maxInflight, the limit on writes in progress at the leader.
	Weight int64
	// Slow is the time limit of a write that is not ordered with the others. It is zero for ordered writes.
	Slow time.Duration

	place, task uint64     // the write's order in its queue, and its task id in Config.Work
	until       time.Time  // the write fails after this time; zero until it has to wait
	slot        bool       // whether the write holds one of the node's slots
	last        *api.Error // why the last try has failed
	doubt       *api.Error // see Outcome
}

// Outcome is what has become of a write.
type Outcome struct {
	Value  any       // the local leader's result
	Remote *nats.Msg // set instead of Value to another node's reply, which may carry the refusal in Err
	Err    *api.Error
	// Doubt is set if an earlier try may have taken effect. It replaces any refusal that does not prove
	// that nothing was written.
	Doubt *api.Error
}

// ForwardWait is how long a leader has to reply to a forwarded write that is not slow.
const ForwardWait = 3 * time.Second

// headerRun names the forwarded writes that must not overtake one another, see queue.
const headerRun = "Quorate-Run"

// Enter queues the write after those that have entered before. A slow write gets a queue of its own.
func (r *Route) Enter(w *Write) {
	if w.Slow == 0 {
		r.queue.enter(w)
		return
	}
	if w.Weight == 0 {
		task, reply := r.fetches.Add(), w.Reply
		w.Reply = func(o Outcome) {
			reply(o)
			r.fetches.Done(task)
		}
	}
	(&queue{route: r}).enter(w)
}

// run returns the run in which another node has forwarded the write.
func (w *Write) run() string {
	if !w.Forwarded {
		return ""
	}
	return w.Msg.Header.Get(headerRun)
}

// mayRetry reports whether the write can safely be tried again: it had no effect, or it is
// repeatable.
func (w *Write) mayRetry(o Outcome) bool {
	if o.Err == nil {
		return false
	}
	return errors.Is(o.Err, api.ErrNotLeader) || errors.Is(o.Err, api.ErrNoLeader) ||
		errors.Is(o.Err, api.ErrShuttingDown) || errors.Is(o.Err, api.ErrNotReady) && o.Remote != nil ||
		errors.Is(o.Err, api.ErrOutcomeUnknown) && w.Repeatable
}

// forward sends the write to the leader without waiting. Writes arrive in the order of the calls.
// Unless it returns an error, done is called once, from another goroutine.
func (r *Route) forward(w *Write, leader, run string, done func(Outcome)) *api.Error {
	data, err := w.Payload()
	if err != nil {
		return cmp.Or(w.doubt, api.ErrInternal.With("encode the request: %v", err))
	}
	ctx, cancel := context.WithTimeout(context.Background(), cmp.Or(w.Slow, ForwardWait))
	header := nats.Header{peer.HeaderSubject: {server.Asked(w.Msg.Subject)}, headerRun: {run}}
	if id := w.Msg.Header.Get(server.HeaderWaiter); id != "" {
		header.Set(server.HeaderWaiter, id)
	}
	// This node may not know yet that the store was recreated.
	if incarnation, _ := form.Incarnation(w.Msg); incarnation > 0 {
		header.Set(api.HeaderIncarnation, strconv.FormatUint(incarnation, 10))
	}
	if basis, _ := form.BasisOf(w.Msg); basis != nil {
		header.Set(api.HeaderHistory, basis.Header())
	}
	if w.Key != "" {
		header.Set(nats.MsgIdHdr, w.Key)
	}
	if r.justOpened() {
		header.Set(headerLate, "1")
	}
	r.router.cfg.Peers.Send(ctx, leader, AskWrite, data, header, func(m *nats.Msg, err error) {
		cancel()
		switch name := raftnode.ServerName(leader); {
		case err == nil:
			done(Outcome{Remote: m, Err: form.RefusalIn(m)})
		case errors.Is(err, nats.ErrNoResponders):
			e := api.ErrNoLeader.With("store %s is led by %s, which cannot be reached; "+
				"nothing was written; retry shortly", r.store.Name, name)
			e.Leader = name
			done(Outcome{Err: e})
		case errors.Is(err, nats.ErrMaxPayload):
			done(Outcome{
				Err: cmp.Or(w.doubt, api.ErrTooLarge.With("the request has more bytes as nodes send it to one another "+
					"than the %d that are allowed; nothing was written; split it", api.MaxPayload)),
			})
		default:
			done(Outcome{
				Err: api.ErrOutcomeUnknown.With("the request was forwarded to %s, which leads store %s, and "+
					"no answer came (%v); retry an append with the same event ids, and read before you repeat a delete",
					name, r.store.Name, err),
			})
		}
	})
	return nil
}

// onForwarded receives the forwarded writes of all stores, so it must not wait for any.
func (rr *Router) onForwarded(m *nats.Msg) {
	r := rr.Find(rr.cfg.Server.StoreOf(m.Header.Get(peer.HeaderSubject)))
	if r == nil || r.Replica() == nil && !r.Dropped() {
		if r != nil { // refuse the rest of the run too, since the store may wake before its next write arrives
			r.queue.mu.Lock()
			r.queue.endRun(m.Header.Get(headerRun))
			r.queue.mu.Unlock()
		}
		rr.cfg.Handler.Write(m, true, nil)
		return
	}
	r.put(&r.forwarded, m)
}

// Send sends a write on the node's own behalf, and returns the reply. It works after Stop too.
func (rr *Router) Send(ctx context.Context, subject string, data []byte) ([]byte, error) {
	var owner string
	watch.Poll(ctx, retryAfter, func() bool {
		owner = rr.Leader(ctx, Store{Name: rr.cfg.Server.StoreOf(subject)})
		return owner != ""
	})
	m, err := rr.cfg.Peers.AskMsg(ctx, owner, AskWrite, data, nats.Header{peer.HeaderSubject: {subject}})
	if err != nil {
		return nil, err
	}
	return m.Data, nil
}
