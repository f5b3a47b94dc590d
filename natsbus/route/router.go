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
	"github.com/quorate/quorate/internal/watch"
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
	// EndFetches ends the slow writes without weight: they wait for events.
	EndFetches()
	// AwaitPublished returns when a former leader has published its last live events.
	AwaitPublished(ctx context.Context)
}

// Members are the nodes of the cluster.
type Members interface {
	Nodes() (members, unlisted []api.NodeInfo)
	// Silent returns the server ids of the members whose hellos have stopped.
	Silent() []string
}

// Records are the stores that exist, without the store config.
type Records interface {
	Record(store string) (api.StoreRecord, bool)
	Records() []api.StoreRecord
}

// Handler knows what requests mean. A request that another node has forwarded has its subject in
// peer.HeaderSubject.
type Handler interface {
	// Intercept is shown each diverted request first. It reports whether it has dealt with it.
	Intercept(m *nats.Msg) bool
	// Write decodes a request, and replies or calls to.Enter. It must not wait. to is nil when the
	// node has no route for the request.
	Write(m *nats.Msg, forwarded bool, to *Route)
	// Refuse replies with the error.
	Refuse(m *nats.Msg, forwarded bool, why *api.Error)
	// Announce publishes that this node has gained or lost a leadership.
	Announce(kind, store string, view raftnode.Leadership)
}

// Config is what a Router needs.
type Config struct {
	Self    string // this node's server id
	Server  *server.Server
	Peers   *peer.Peers
	Handler Handler
	Slots   *Shares      // a write that has to wait acquires one
	Work    *watch.Tasks // the node does not stop before they are done
	Log     *slog.Logger

	// What Raft's probes say: whether this node reaches no majority of the cluster, and which nodes
	// a majority misses, by server id, and since when.
	CutOff   func() bool
	Replaced func() map[string]time.Time

	IsReader func() bool // this node never votes; nil: it does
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
	moves   chan struct{} // slots of hand-overs to this node
	cutOff  atomic.Bool   // this node reaches no majority
	serving atomic.Bool   // between Serve and Stop

	mu     sync.Mutex // guards routes, and is held while serving ends
	routes map[string]*Route
}

// New returns a Router that works until ctx is done. It has no routes before Serve.
func New(ctx context.Context, cfg Config) *Router {
	rr := &Router{cfg: cfg, ctx: ctx, moves: make(chan struct{}, movesAtOnce), routes: make(map[string]*Route)}
	rr.gates.router = rr
	return rr
}

// Serve begins to route writes. Call Lead for the open replicas afterwards.
func (rr *Router) Serve(members Members, records Records) error {
	rr.members, rr.records = members, records
	rr.serving.Store(true)
	srv := rr.cfg.Server
	srv.Clients.SetDisconnectErrHandler(rr.onCut)
	_, err := srv.Clients.Listen(srv.Diverted(api.ClassWrite, ">"), "", rr.gates.receive)
	err = errors.Join(err, srv.Clients.Flush(rr.ctx), rr.cfg.Peers.Handle(AskWrite, rr.onForwarded), rr.answerLeaders(), srv.Peers.Flush(rr.ctx))
	if err == nil {
		rr.gates.divertAtReader()
		rr.gates.divertMissing()
		go rr.watchReach() // ends with Stop, or when the node closes
	}
	return err
}

// Lead is told of a replica that has opened, and of each change of its leadership. view is called
// while no other view is being told.
func (rr *Router) Lead(store Store, replica Replica, view func() raftnode.Leadership) {
	r := rr.Get(store.Name)
	if r == nil || r.Replica() != replica {
		if replica.IsClosing() {
			return
		}
		r = rr.ensure(store, true)
	}
	if r != nil {
		r.lead(replica, view)
	}
}

// Closing is told that a replica is about to be closed. Its route stays, since the store may live
// on at other nodes.
func (rr *Router) Closing(store string, replica Replica, dropped bool) {
	if r := rr.Get(store); r != nil && r.has(replica) {
		if dropped {
			r.drop()
		}
		r.lead(nil, func() raftnode.Leadership { return raftnode.Leadership{Reason: "shutdown"} })
	}
}

// Get returns the store's route, or nil.
func (rr *Router) Get(store string) *Route {
	rr.mu.Lock()
	defer rr.mu.Unlock()
	return rr.routes[store]
}

// Find is Get, and makes the route of a store that has a record.
func (rr *Router) Find(store string) *Route {
	r := rr.Get(store)
	if r != nil && r.Replica() != nil || !rr.serving.Load() {
		return r
	}
	if record, known := rr.records.Record(store); known {
		return cmp.Or(rr.ensure(Store{store, record.Incarnation}, false), r)
	}
	return r
}

// ensure returns the store's route, and makes it if there is none. The route of an earlier store of
// the name is closed first, so the node never receives writes for both. opens says that a replica
// proves the store to exist. It returns nil if a later store has the name, or the node does not
// serve.
func (rr *Router) ensure(store Store, opens bool) *Route {
	for {
		rr.mu.Lock()
		r := rr.routes[store.Name]
		if r == nil && rr.serving.Load() {
			r = newRoute(rr, store)
			rr.routes[store.Name] = r
		}
		if r != nil {
			r.used = time.Now()
		}
		rr.mu.Unlock()
		switch {
		case r == nil || r.store.Incarnation > store.Incarnation:
			return nil
		case r.store == store && !(opens && r.Dropped()):
			return r
		}
		rr.remove(r)
	}
}

func (rr *Router) remove(r *Route) {
	r.close()
	rr.mu.Lock()
	defer rr.mu.Unlock()
	if rr.routes[r.store.Name] == r {
		delete(rr.routes, r.store.Name)
	}
}

// sweep forgets the idle routes of stores without a replica here, unless they were used after the
// time.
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
