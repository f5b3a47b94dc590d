package route

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
)

// Replica is this node's copy of a store.
type Replica interface {
	Leadership() raftnode.Leadership
	// CutOff reports whether this node reaches no majority of the store's members.
	CutOff() bool
	IsClosing() bool
	Asleep() bool
	// EndFetches ends the fetches that are waiting for events.
	EndFetches()
	// AwaitPublished returns when a former leader has published its last live events.
	AwaitPublished(ctx context.Context)
}

// Members are the nodes of the cluster.
type Members interface {
	Nodes() (members, unlisted []api.NodeInfo)
	// Silent returns the server ids of the members whose periodic status messages have stopped.
	Silent() []string
}

// Records lists the stores that exist, except the store config.
type Records interface {
	Record(store string) (api.StoreRecord, bool)
}

// Handler decodes requests and replies to them. A request that another node has forwarded has its subject in
// peer.HeaderSubject.
type Handler interface {
	// Intercept is called first with each diverted request. It reports whether it has handled the request.
	Intercept(m *nats.Msg) bool
	// Write decodes a request, and replies or calls to.Enter. It must not wait. to is nil when the
	// node has no route for the request.
	Write(m *nats.Msg, forwarded bool, to *Route)
	// Refuse replies with the error.
	Refuse(m *nats.Msg, forwarded bool, why *api.Error)
	// Doubt replies that the outcome is unknown, because a leader may have received the request too.
	Doubt(m *nats.Msg)
	// Wake returns when this node's replica of the store is awake, and reports whether it slept. It
	// fails if there is none.
	Wake(ctx context.Context, store string) (slept bool, err error)
	// EndHeldFetches replies to the fetches that wait at this node while their stores sleep.
	EndHeldFetches(ctx context.Context) error
	// Announce publishes that this node has gained or lost a leadership.
	Announce(kind, store string, leadership raftnode.Leadership)
}

// Config is what a Router needs.
type Config struct {
	Self    string // this node's server id
	Server  *server.Server
	Peers   *peer.Peers
	Handler Handler
	Slots   *budget.Shares // a write that has to wait acquires a slot here
	Work    *watch.Tasks   // tasks that must finish before the node stops
	Log     *slog.Logger

	// CutOff and Replaced report the results of Raft's probes. CutOff reports whether this node cannot
	// reach a majority of the cluster. Replaced returns the nodes that a majority considers down, by server
	// id, and since when.
	CutOff   func() bool
	Replaced func() map[string]time.Time

	IsReader func() bool // reports whether this node never votes; nil for a voter
}

// Store names a store. A name that was dropped and created again has a higher incarnation.
type Store struct {
	Name        string `json:"store"`
	Incarnation uint64 `json:"incarnation"`
}

// Router has the routes of a node.
type Router struct {
	cfg     Config
	ctx     context.Context // done when the node closes
	members Members         // set by Serve, like records
	records Records
	gates   gates
	links   links
	diverts chan struct{} // semaphore of size divertsAtOnce
	moves   chan struct{} // semaphore that limits concurrent hand-overs to this node
	cutOff  atomic.Bool   // this node reaches no majority
	serving atomic.Bool   // between Serve and Stop

	mu     sync.Mutex // guards routes, and is held while serving ends
	routes map[string]*Route
}

// New returns a Router that works until ctx is done. It has no routes before Serve.
func New(ctx context.Context, cfg Config) *Router {
	rr := &Router{
		cfg: cfg, ctx: ctx, moves: make(chan struct{}, movesAtOnce), diverts: make(chan struct{}, divertsAtOnce),
		routes: make(map[string]*Route),
	}
	rr.gates.router = rr
	rr.links = links{router: rr, known: make(map[server.Link]*link)}
	return rr
}

// Listen begins to answer other nodes. Until this node serves, it sends its clients' writes to a node that
// does.
func (rr *Router) Listen() error {
	cfg := &rr.cfg
	cfg.Server.Clients.SetDisconnectErrHandler(rr.onCut)
	if err := rr.gates.listen(); err != nil {
		return err
	}
	_, err := cfg.Peers.AnswerAs(cfg.Server.Name(), askLinked, rr.links.onLinked)
	go rr.watchReach() // ends when the node closes
	return err
}

// Serve begins to route writes. leadOpen calls Lead for the replicas that are open already. They
// may have been elected, so they need their routes before other nodes can forward writes here.
func (rr *Router) Serve(members Members, records Records, leadOpen func()) error {
	rr.members, rr.records = members, records
	rr.serving.Store(true)
	peers := rr.cfg.Server.Peers
	return errors.Join(rr.answerLeaders(), peers.Flush(rr.ctx), rr.gates.serve(func() error {
		leadOpen()
		return errors.Join(rr.cfg.Peers.Handle(AskWrite, rr.onForwarded), peers.Flush(rr.ctx))
	}))
}

// Lead must be called when a replica has opened, and on each change of its leadership. The function that
// returns the leadership is called under the route's lock, so updates do not interleave.
func (rr *Router) Lead(store Store, replica Replica, leadership func() raftnode.Leadership) {
	r := rr.Get(store.Name)
	if r == nil || r.Replica() != replica {
		if replica.IsClosing() {
			return
		}
		r = rr.ensure(store, true)
	}
	if r != nil {
		r.lead(replica, leadership)
	}
}

// Closing must be called before a replica is closed. Its route stays, since the store may live on at other nodes.
func (rr *Router) Closing(store string, replica Replica, dropped bool) {
	if r := rr.Get(store); r != nil && r.has(replica) {
		if dropped {
			r.drop()
		}
		leadership := raftnode.Leadership{Reason: "shutdown"}
		if replica.Asleep() {
			leadership.Reason = raftnode.ReasonAsleep
		}
		r.lead(nil, func() raftnode.Leadership { return leadership })
		r.queue.forget(replica)
	}
}

// Get returns the store's route, or nil.
func (rr *Router) Get(store string) *Route {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return rr.routes[store]
}

// Find is like Get, but creates the route if the store has a record.
func (rr *Router) Find(store string) *Route {
	r := rr.Get(store)
	if r != nil && r.Replica() != nil || !rr.serving.Load() {
		return r
	}
	if record, known := rr.records.Record(store); known {
		return cmp.Or(rr.ensure(Store{store, record.Incarnation}, false), r)
	}
	if r != nil && store != api.ConfigStore { // the store was dropped while asleep, so no replica reported the drop
		r.drop()
	}
	return r
}

// Supersede ends the route of an earlier store of the name, although the records still have that store. Its
// subscription is not taken over, since this node cannot find the later store's leader.
func (rr *Router) Supersede(by Store) {
	if old := rr.Get(by.Name); old != nil && old.store.Incarnation < by.Incarnation {
		old.drop()
		rr.remove(old)
	}
	rr.ensure(by, false)
}

// Reinstate undoes Supersede, unless the later store has a replica here. The caller must call Lead for an open replica.
func (rr *Router) Reinstate(store string) {
	if r := rr.Get(store); r != nil && r.Replica() == nil {
		rr.remove(r)
	}
}

// ensure returns the store's route, creating it if needed. opens means that an open replica proves that the
// store exists. ensure returns nil if a later store has the name, or the node does not serve.
func (rr *Router) ensure(store Store, opens bool) *Route {
	rr.mu.Lock()
	old := rr.routes[store.Name]
	r := old
	switch {
	case !rr.serving.Load() || old != nil && old.store.Incarnation > store.Incarnation:
		rr.mu.Unlock()
		return nil
	case old == nil || old.store != store || opens && old.Dropped():
		r = newRoute(rr, store)
		rr.routes[store.Name] = r
	}
	r.used = time.Now()
	rr.mu.Unlock()
	if old != nil && old != r {
		old.drop()
		if old.sub.exists() {
			// Take over the dropped store's subscription, as a former leader, so that the name always has an
			// interest marker.
			r.sub.subscribe()
			defer r.look()
		}
		rr.remove(old)
	}
	return r
}

// remove ends the route of a store that is gone. The interest marker is removed first, which is safe
// because a request and its copy get the same reply from any node.
func (rr *Router) remove(r *Route) {
	r.closed.Store(true)
	r.sub.unmark()
	r.close()
	rr.mu.Lock()
	defer rr.mu.Unlock()
	if rr.routes[r.store.Name] == r {
		delete(rr.routes, r.store.Name)
	}
}

// sweep forgets the idle routes of stores without a replica here, unless they were used after unusedSince.
func (rr *Router) sweep(unusedSince time.Time) {
	for _, r := range rr.list() {
		if r.idle() {
			rr.mu.Lock()
			if r.used.Before(unusedSince) && rr.routes[r.store.Name] == r {
				r.closed.Store(true)
				delete(rr.routes, r.store.Name)
			}
			rr.mu.Unlock()
		}
	}
}

func (rr *Router) list() []*Route {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return slices.Collect(maps.Values(rr.routes))
}
