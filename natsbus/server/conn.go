package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
)

// Limits on the unhandled messages in each of a node's subscriptions. Beyond them, NATS drops requests and
// logs that.
const (
	PendingMessages = 1 << 18
	PendingBytes    = 1 << 30
)

// Conn is one of the node's own connections to its server. When the server cuts it, it reconnects at once,
// with its subscriptions.
type Conn struct {
	*nats.Conn
	account *natsd.Account
	flushes watch.Round[struct{}]
}

// Connect opens a connection as one of the node's own users, or in the account of that name. The connection
// is closed with the server at the latest.
func (s *Server) Connect(user, name string) (*Conn, error) {
	nc, err := nats.Connect("", nats.InProcessServer(s.NATS), nats.UserInfo(user, s.login.password),
		nats.Name(name+" "+s.cfg.Name),
		nats.MaxReconnects(-1), nats.ReconnectWait(time.Millisecond), nats.ReconnectJitter(0, 0),
		nats.IgnoreAuthErrorAbort(), nats.Timeout(startTimeout),
		nats.ClosedHandler(func(nc *nats.Conn) { s.conns.Delete(nc) }),
		nats.ErrorHandler(func(_ *nats.Conn, sub *nats.Subscription, err error) {
			subject := ""
			if sub != nil {
				subject = sub.Subject
			}
			s.cfg.Logger.Warn("nats connection", "user", user, "subject", subject, "error", err)
		}))
	if err != nil {
		return nil, fmt.Errorf("connect to the embedded server: %w", err)
	}
	c := &Conn{Conn: nc, account: s.login.own(&natsd.ClientOpts{Username: user, Password: s.login.password}).Account}
	s.conns.Store(nc, c)
	return c, nil
}

// Interest returns how many subscriptions to the subject the server knows in the connection's
// account, those at other nodes included.
func (c *Conn) Interest(subject string) int { return c.account.Interest(subject) }

// Listen subscribes with room for a flood. The queue group may be empty.
func (c *Conn) Listen(subject, group string, handle nats.MsgHandler) (*nats.Subscription, error) {
	sub, err := c.QueueSubscribe(subject, group, handle)
	if err != nil {
		return nil, fmt.Errorf("subscribe to %s: %w", subject, err)
	}
	return sub, sub.SetPendingLimits(PendingMessages, PendingBytes)
}

// Flush returns when the server has all that was sent before the call, and the connection has all
// that the server had for it. Concurrent callers share one round trip.
func (c *Conn) Flush(ctx context.Context) error {
	_, err := c.flushes.Await(ctx, func() (struct{}, error) { return struct{}{}, c.FlushTimeout(startTimeout) })
	return err
}

// AwaitHandled returns when the handlers of all subscriptions are done with the messages that the
// server had before the call.
func (c *Conn) AwaitHandled(ctx context.Context) error {
	handled := make(chan struct{})
	if err := errors.Join(c.Flush(ctx), c.Barrier(func() { close(handled) })); err != nil {
		return err
	}
	select {
	case <-handled:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Withdraw ends a subscription, and calls done when all that has come for it is handled.
//
// While nats.go is reconnecting, it does not send the unsubscription to the server, and it resubscribes to
// what is still being drained. The server would continue to send messages to that subscription, possibly as
// the only member of a queue group, and they would be lost. So if the connection broke meanwhile, Withdraw
// forces another reconnect.
func (c *Conn) Withdraw(sub *nats.Subscription, done func()) error {
	before := c.Stats().Reconnects
	sub.SetClosedHandler(func(string) {
		if c.Stats().Reconnects != before {
			c.ForceReconnect()
		}
		done()
	})
	return sub.Drain()
}
