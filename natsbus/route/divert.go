package route

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

// reason is a bit set of the reasons why a node diverts its clients' writes to all stores through itself,
// instead of letting them go straight to the leaders.
type reason = uint32

const (
	becauseCutOff    reason = 1 << iota // this node cannot reach a majority
	becauseStarting                     // the node that took this node's writes during startup may still have some
	becauseStopping                     // this node is disconnecting its clients
	becauseReader                       // this node is a reader, and takes no part in hand-overs
	becauseNeighbour                    // another node is stopping while it still has write subscriptions
	becauseOldPeer                      // copies of writes may come from another server, see server.ErrOldPeer
)

const (
	// When a node stops diverting all stores, it keeps diverting up to busyAtMost stores that had a write
	// within busyFor, each by a subject mapping of its own. Their leaders then end the diversion without
	// reordering writes.
	busyAtMost = 1024
	busyFor    = time.Second

	fenceToken = "fence."
)

// gates receives the writes of this node's own clients, to all stores. A write that a subject mapping diverts
// to this node arrives only here. Any other write goes to the leader's subscription, if there is one, and a
// copy arrives here.
type gates struct {
	router *Router
	in     chan *nats.Msg // carries both diverted writes and copies, so that they stay in order
	unsure lane           // holds a copy, and all later writes, while a new link to another server is being confirmed
	lane   lane
	all    atomic.Uint32 // the reasons to divert all stores; changes under mu

	mu     sync.Mutex
	copies *nats.Subscription
	hosts  *nats.Subscription // the subscription that answers askHost
	host   string             // the node that gets the writes while this one does not serve

	// read-locked while a store's gate opens, because its last diverted writes must not be held in lane.
	opening sync.RWMutex
	fences  sync.Map // by subject, the function that ends the wait for a fence
}

// listen receives what is diverted to this node, until the node closes.
func (g *gates) listen() error {
	rr, srv := g.router, g.router.cfg.Server
	g.in = make(chan *nats.Msg, server.PendingMessages)
	go func() { // ends when the node closes
		for {
			select {
			case m := <-g.in:
				g.receive(m)
			case <-rr.ctx.Done():
				return
			}
		}
	}()
	_, err := srv.Clients.ChanSubscribe(srv.Diverted(api.ClassWrite, ">"), g.in)
	return err
}

// serve makes this node take its clients' writes, ordered after those still pending at g.host, the node that
// took them during startup. Those writes may be for stores that this node leads, so acceptForwarded is called
// before serve waits for them.
func (g *gates) serve(acceptForwarded func() error) error {
	rr, srv := g.router, g.router.cfg.Server
	g.lane.hold()
	g.divertAll(becauseStarting)
	defer g.undivertAll(becauseStarting)
	defer g.lane.release(outlet{rr.cfg.Work, g.pass})
	g.divertByRole()
	if err := acceptForwarded(); err != nil {
		return err
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if g.host != "" {
		ctx, cancel := context.WithTimeout(rr.ctx, repliedWait)
		defer cancel()
		rr.cfg.Peers.Ask(ctx, g.host, askHost, nil)
		g.host = ""
	}
	var errs [2]error
	g.copies, errs[0] = srv.Clients.ChanQueueSubscribe(srv.Subjects.Of("*", api.ClassWrite, ">"),
		server.OwnGroup+srv.Name(), g.in)
	g.hosts, errs[1] = rr.cfg.Peers.AnswerAs(srv.Name(), askHost, func([]byte) (any, error) {
		ctx, cancel := context.WithTimeout(rr.ctx, repliedWait)
		defer cancel()
		return true, cmp.Or(g.fence(ctx), rr.Drain(ctx))
	})
	return errors.Join(errs[0], errs[1], srv.Clients.Flush(rr.ctx))
}

// stop is called when the node stops serving.
func (g *gates) stop() {
	g.mu.Lock()
	copies, hosts := g.copies, g.hosts
	g.all.Store(0)
	g.host = g.router.cfg.Server.Name()
	g.mu.Unlock()
	hosts.Unsubscribe()
	g.chooseHost()
	g.fence(g.router.ctx)
	copies.Unsubscribe()
}

// chooseHost has a node that does not serve send its clients' writes to one that does. Otherwise a write to
// a store without a subscription would have no responder.
func (g *gates) chooseHost() {
	g.mu.Lock()
	defer g.mu.Unlock()
	rr, srv := g.router, g.router.cfg.Server
	if rr.serving.Load() || g.host != "" && g.host != srv.Name() && rr.cfg.Peers.Knows(g.host, askHost) {
		return
	}
	for _, link := range srv.Links() {
		g.host = link.Node
		if rr.cfg.Peers.Knows(g.host, askHost) && srv.DivertWrites(g.host) == nil {
			return
		}
	}
	g.host = ""
	srv.Undivert(server.AllStores, api.ClassWrite)
}

// receive handles a diverted write, or a copy of a write. It ignores a copy if the store has a write
// subscription, which then has the original. It must not block: the later it checks the interest marker, the
// less the check proves.
func (g *gates) receive(m *nats.Msg) {
	rr := g.router
	t, soon := trusted, false
	if isCopy(m) {
		if rr.Reaches(rr.cfg.Server.StoreOf(m.Subject)) {
			return
		}
		t, soon = rr.links.look()
	}
	switch {
	case !soon && g.unsure.free():
		g.take(m, t)
	case g.unsure.put(m, outlet{rr.cfg.Work, g.takeLater}):
	case isCopy(m):
		rr.cfg.Handler.Doubt(m)
	default:
		rr.refuseFlood(m, false, rr.cfg.Server.StoreOf(server.Asked(m.Subject)))
	}
}

func isCopy(m *nats.Msg) bool { return len(server.Asked(m.Subject)) == len(m.Subject) }

func (g *gates) takeLater(batch []*nats.Msg) {
	t, soon := doubtful, true
	watch.Poll(g.router.ctx, time.Millisecond, func() bool {
		t, soon = g.router.links.look()
		return !soon
	})
	for _, m := range batch {
		g.take(m, t)
	}
}

// take makes this node carry out a write, unless the write is a copy whose original may have reached a
// leader. DESIGN.md explains why this is safe.
func (g *gates) take(m *nats.Msg, t trust) {
	rr := g.router
	asked := server.Asked(m.Subject)
	store := rr.cfg.Server.StoreOf(asked)
	if isCopy(m) {
		if rr.cfg.Server.MetOldPeer() { // the copy may come from an old server, which handles the write itself
			return
		}
		if store != api.ClusterStore && (t == doubtful || rr.Reaches(store)) {
			rr.cfg.Handler.Doubt(m)
			return
		}
		m.Subject = rr.cfg.Server.Diverted(api.ClassWrite, asked)
	}
	switch {
	case strings.HasPrefix(asked, fenceToken) && strings.Count(asked, ".") == 1:
		if passed, waits := g.fences.Load(m.Subject); waits {
			passed.(context.CancelFunc)()
		}
	case rr.cfg.Handler.Intercept(m):
	case g.lane.free():
		g.pass([]*nats.Msg{m})
	case !g.lane.put(m, outlet{rr.cfg.Work, g.pass}):
		rr.refuseFlood(m, false, store)
	}
}

// pass hands writes to their routes.
func (g *gates) pass(batch []*nats.Msg) {
	for _, m := range batch {
		r := g.router.Find(g.router.cfg.Server.StoreOf(server.Asked(m.Subject)))
		if r == nil {
			g.router.cfg.Handler.Write(m, false, nil)
			continue
		}
		r.mu.Lock()
		r.gate.wrote = time.Now()
		r.mu.Unlock()
		r.put(&r.diverted, m)
	}
}

// fence returns nil once every write that the server has delivered to this node so far has been queued in a
// lane, or ignored as a copy.
func (g *gates) fence(ctx context.Context) error {
	srv := g.router.cfg.Server
	ctx, cancel := context.WithTimeout(ctx, roundWait)
	defer cancel()
	wait, passed := context.WithCancel(ctx)
	defer passed()
	subject := srv.Diverted(api.ClassWrite, fenceToken+nuid.Next())
	g.fences.Store(subject, passed)
	defer g.fences.Delete(subject)
	if err := srv.Clients.Publish(subject, nil); err != nil {
		return err
	}
	<-wait.Done()
	return ctx.Err()
}

// divertByRole diverts all writes while this node is a reader, or another node requires it.
func (g *gates) divertByRole() {
	rr := g.router
	g.divertWhile(becauseReader, rr.cfg.IsReader != nil && rr.cfg.IsReader())
	rr.links.look() // notices new links, and forgets a stopping node whose link is gone
	g.divertWhile(becauseOldPeer, rr.cfg.Server.MetOldPeer())
	g.divertWhile(becauseNeighbour, rr.links.anyStopping())
}

func (g *gates) divertWhile(why reason, holds bool) {
	switch was := g.all.Load()&why != 0; {
	case holds && !was:
		g.divertAll(why)
	case was && !holds:
		g.undivertAll(why)
	}
}

func (g *gates) divertAll(why reason) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.router.serving.Load() {
		return
	}
	// Set before the subject mapping exists, so that diverted writes do not count as late (see late.go).
	if g.all.Or(why) == 0 {
		if err := g.router.cfg.Server.Divert(server.AllStores, api.ClassWrite); err != nil {
			g.router.cfg.Log.Warn("clients' writes do not go by way of this node", "error", err)
			g.all.Store(0)
		}
	}
}

// undivertAll clears a reason, and removes the mapping when no reason is left.
func (g *gates) undivertAll(why reason) {
	g.fence(g.router.ctx)
	g.lane.drain(g.router.ctx, false)
	g.mu.Lock()
	defer g.mu.Unlock()
	if all := g.all.Load(); all == 0 || all&^why != 0 {
		g.all.And(^why)
		return
	}
	busy := 0
	for _, r := range g.router.list() {
		if why != becauseStopping && busy < busyAtMost && r.divertIfBusy() {
			busy++
		}
	}
	g.router.cfg.Server.Undivert(server.AllStores, api.ClassWrite)
	g.all.Store(0)
	for _, r := range g.router.list() {
		r.mu.Lock()
		if r.gate.state != open {
			r.lookLocked()
		}
		r.mu.Unlock()
	}
}
