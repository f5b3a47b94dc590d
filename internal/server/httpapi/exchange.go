package httpapi

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/server"
)

const (
	// answerTime is how long to wait for a reply: a little longer than a node takes to refuse a request. It
	// expires if the leader dies while handling the request.
	answerTime = 11 * time.Second
	// largeReply is the size from which a reply with events counts against the budget.
	largeReply = 32 << 10
)

// exchange is one HTTP request that is forwarded over NATS. If it becomes a stream of server-sent events, it
// outlives its handler.
type exchange struct {
	server  *Server
	subject string
	asked   api.Subject // the parsed form of subject
	header  nats.Header
	caller  caller

	// The resources that the exchange holds until end is called.
	link              *link
	body, reply, slot holding
}

// holding is an exchange's use of one budget.
type holding struct {
	of    *budget.Shares
	share string
	n     int
}

func (h *holding) grow(of *budget.Shares, share string, n int) bool {
	_, ok := of.Acquire(share, n)
	if ok {
		*h = holding{of, share, h.n + n}
	}
	return ok
}

func (h *holding) free() {
	if h.n > 0 {
		h.of.Release(h.share, h.n)
		h.n = 0
	}
}

func (x *exchange) end() {
	x.body.free()
	x.reply.free()
	x.slot.free()
	x.disconnect()
}

func (x *exchange) disconnect() {
	if x.link != nil {
		x.server.links.release(x.link)
		x.link = nil
	}
}

// connect identifies the caller, and finds its NATS connection. A later change of the user closes that
// connection. A change between the two steps would not, so in that case the caller is identified again.
func (x *exchange) connect(r *http.Request, inURL string) (refused *api.Error) {
	s := x.server
	for users := s.cfg.Node.Users(); users != nil; {
		if x.caller, refused = s.identify(r, users, inURL); refused != nil {
			return refused
		}
		var err error
		x.link, err = s.links.get(x.caller.name())
		users = s.cfg.Node.Users()
		if users != nil && users.Named(x.caller.name()) == x.caller.user {
			if err != nil {
				break
			}
			return nil
		}
		x.disconnect()
	}
	return api.ErrNotReady.With("node %s is starting or stopping, was removed, or does not know yet who may use the "+
		"cluster; nothing was written; retry shortly, or use another node", s.cfg.Name)
}

var errExpired = api.ErrUnauthorized.With("the token has expired; continue with a new one")

// whileValid returns a context for waiting. It ends, with the error to report as its cause, when the
// server stops or the caller's token expires.
func (x *exchange) whileValid(ctx context.Context) (context.Context, context.CancelFunc) {
	s, expire := x.server, func() {}
	if x.caller.token != nil {
		ctx, expire = context.WithDeadlineCause(ctx, x.caller.token.Expires, errExpired)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(s.serving, func() {
		cancel(api.ErrShuttingDown.With("node %s is stopping; nothing was written; use another node", s.cfg.Name))
	})
	return ctx, func() { stop(); cancel(nil); expire() }
}

// ask sends the request once, and returns the node's reply, which may be a refusal.
func (x *exchange) ask(ctx context.Context, payload []byte, waitMS int) (*nats.Msg, *api.Error) {
	x.reply.free()
	if waitMS > 0 {
		var done func()
		ctx, done = x.whileValid(ctx)
		defer done()
	}
	ctx, cancel := context.WithTimeout(ctx, answerTime+time.Duration(waitMS)*time.Millisecond)
	defer cancel()
	m := &nats.Msg{Subject: x.subject, Header: x.header, Data: payload}
	if x.caller.token != nil {
		if m.Header == nil {
			m.Header = nats.Header{}
		}
		m.Header.Set(server.HeaderRole, string(x.caller.token.Role))
	}
	reply, err := x.send(ctx, m)
	if err != nil {
		return nil, x.unanswered(ctx, err)
	}
	if n := len(reply.Data); n >= largeReply && x.changesNothing() &&
		!x.reply.grow(x.server.replies, x.caller.share(), n) {
		return nil, api.ErrOverloaded.With("node %s has too many replies that HTTP clients have not received yet; "+
			"send fewer requests at once, and retry", x.server.cfg.Name)
	}
	return reply, nil
}

// send sends the request. A fetch gets an inbox of its own, so that the leader notices when the client has
// gone. The leader cannot see the inbox of a logged-in user, so if such a client goes away, send waits for
// the reply in the background and nacks the fetched events.
func (x *exchange) send(ctx context.Context, m *nats.Msg) (*nats.Msg, error) {
	if !x.asked.IsFetch() {
		return x.link.nc.RequestMsgWithContext(ctx, m)
	}
	m.Reply = x.link.nc.NewInbox()
	inbox, err := x.link.nc.SubscribeSync(m.Reply)
	if err != nil {
		return nil, err
	}
	var reply *nats.Msg
	if err = x.link.nc.PublishMsg(m); err == nil {
		reply, err = inbox.NextMsgWithContext(ctx)
	}
	if err == nil || ctx.Err() == nil || x.caller.user == nil {
		inbox.Unsubscribe()
		return reply, err
	}
	s, link := x.server, x.link
	x.link = nil
	s.work.Go(func() { // ends with the fetch, or when the link is closed
		defer s.links.release(link)
		defer inbox.Unsubscribe()
		if late, err := inbox.NextMsg(answerTime + api.MaxWait*time.Millisecond); err == nil {
			if subject, nack := form.GiveBack(s.subjects, late.Data); nack != nil {
				link.nc.Request(subject, nack, answerTime) // if it fails, the events come again after ack_wait_ms
			}
		}
	})
	return nil, err
}

// changesNothing reports whether the reply may be lost without harm. That includes a fetch, whose events are
// delivered again.
func (x *exchange) changesNothing() bool {
	return x.asked.Class == api.ClassRead || x.asked.IsFetch()
}

// unanswered returns the error for a request that got no reply.
func (x *exchange) unanswered(ctx context.Context, err error) *api.Error {
	if ended, is := errors.AsType[*api.Error](context.Cause(ctx)); is {
		return ended
	}
	switch {
	case errors.Is(err, nats.ErrNoResponders):
		return api.ErrNotReady.With("no node takes this request at the moment; nothing was written; retry shortly")
	case !x.changesNothing():
		return api.ErrOutcomeUnknown.With("no answer came, so the write may or may not take effect; " +
			"repeat an append with the same event ids to find out")
	case ctx.Err() == nil:
		return errLinkClosed
	}
	return api.ErrTimeout.With("no answer came in time; retry")
}
