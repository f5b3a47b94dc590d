package farewell

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

const (
	// After this long without a request, clients are taken to be waiting for replies.
	quietFor    = 40 * time.Millisecond
	quietAtMost = 500 * time.Millisecond  // limit for clients that send without waiting for replies
	drainAtMost = 2 * time.Second         // how long to wait for the clients' writes to finish
	returnWait  = 2500 * time.Millisecond // how long to wait for a client to subscribe at another node
	fetchWait   = 250 * time.Millisecond  // like returnWait, for a fetch, which the client can safely repeat
	askWait     = 500 * time.Millisecond  // time limit of a fetch that this node sends on a user's behalf
	pollEvery   = time.Millisecond
)

const verbFetch = "subscription.fetch"

// Writes is what Farewell needs from the node's write routing.
type Writes interface {
	// DivertAll routes all writes of this node's clients through this node, until undo is called.
	DivertAll(ctx context.Context) (undo func())
	// Drain returns when the writes that came before the call are replied to.
	Drain(ctx context.Context) error
	// AwaitSent returns after a round trip to each of the other nodes.
	AwaitSent(ctx context.Context)
	// Send sends a write on the node's own behalf, and returns the reply.
	Send(ctx context.Context, subject string, data []byte) ([]byte, error)
}

// Farewell disconnects a node's clients without losing their requests or replies.
type Farewell struct {
	ctx    context.Context // done when the node closes
	server *server.Server
	writes Writes
	work   *watch.Tasks // tasks that must finish before the node stops
	log    *slog.Logger

	serving     context.Context // done when DismissClients begins
	stopServing context.CancelFunc
	holding     atomic.Bool  // whether replies and fetches are being held back
	asked       atomic.Int64 // time of the last client request, in Unix nanoseconds

	mu       sync.Mutex // guards what follows
	over     bool       // the node is closing, so nothing is held any more
	held     []held
	renewals map[string][]*natsd.ConnInfo // connections that are due to be made to reconnect, by account
}

// held is a reply or a fetch that is sent when its client has reconnected to another node.
type held struct {
	task  uint64
	reply string        // the request's reply subject
	limit time.Duration // how long the client is waited for, once the connections are closed
	since time.Time
	send  func(*replyPath)
	lost  func() // called if the client is not back in time; may be nil
}

// New returns a Farewell that works until ctx is done.
func New(ctx context.Context, srv *server.Server, writes Writes, work *watch.Tasks, log *slog.Logger) *Farewell {
	f := &Farewell{
		ctx: ctx, server: srv, writes: writes, work: work, log: log, renewals: make(map[string][]*natsd.ConnInfo),
	}
	f.serving, f.stopServing = context.WithCancel(ctx)
	srv.OnRenew(f.Renew)
	return f
}

// DismissClients moves the node's clients to other nodes. It calls endWaits as soon as replies are held,
// to end long polls.
func (f *Farewell) DismissClients(ctx context.Context, endWaits func()) {
	defer f.stopServing()
	if f.server.NATS.NumRoutes() == 0 {
		return // the clients have nowhere to go
	}
	f.server.RefuseClients() // must come first, or a user could connect after holdReplyPaths and lose replies
	users := f.holdReplyPaths()
	f.server.LameDuck()
	f.stopServing()
	f.holding.Store(true)
	endWaits()
	undo := f.writes.DivertAll(ctx)
	f.Asked() // the quiet period starts at the last reply that was not held, since a request may follow it
	f.awaitQuiet(ctx)
	f.server.Flush(ctx) // sends the replies that were not held
	f.server.DisconnectAll(ctx)
	f.server.Clients.AwaitHandled(ctx)
	undo()
	paths, _ := f.recordReplyPaths(ctx, users)
	go f.release(paths) // ends when the node closes
}

// Asked notes that a client of this node has sent a request.
func (f *Farewell) Asked() {
	if f.holding.Load() {
		f.asked.Store(time.Now().UnixNano())
	}
}

// awaitQuiet returns when the node's clients wait for replies, and all their writes are done. After that, a
// later write through another node cannot overtake an earlier one.
func (f *Farewell) awaitQuiet(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, drainAtMost)
	defer cancel()
	quietWait, end := context.WithTimeout(ctx, quietAtMost)
	defer end()
	quiet := func() bool { return time.Since(time.Unix(0, f.asked.Load())) >= quietFor }
	watch.Poll(quietWait, pollEvery, func() bool { return quiet() && f.writes.Drain(ctx) == nil && quiet() })
}

// HoldFetch must be called with each write that is diverted to this node. While the node disconnects its
// clients, it holds a fetch until the client has reconnected, so that no events go to a client that has given
// up. It reports whether it has held the request.
func (f *Farewell) HoldFetch(m *nats.Msg) bool {
	if !f.holding.Load() {
		return false
	}
	f.Asked()
	asked := server.Asked(m.Subject)
	if subject, err := f.server.Subjects.Parse(asked); err != nil || subject.Verb != verbFetch ||
		!f.server.IsInbox(m.Reply) {
		return false
	}
	return f.hold(m.Reply, fetchWait, nil, func(to *replyPath) {
		again := &nats.Msg{Subject: asked, Reply: m.Reply, Header: m.Header, Data: m.Data}
		if to != nil {
			f.fetchFor(to, again)
		} else if err := f.server.Clients.PublishMsg(again); err != nil {
			f.log.Warn("a fetch was not sent on", "subject", asked, "error", err)
		}
	})
}

// Reply sends the reply to a request of the verb. While the node disconnects its own clients, it holds the
// replies to them.
func (f *Farewell) Reply(request *nats.Msg, verb string, data []byte, header nats.Header) {
	if f.holding.Load() && f.mayBeOwn(request, verb) {
		limit, lost := returnWait, func() {}
		if verb == verbFetch {
			limit, lost = fetchWait, func() { f.giveBack(data) }
		}
		if f.hold(request.Reply, limit, lost, func(to *replyPath) { f.send(request, to, data, header) }) {
			return
		}
	}
	f.send(request, nil, data, header)
}

// mayBeOwn reports whether the request may be from one of this node's clients. That includes a fetch that
// arrived on the write subscription while the node was the leader, and has waited since.
func (f *Farewell) mayBeOwn(request *nats.Msg, verb string) bool {
	if server.Asked(request.Subject) != request.Subject {
		return true
	}
	return verb == verbFetch && request.Sub != nil && strings.HasPrefix(request.Sub.Queue, server.WriteGroup)
}

// send replies along the path to a user, or in the usual way if to is nil.
func (f *Farewell) send(request *nats.Msg, to *replyPath, data []byte, header nats.Header) {
	var err error
	if to == nil {
		err = request.RespondMsg(&nats.Msg{Data: data, Header: header})
	} else {
		err = to.PublishMsg(&nats.Msg{Subject: to.inbox, Data: data, Header: header})
	}
	if err != nil {
		f.log.Warn("a reply was not sent", "subject", request.Subject, "error", err)
	}
}

// hold queues send until the client is back. It reports false if the node is closing.
func (f *Farewell) hold(reply string, limit time.Duration, lost func(), send func(*replyPath)) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if !f.over {
		f.held = append(f.held, held{f.work.Add(), reply, limit, time.Now(), send, lost})
	}
	return !f.over
}

// release sends the held replies and fetches, each once its client has subscribed at another node.
func (f *Farewell) release(paths map[string]*replyPath) {
	var waiting []held
	closed := time.Now()
	for over := false; !over; {
		over = watch.Pause(f.ctx, pollEvery) != nil
		f.mu.Lock()
		waiting, f.held, f.over = append(waiting, f.held...), nil, over
		f.mu.Unlock()
		alone := over || f.server.NATS.NumRoutes() == 0
		waiting = slices.DeleteFunc(waiting, func(h held) bool {
			switch to := paths[h.reply]; {
			case to != nil && to.isThere(), to == nil && f.server.Clients.Interest(h.reply) > 0:
				h.send(to)
			case !alone && min(time.Since(h.since), time.Since(closed)) < h.limit:
				return false
			case h.lost != nil && !over:
				f.work.Go(h.lost) // ends after returnWait at the latest
			}
			f.work.Done(h.task)
			return true
		})
	}
}
