package hub

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/natsbus/server"
)

// leaf serves one account of the hub.
//
// All nodes receive requests in one queue group, so the hub hands each to one of them. A service
// import, as users' accounts have, would not do: to the hub it is a subscription of each node, and
// every node would carry every request out.
type leaf struct {
	server  *server.Server
	log     *slog.Logger
	node    string
	user    string               // the user whose rights the hub's clients have; empty for anonymous rights
	account string               // the account that the hub's clients are in
	hub     *server.Conn         // connection in that account
	ask     *server.Conn         // connection that sends requests as the user
	inbox   string               // prefix of reply subjects; the hub client's own reply subject follows it
	most    int                  // largest message that the hub accepts, in bytes
	subs    []*nats.Subscription // the subscriptions that the hub knows about
	weights []*nats.Subscription // the same subjects again, see weight
	refused atomic.Uint64        // messages that are too large for the hub
	// Set once Withdraw has subscribed onLate, which receives everything that is published here.
	withdrawn atomic.Bool
	passed    chan struct{} // capacity 1; signalled when lastReply has arrived
}

// headerTrace would make the server report a message's path on a subject of the sender's choice.
const headerTrace = "Nats-Trace-Dest"

// subscribe subscribes to requests of the hub's clients.
func (l *leaf) subscribe(subs *[]*nats.Subscription, subjects ...string) error {
	for _, subject := range subjects {
		sub, err := l.hub.QueueSubscribe(subject, server.LeafGroup, l.onRequest)
		if err == nil {
			*subs = append(*subs, sub)
			err = sub.SetPendingLimits(server.PendingMessages/weight, server.PendingBytes/weight)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", subject, err)
		}
	}
	return nil
}

func (l *leaf) withdraw(ctx context.Context, subs []*nats.Subscription) {
	for _, sub := range subs {
		if err := l.hub.Withdraw(sub, func() {}); err != nil {
			l.log.Warn("requests of the hub's clients still come", "subject", sub.Subject, "error", err)
		}
	}
	l.hub.Flush(ctx)
}

// onLate handles a request that the hub sent before it learned that this node had withdrawn.
func (l *leaf) onLate(m *nats.Msg) {
	if s, err := l.server.Subjects.Parse(m.Subject); err != nil ||
		!slices.Contains(server.Served(l.server.Subjects), l.server.Subjects.Of("*", s.Class, ">")) {
		return // what the cluster publishes arrives here too
	}
	l.onRequest(m)
}

// onRequest passes a hub client's request to the cluster, as the user whose rights the client has.
func (l *leaf) onRequest(m *nats.Msg) {
	if !l.server.MayReply(m.Subject, m.Reply) {
		return
	}
	isService := strings.HasPrefix(m.Subject, "$SRV.")
	err := l.refusal()
	if err == nil {
		err = form.Readable(m)
	}
	if err != nil {
		if !isService { // other services may answer on $SRV subjects
			l.fail(m.Subject, m.Reply, err)
		}
		return
	}
	question := &nats.Msg{Subject: m.Subject, Header: m.Header, Data: m.Data}
	delete(question.Header, server.HeaderInfo) // the hub's description of the sender; our server adds its own
	delete(question.Header, headerTrace)
	if m.Reply != "" {
		question.Reply = l.inbox + m.Reply
		if s, err := l.server.Subjects.Parse(m.Subject); err == nil &&
			(s.Class == api.ClassRead || s.Store == api.ClusterStore && s.IsFetch()) {
			if question.Header == nil {
				question.Header = nats.Header{}
			}
			question.Header[HeaderMost] = []string{strconv.Itoa(l.most)}
		}
	}
	if err := l.ask.PublishMsg(question); err != nil {
		l.fail(m.Subject, m.Reply,
			api.ErrNotReady.With("node %s could not pass the request on, and nothing was written: %v; retry",
				l.node, err))
	}
}

// refusal returns the error, if any, that currently applies to every request of the hub's clients.
func (l *leaf) refusal() *api.Error {
	users := l.server.Users()
	switch {
	case users == nil || !l.server.KnowsUsers():
		return api.ErrNotReady.With("node %s does not know yet who may use the cluster; "+
			"nothing was written; retry shortly", l.node)
	case l.user == "" && users.Required:
		return api.ErrForbidden.With("this cluster requires a user, and clients of this NATS system have none; " +
			"start the nodes with --leaf-user NAME, the user whose rights they should have")
	case l.user != "" && users.Named(l.user) == nil:
		return api.ErrForbidden.With("clients of this NATS system should have the rights of user %s, "+
			"who does not exist; a cluster admin can create it: quorate auth add %s", l.user, l.user)
	}
	return nil
}

// onReply passes an answer on to the hub client that waits for it.
func (l *leaf) onReply(m *nats.Msg) {
	to := strings.TrimPrefix(m.Subject, l.inbox)
	if to == lastReply {
		select {
		case l.passed <- struct{}{}:
		default:
		}
		return
	}
	if !l.server.IsInbox(to) { // not a reply to a request from the hub
		return
	}
	if n := sizeOf(m); n > l.most {
		l.fail("", to, api.ErrTooLarge.With("the answer has %d bytes, and the NATS system that you are connected to "+
			"takes %d; ask for less with limit, or ask a node of the cluster", n, l.most))
		return
	}
	l.send(&nats.Msg{Subject: to, Header: m.Header, Data: m.Data})
}

// fail replies with an error.
func (l *leaf) fail(asked, reply string, err *api.Error) {
	if reply == "" {
		return
	}
	subject, _ := l.server.Subjects.Parse(asked) // the subject determines the type of the reply
	data, header := form.Failure(subject, err)
	l.send(&nats.Msg{Subject: reply, Header: header, Data: data})
}

func (l *leaf) send(m *nats.Msg) {
	if err := l.hub.PublishMsg(m); err != nil {
		l.log.Warn("a message was not sent to the hub", "subject", m.Subject, "error", err)
	}
}

// sizeOf returns the bytes that servers count: those of headers and data.
func sizeOf(m *nats.Msg) int {
	n := len(m.Data)
	if len(m.Header) > 0 {
		n += len("NATS/1.0\r\n\r\n")
	}
	for name, values := range m.Header {
		for _, value := range values {
			n += len(name) + len(": \r\n") + len(value)
		}
	}
	return n
}

// HeaderMost gives the maximum size of the reply to a read when the reply goes to a hub, which may accept
// less than the node's own clients do.
const HeaderMost = "Quorate-Answer-Bytes"
