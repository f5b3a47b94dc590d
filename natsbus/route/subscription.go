package route

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/watch"
	"github.com/quorate/quorate/natsbus/server"
)

// subscription is a store's write subscription at this node, with its marker: see
// server.MarkerPrefix.
type subscription struct {
	route   *Route
	writes  atomic.Pointer[nats.Subscription]
	marked  atomic.Bool  // the server knows subscription and marker
	handled atomic.Int64 // messages that are in the direct lane, or beyond it

	mu     sync.Mutex // guards marker, and is held while the subscription comes or goes
	marker *nats.Subscription
}

// Reaches reports whether this node's server knows a write subscription of the store, at any node.
func (rr *Router) Reaches(store string) bool {
	return rr.cfg.Server.Peers.Interest(server.MarkerPrefix+store) > 0
}

// Subscriptions lists this node's write subscriptions.
func (rr *Router) Subscriptions() (subs []*nats.Subscription) {
	for _, r := range rr.list() {
		if sub := r.sub.writes.Load(); sub != nil {
			subs = append(subs, sub)
		}
	}
	return subs
}

// onCut is told that the server has cut the connection on which writes come. The markers go until
// the server knows the subscriptions again.
func (rr *Router) onCut(_ *nats.Conn, err error) {
	if rr.ctx.Err() != nil {
		return
	}
	rr.cfg.Log.Error("the node's own connection to its NATS server was cut; requests that were on their way are not answered", "error", err)
	for _, r := range rr.list() {
		r.sub.mu.Lock()
		r.sub.unmarkLocked()
		r.sub.mu.Unlock()
		r.Wake()
	}
}

func (s *subscription) exists() bool { return s.writes.Load() != nil }

// others returns how many other nodes are subscribed, as far as this node's server knows.
func (s *subscription) others() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.route.router.cfg.Server.Peers.Interest(server.MarkerPrefix + s.route.store.Name)
	if s.marker != nil {
		n--
	}
	return n
}

// subscribe reports whether the local server sends the store's writes here.
func (s *subscription) subscribe() bool {
	r, srv := s.route, s.route.router.cfg.Server
	s.mu.Lock()
	if !s.exists() && !r.closed.Load() {
		sub, err := srv.Clients.Listen(srv.Subjects.Of(r.store.Name, api.ClassWrite, ">"), server.WriteGroup+r.store.Name, s.receive)
		if s.writes.Store(sub); err != nil {
			r.router.cfg.Log.Error("the write subscription was not made", "store", r.store.Name, "error", err)
		}
	}
	s.mu.Unlock()
	return s.mark()
}

// mark makes the marker once the server knows the subscription, and reports whether it knows both.
func (s *subscription) mark() bool {
	r, rr := s.route, s.route.router
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.exists() || s.marked.Load() {
		return s.exists()
	}
	err := rr.cfg.Server.Clients.Flush(rr.ctx)
	if err == nil && s.marker == nil { // no message comes there, and without a handler it costs no goroutine
		s.marker, err = rr.cfg.Server.Peers.ChanSubscribe(server.MarkerPrefix+r.store.Name, make(chan *nats.Msg, 1))
	}
	if err = cmp.Or(err, rr.cfg.Server.Peers.Flush(rr.ctx)); err != nil && rr.ctx.Err() == nil {
		rr.cfg.Log.Error("the write subscription was not made", "store", r.store.Name, "error", err)
	}
	s.marked.Store(err == nil)
	return err == nil
}

func (s *subscription) unmarkLocked() {
	if s.marker != nil {
		s.marked.Store(false)
		s.marker.Unsubscribe()
		s.marker = nil
		s.route.router.cfg.Server.Peers.Flush(s.route.router.ctx)
	}
}

// unsubscribe withdraws the marker, and then the subscription. On return, every request that has
// come is in the direct lane, or beyond it.
func (s *subscription) unsubscribe() {
	r, rr := s.route, s.route.router
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.exists() {
		return
	}
	s.unmarkLocked()
	withdrawn, done := context.WithCancel(rr.ctx)
	defer done()
	if err := rr.cfg.Server.Clients.Withdraw(s.writes.Load(), done); err == nil {
		<-withdrawn.Done()
	} else if rr.ctx.Err() == nil {
		rr.cfg.Log.Warn("withdraw the write subscription", "store", r.store.Name, "error", err)
	}
	s.writes.Store(nil)
	r.Wake()
}

// receive is the usual way of a write. A refusal costs next to nothing, so a flooded node catches
// up before NATS drops requests.
func (s *subscription) receive(m *nats.Msg) {
	defer s.handled.Add(1)
	r := s.route
	if _, bytes, err := m.Sub.Pending(); err == nil && bytes > laneBytes {
		r.router.refuseFlood(m, false, r.store.Name)
	} else if r.direct.free() {
		r.router.cfg.Handler.Write(m, false, r)
	} else {
		r.put(&r.direct, m)
	}
}

// awaitReceived returns when every write that the server has given the subscription is in the
// queue, or held.
func (s *subscription) awaitReceived(ctx context.Context) error {
	if sub := s.writes.Load(); sub != nil {
		if err := s.route.router.cfg.Server.Clients.Flush(ctx); err != nil {
			return err
		}
		waiting, _, _ := sub.Pending() // with the one that is being handled; -1 once it is withdrawn
		last := s.handled.Load() + int64(waiting)
		watch.Poll(ctx, time.Millisecond, func() bool {
			waiting, _, _ := sub.Pending()
			return waiting <= 0 || s.handled.Load() >= last
		})
	}
	return cmp.Or(s.route.direct.drain(ctx, false), ctx.Err())
}
