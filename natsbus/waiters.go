package natsbus

import (
	"context"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// waiters ends the waits of requests whose HTTP client has left. NATS cannot show that: the client's connection
// is that of the HTTP API, which stays. So such a request has an id, in server.HeaderWaiter, which goes with it to
// each node at which it waits.
type waiters struct {
	mu sync.Mutex // guards of
	of map[string]*waiter
}

// waiter is a request that waits at this node.
type waiter struct {
	ctx, polls context.Context // like those of the node, but also done when the client has left
	id         string          // empty if the client's leaving cannot be noticed
	end        func()          // nil without an id
}

// waiterOf registers a request. If the id is not empty, the caller must call leave.
func (n *node) waiterOf(id string) *waiter {
	w := &waiter{ctx: n.ctx, polls: n.polls, id: id}
	if id == "" {
		return w
	}
	ctx, cancel := context.WithCancel(n.ctx)
	polls, endPolls := context.WithCancel(n.polls)
	w.ctx, w.polls, w.end = ctx, polls, func() { cancel(); endPolls() }
	n.waiters.mu.Lock()
	defer n.waiters.mu.Unlock()
	if n.waiters.of == nil {
		n.waiters.of = map[string]*waiter{}
	}
	n.waiters.of[id] = w
	return w
}

// leave forgets a request that waits no more.
func (ws *waiters) leave(w *waiter) {
	if w == nil || w.id == "" {
		return
	}
	w.end()
	ws.mu.Lock()
	defer ws.mu.Unlock()
	if ws.of[w.id] == w {
		delete(ws.of, w.id)
	}
}

func (ws *waiters) abandon(_ context.Context, id string) (struct{}, *api.Error) {
	ws.mu.Lock()
	w := ws.of[id]
	ws.mu.Unlock()
	ws.leave(w)
	return struct{}{}, nil
}

// hasLeft reports whether the client is known to have left.
func (w *waiter) hasLeft() bool { return w.id != "" && w.ctx.Err() != nil }

// Abandon has the request with this id answered at once, wherever it waits. It misses a request that is still on
// its way, so the caller repeats it until the answer has come. It may be called once Serve has returned.
func (b *Bus) Abandon(id string) {
	n := b.node
	n.waiters.abandon(n.ctx, id)
	question, _ := api.Marshal(id) // encoding a string cannot fail
	for _, other := range n.others() {
		if n.peers.Knows(other, askAbandon) { // Compat 0.4.0
			ctx, cancel := context.WithTimeout(n.ctx, leaderWait)
			n.peers.Send(ctx, other, askAbandon, question, nil, func(*nats.Msg, error) { cancel() })
		}
	}
}
