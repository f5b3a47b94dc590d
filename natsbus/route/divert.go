package route

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nuid"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/server"
)

// reason is why a node diverts the writes to all stores.
type reason = uint32

const (
	becauseCutOff  reason = 1 << iota // it reaches no majority
	becauseMissing                    // many stores have no write subscription in reach
	becauseParting                    // it parts with its clients
	becauseReader                     // it is a reader, and takes no part in hand-overs
)

const (
	// manyMissing is how many stores without a subscription get a mapping each. One mapping for all
	// stores serves beyond that, until half as many are left.
	manyMissing = 64
	// When that mapping goes, up to busyAtMost stores that had a write within busyFor get one of
	// their own. Their owners then open these gates without a change of order.
	busyAtMost = 1024
	busyFor    = time.Second

	fenceToken = "fence."
)

// gates receives the diverted writes of all stores.
type gates struct {
	router  *Router
	lane    lane
	missing atomic.Int64  // gates that were diverted for want of a subscription
	all     atomic.Uint32 // the reasons to divert all stores; changes under mu
	mu      sync.Mutex
	opening sync.RWMutex // is read-locked while a gate opens: its last writes must not be held in lane
	fences  sync.Map     // by subject: what ends the wait for it
}

func (g *gates) receive(m *nats.Msg) {
	rr := g.router
	if passed, isFence := g.fences.Load(m.Subject); isFence {
		passed.(context.CancelFunc)()
		return
	}
	switch {
	case strings.HasPrefix(m.Subject, rr.cfg.Server.Diverted(api.ClassWrite, fenceToken)) && m.Reply == "" && len(m.Data) == 0: // a late fence
	case rr.cfg.Handler.Intercept(m):
	case g.lane.free():
		g.pass([]*nats.Msg{m})
	case !g.lane.put(m, outlet{rr.cfg.Work, g.pass}):
		rr.refuseFlood(m, false, rr.cfg.Server.StoreOf(server.Asked(m.Subject)))
	}
}

// pass hands diverted writes to their routes.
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

// fence returns when every write that the server has diverted so far is in a lane.
func (g *gates) fence(ctx context.Context) {
	srv := g.router.cfg.Server
	ctx, passed := context.WithCancel(ctx)
	defer passed()
	subject := srv.Diverted(api.ClassWrite, fenceToken+nuid.Next())
	g.fences.Store(subject, passed)
	defer g.fences.Delete(subject)
	if srv.Clients.Publish(subject, nil) == nil {
		<-ctx.Done()
	}
}

// divert diverts the writes to a store that has no subscription in reach.
func (g *gates) divert(r *Route) {
	if g.missing.Add(1) > manyMissing {
		g.missing.Add(-1)
		g.divertAll(becauseMissing)
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.gate.state == open && r.setGateLocked(diverted) == nil {
		r.gate.missing = true
	} else {
		g.missing.Add(-1)
	}
}

// divertMissing diverts the writes to all stores that have no subscription in reach. It also ends
// the mapping for all stores that was made for them, when few are left.
func (g *gates) divertMissing() {
	if g.all.Load()&becauseReader != 0 {
		return
	}
	most := manyMissing
	if g.all.Load()&becauseMissing != 0 {
		most /= 2
	}
	var missing []string
	if !g.router.Reaches(api.ConfigStore) {
		missing = append(missing, api.ConfigStore)
	}
	for _, record := range g.router.records.Records() {
		if g.router.Reaches(record.Store) {
			continue
		}
		if missing = append(missing, record.Store); len(missing) > most { // a busy node cannot look at thousands
			g.divertAll(becauseMissing)
			return
		}
	}
	for _, name := range missing {
		if r := g.router.Find(name); r != nil {
			r.divertIf(func() bool { return !g.router.Reaches(name) })
		}
	}
	g.undivertAll(becauseMissing)
}

// divertAtReader diverts all writes for as long as this node is a reader.
func (g *gates) divertAtReader() {
	is := g.router.cfg.IsReader != nil && g.router.cfg.IsReader()
	switch was := g.all.Load()&becauseReader != 0; {
	case is && !was:
		g.divertAll(becauseReader)
	case was && !is:
		g.divertAll(becauseMissing) // until it is known which stores are in reach
		g.undivertAll(becauseReader)
	}
}

func (g *gates) divertAll(why reason) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.router.serving.Load() {
		return
	}
	if g.all.Load() == 0 {
		if err := g.router.cfg.Server.Divert(server.AllStores, api.ClassWrite); err != nil {
			g.router.cfg.Log.Warn("clients' writes do not go by way of this node", "error", err)
			return
		}
	}
	g.all.Or(why)
}

// undivertAll takes reasons back, and removes the mapping with the last one.
func (g *gates) undivertAll(why reason) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if all := g.all.Load(); all == 0 || all&^why != 0 {
		g.all.And(^why)
		return
	}
	busy := 0
	for _, r := range g.router.list() {
		inUse := func() bool {
			return !r.gate.wrote.IsZero() && (time.Since(r.gate.wrote) < busyFor || !r.queue.writes.Idle())
		}
		if why&becauseParting == 0 && busy < busyAtMost && r.divertIf(inUse) {
			busy++
		}
	}
	g.router.cfg.Server.Undivert(server.AllStores, api.ClassWrite)
	g.all.Store(0)
	for _, r := range g.router.list() {
		r.mu.Lock()
		if r.gate.state != open {
			r.wakeLocked()
		}
		r.mu.Unlock()
	}
}
