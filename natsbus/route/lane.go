package route

import (
	"context"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
)

// laneBytes is how many bytes of requests may be queued in a lane, or in a write subscription. Further
// requests are refused.
const laneBytes = 32 << 20

// lane queues requests that arrived by the same path, in order, until they are decoded. It is the only
// mechanism for holding writes back. It has a goroutine only while requests are ready.
type lane struct {
	mu      sync.Mutex // guards what follows
	ready   []*nats.Msg
	held    []*nats.Msg // requests that are held back; they come after the ready ones
	holds   bool
	running bool
	bytes   int
	in, out int // how many requests have arrived, and how many were handled
	moved   watch.Signal
}

// outlet handles the requests that leave a lane.
type outlet struct {
	work   *watch.Tasks
	handle func(batch []*nats.Msg)
}

// free reports whether a request may bypass the lane. Only the lane's single sender may call it.
func (l *lane) free() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.holds && l.in == l.out
}

// put adds a request to the lane. It reports false if the lane is full.
func (l *lane) put(m *nats.Msg, to outlet) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytes+len(m.Data) > laneBytes || l.in-l.out >= server.PendingMessages {
		return false
	}
	l.in++
	l.bytes += len(m.Data)
	if l.holds {
		l.held = append(l.held, m)
	} else {
		l.ready = append(l.ready, m)
		l.startLocked(to)
	}
	return true
}

// hold holds back all later requests until release is called.
func (l *lane) hold() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.holds = true
}

func (l *lane) release(to outlet) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ready, l.held, l.holds = append(l.ready, l.held...), nil, false
	l.startLocked(to)
}

func (l *lane) startLocked(to outlet) {
	if l.running || len(l.ready) == 0 {
		return
	}
	l.running = true
	to.work.Go(func() {
		for batch := l.advance(nil); len(batch) > 0; batch = l.advance(batch) {
			to.handle(batch)
		}
	})
}

// advance notes that a batch is handled, and returns the next.
func (l *lane) advance(handled []*nats.Msg) (batch []*nats.Msg) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.out += len(handled)
	for _, m := range handled {
		l.bytes -= len(m.Data)
	}
	batch, l.ready, l.running = l.ready, nil, len(l.ready) > 0
	l.moved.Notify()
	return batch
}

// drain returns when the ready requests are handled, and the held ones too if withHeld is set.
func (l *lane) drain(ctx context.Context, withHeld bool) error {
	l.mu.Lock()
	last, out := l.in, l.out
	if !withHeld {
		last -= len(l.held)
	}
	l.mu.Unlock()
	if out >= last {
		return nil
	}
	return l.moved.Wait(ctx, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.out >= last
	})
}

// outlet returns the outlet of one of the route's lanes. A client may have sent writes straight to this
// node's subscription just before its node began to divert them, so those direct writes are handled first.
// Only late writes go ahead of them, see late.go.
func (r *Route) outlet(l *lane) outlet {
	return outlet{r.router.cfg.Work, func(batch []*nats.Msg) {
		if l == &r.direct {
			r.awaitLate()
		} else if !r.allLate(batch, l == &r.forwarded) {
			r.sub.awaitReceived(r.router.ctx)
		}
		for _, m := range batch {
			r.router.cfg.Handler.Write(m, l == &r.forwarded, r)
		}
	}}
}

// put adds the request to one of the route's lanes, or refuses it.
func (r *Route) put(l *lane, m *nats.Msg) {
	if !l.put(m, r.outlet(l)) {
		r.router.refuseFlood(m, l == &r.forwarded, r.store.Name)
	}
}

func (rr *Router) refuseFlood(m *nats.Msg, forwarded bool, store string) {
	rr.cfg.Handler.Refuse(m, forwarded, api.ErrOverloaded.With("node %s has more than %d MiB of requests to store %s "+
		"queued; nothing was written; slow down and retry", raftnode.ServerName(rr.cfg.Self), laneBytes>>20, store))
}
