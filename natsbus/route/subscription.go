package route

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

// subscription is a store's write subscription at this node, with its interest marker. See server.InterestMarkerPrefix.
type subscription struct {
	route   *Route
	writes  atomic.Pointer[nats.Subscription]
	handled atomic.Int64 // number of messages that have been queued in the direct lane, or passed on

	mu             sync.Mutex // guards interestMarker, and is held while subscribing or unsubscribing
	interestMarker *nats.Subscription
}

// Reaches reports whether this node's server knows a write subscription of the store, at any node.
func (rr *Router) Reaches(store string) bool {
	return rr.cfg.Server.Peers.Interest(server.InterestMarkerPrefix+store) > 0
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

// onCut is called when the server has cut the connection on which writes arrive. The client reconnects at
// once. The interest markers stay: without them, other nodes would carry out their copies of writes that were
// already done.
func (rr *Router) onCut(_ *nats.Conn, err error) {
	if rr.ctx.Err() == nil {
		rr.cfg.Log.Error("the node's own connection to its NATS server was cut; "+
			"requests that were on their way are not answered", "error", err)
	}
}

func (s *subscription) exists() bool { return s.writes.Load() != nil }

// others returns how many other nodes are subscribed, as far as this node's server knows.
func (s *subscription) others() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.route.router.cfg.Server.Peers.Interest(server.InterestMarkerPrefix + s.route.store.Name)
	if s.interestMarker != nil {
		n--
	}
	return n
}

// subscribe creates the interest marker, and then the subscription. It reports whether the local server
// sends the store's writes here.
func (s *subscription) subscribe() bool {
	r, rr, srv := s.route, s.route.router, s.route.router.cfg.Server
	defer func() {
		if !s.exists() && !r.closed.Load() {
			s.unmark()
		}
	}()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.exists() || r.closed.Load() {
		return s.exists()
	}
	var err error
	if s.interestMarker == nil { // it receives no messages, and without a handler it costs no goroutine
		s.interestMarker, err = srv.InterestMarkers.ChanSubscribe(server.InterestMarkerPrefix+r.store.Name,
			make(chan *nats.Msg, 1))
	}
	if err = cmp.Or(err, srv.InterestMarkers.Flush(rr.ctx)); err == nil {
		var sub *nats.Subscription
		sub, err = srv.Clients.Listen(srv.Subjects.Of(r.store.Name, api.ClassWrite, ">"),
			server.WriteGroup+r.store.Name, s.receive)
		s.writes.Store(sub)
	}
	if err = cmp.Or(err, srv.Clients.Flush(rr.ctx)); err != nil && rr.ctx.Err() == nil {
		rr.cfg.Log.Error("the write subscription was not made", "store", r.store.Name, "error", err)
	}
	return err == nil
}

func (s *subscription) unmark() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.interestMarker != nil {
		s.interestMarker.Unsubscribe()
		s.interestMarker = nil
		s.route.router.cfg.Server.InterestMarkers.Flush(s.route.router.ctx)
	}
}

// withdraw ends the subscription. On return, every request that it received has been queued in the direct
// lane, or passed on.
func (s *subscription) withdraw() {
	r, rr := s.route, s.route.router
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.exists() {
		return
	}
	withdrawn, done := context.WithCancel(rr.ctx)
	defer done()
	if err := rr.cfg.Server.Clients.Withdraw(s.writes.Load(), done); err == nil {
		<-withdrawn.Done()
	} else if rr.ctx.Err() == nil {
		rr.cfg.Log.Warn("withdraw the write subscription", "store", r.store.Name, "error", err)
	}
	s.writes.Store(nil)
	r.look()
}

// receive handles a write that arrives on the subscription, which is the common case. A refusal costs next
// to nothing, so a flooded node catches up before NATS drops requests.
func (s *subscription) receive(m *nats.Msg) {
	defer s.handled.Add(1)
	r := s.route
	if _, bytes, err := m.Sub.Pending(); err == nil && bytes > laneBytes {
		r.router.refuseFlood(m, false, r.store.Name)
	} else if r.direct.free() && !r.awaitsLate() {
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
		waiting, _, _ := sub.Pending() // includes the one being handled; -1 once withdrawn
		last := s.handled.Load() + int64(waiting)
		watch.Poll(ctx, time.Millisecond, func() bool {
			waiting, _, _ := sub.Pending()
			return waiting <= 0 || s.handled.Load() >= last
		})
	}
	return cmp.Or(s.route.direct.drain(ctx, false), ctx.Err())
}
