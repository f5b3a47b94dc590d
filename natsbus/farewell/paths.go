package farewell

import (
	"context"
	"errors"
	"strings"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

// This file tracks the paths on which replies reach users.
//
// A user's request arrives with a reply subject that the server has generated, since the user's inbox is in
// another account. The server forwards messages on that subject to the inbox, and forgets this path as soon
// as the inbox has no subscriber, that is, when the connection ends. So a node that closes connections
// subscribes to the inboxes itself until it has recorded the paths. Then it sends the replies in the users'
// accounts, once it sees subscribers at other nodes.

// userConn is a connection of this node in the account of a user who is connected here.
type userConn struct {
	*server.Conn
	held []*nats.Subscription // subscriptions to all inboxes of the account
}

// replyPath is the path on which a reply reaches the user who sent the request.
type replyPath struct {
	*userConn
	inbox string
}

// heldMark is a subject in a user's account. A node subscribes to it while it holds the account's inboxes
// or waits for the account's clients to come back. Users may not subscribe to it.
const heldMark = "QUORATE_HELD"

func (w *replyPath) isThere() bool { return w.Interest(w.inbox) > 0 }

// holdReplyPaths makes the server keep the reply paths of requests while clients leave.
func (f *Farewell) holdReplyPaths() map[string]*userConn {
	held := make(map[string]*userConn)
	for _, c := range f.server.ClientConns(natsd.ConnzOptions{}) {
		if c.Account == server.ClientAccount || held[c.Account] != nil {
			continue
		}
		u, err := f.join(c.Account)
		if err == nil {
			err = f.holdInboxes(u, func(*nats.Msg) {}) // discards the messages: this node holds back its own replies
		}
		if err != nil {
			f.log.Warn("answers to a user can be lost while this node stops", "account", c.Account, "error", err)
			continue
		}
		held[c.Account] = u
	}
	return held
}

// join connects to an account, and subscribes to its heldMark for the life of the connection.
func (f *Farewell) join(account string) (*userConn, error) {
	nc, err := f.server.Connect(account, "quorate farewell")
	if err != nil {
		return nil, err
	}
	_, err = nc.Subscribe(heldMark, func(*nats.Msg) {})
	if err = errors.Join(err, nc.Flush(f.ctx)); err != nil {
		nc.Close()
		return nil, err
	}
	return &userConn{Conn: nc}, nil
}

// holdInboxes subscribes to all inboxes of u's account, so that the server keeps their reply paths, until
// recordReplyPaths is called. If it fails, it closes u.
func (f *Farewell) holdInboxes(u *userConn, heard nats.MsgHandler) (err error) {
	for _, prefix := range f.server.Inboxes() {
		if prefix != server.ImportedInbox && err == nil {
			var sub *nats.Subscription
			sub, err = u.Subscribe(prefix+">", heard)
			u.held = append(u.held, sub)
		}
	}
	if err = errors.Join(err, u.Flush(f.ctx)); err != nil {
		u.Close()
	}
	return err
}

// awaitDelivered returns when the server has finished with the replies that it was passing on. The server
// chooses a message's subscribers before it delivers, so such a reply misses a subscription that was just
// made. The server handles each connection's messages in order, so a round trip on each connection is enough.
func (f *Farewell) awaitDelivered(ctx context.Context) {
	f.server.Flush(ctx)
	f.writes.AwaitSent(ctx)
}

// recordReplyPaths returns the reply paths of all unanswered requests of the held accounts, keyed by the reply
// subjects that the server has generated. The departing clients must be gone by then. Replies to them from
// other nodes are forwarded for as long as the subscription late exists.
func (f *Farewell) recordReplyPaths(
	ctx context.Context, held map[string]*userConn,
) (paths map[string]*replyPath, late *nats.Subscription) {
	if len(held) == 0 {
		return nil, nil
	}
	z, err := f.server.NATS.Accountz(&natsd.AccountzOptions{Account: server.ClientAccount})
	if err != nil {
		f.log.Warn("answers to users are lost: this node does not know where they go", "error", err)
		return nil, nil
	}
	paths = make(map[string]*replyPath)
	prefix := "" // common prefix of the generated reply subjects
	for reply, to := range z.Account.Responses {
		if u := held[to.Account]; u != nil {
			paths[reply] = &replyPath{u, string(to.Subject)}
			prefix = reply[:strings.LastIndexByte(reply, '.')+1]
		}
	}
	away := make(map[string]*replyPath) // paths that the server has forgotten
	if prefix != "" {
		ready := make(chan struct{})
		defer close(ready)
		late, err = f.server.Clients.Subscribe(prefix+">", func(m *nats.Msg) {
			<-ready
			if to := away[m.Subject]; to != nil {
				f.work.Go(func() { f.sendLate(to, m) }) // ends after returnWait at the latest
			}
		})
		if err = errors.Join(err, f.server.Clients.Flush(ctx)); err != nil {
			f.log.Warn("answers of other nodes to users can be lost", "error", err)
		}
	}
	for reply, to := range paths {
		if to.Interest(to.inbox) < 2 { // the client may be back just after the server has forgotten the path
			away[reply] = to
		}
	}
	if late != nil {
		f.awaitDelivered(ctx)
	}
	for _, u := range held {
		for _, sub := range u.held {
			sub.Drain()
		}
		u.Flush(ctx)
	}
	for reply, to := range paths {
		if !to.isThere() {
			away[reply] = to
		}
	}
	return paths, late
}

// sendLate sends a reply once its client has reconnected. If that takes too long, the events in a fetch's
// reply are given back to the subscription.
func (f *Farewell) sendLate(to *replyPath, m *nats.Msg) {
	limit := returnWait
	if isFetched(m.Data) {
		limit = fetchWait
	}
	ctx, cancel := context.WithTimeout(f.ctx, limit)
	defer cancel()
	if watch.Poll(ctx, pollEvery, to.isThere) != nil {
		f.giveBack(m.Data)
		return
	}
	to.PublishMsg(&nats.Msg{Subject: to.inbox, Header: m.Header, Data: m.Data})
}

// fetchFor fetches on behalf of a user who has moved to another node, and delivers the events there. The
// user's own request would be answered through this node, which stops soon, so this fetch does not wait for
// new events.
func (f *Farewell) fetchFor(to *replyPath, m *nats.Msg) {
	var q api.SubscriptionFetchRequest
	if api.Unmarshal(m.Data, &q) == nil {
		q.WaitMS = 0
		if data, err := api.Marshal(q); err == nil {
			m.Data = data
		}
	}
	m.Reply = ""
	delete(m.Header, server.HeaderInfo)
	f.work.Go(func() { // ends with the answer
		ctx, cancel := context.WithTimeout(f.ctx, askWait)
		defer cancel()
		answer, err := to.RequestMsgWithContext(ctx, m)
		if err == nil && !to.isThere() {
			f.giveBack(answer.Data)
			return
		}
		if err == nil {
			err = to.PublishMsg(&nats.Msg{Subject: to.inbox, Header: answer.Header, Data: answer.Data})
		}
		if err != nil {
			f.log.Debug("a fetch was not answered", "subject", m.Subject, "error", err)
		}
	})
}
