package node

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/schema"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/internal/server/dashboard"
	"github.com/quorate/quorate/internal/server/httpapi"
	"github.com/quorate/quorate/internal/server/overview"
	"github.com/quorate/quorate/natsbus"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/replica"
)

// Node is a running node.
type Node struct {
	cfg       Config
	identity  *raftnode.Identity
	directory *cluster.Directory
	raft      *raftnode.Node
	bus       *natsbus.Bus
	stores    *stores.Manager
	config    atomic.Pointer[configsvc.Service]
	schemas   schema.Registry
	overview  *overview.Service
	http      *http.Server
	dashboard *dashboard.Dashboard
	httpAddr  string
	api       *httpapi.Server                // nil if the HTTP API is off
	opening   atomic.Pointer[stores.Manager] // same as stores, for callers that run before the node serves
	apart     atomic.Bool                    // the node's stores are open, but it may not serve yet
	serving   atomic.Bool
	stopping  atomic.Bool
	complete  atomic.Bool        // the node has had all its replicas at some time since it started
	epoch     atomic.Uint64      // the roster epoch for which the members of stores were last checked
	undrain   context.CancelFunc // ends drain; nil before the node serves

	memberLines memberLines

	usersTurn  sync.Mutex    // guards the fields guard and upToDate once the configuration is open
	guard      guard         // the content of guardFile
	upToDate   bool          // the newest users are known
	formed     bool          // the disk belonged to a cluster when the node was started
	forget     func()        // stops what awaitUsers started; nil before that
	required   atomic.Bool   // clients need a user
	usersAt    atomic.Uint64 // see configsvc.Users.Position
	staleUsers atomic.Bool   // the node has started with users, and has not learnt the newest yet
	agreed     atomic.Bool   // the stored configuration also requires clients to log in
	forming    bool          // the cluster that this node waits to form requires users
}

// Start starts a node and returns once it serves requests. It gives up if ctx is done before the cluster is
// formed. On an error everything that was started is stopped.
func Start(ctx context.Context, cfg Config) (_ *Node, err error) {
	if errSystem != nil {
		return nil, errSystem
	}
	if err := cfg.validate(); err != nil {
		return nil, ConfigError{err}
	}
	if !cfg.Embedded {
		tuneGC()
	}
	n := &Node{cfg: cfg, overview: overview.New()}
	defer func() {
		if err != nil {
			n.close()
		}
	}()
	if n.identity, err = raftnode.OpenIdentity(cfg.Data, cfg.Name, time.Now()); err != nil {
		return nil, err
	}
	if err = n.listen(); err != nil {
		return nil, err
	}
	if err = n.directory.WaitFormed(ctx); err != nil {
		return nil, err
	}
	if err = n.openStores(ctx); err != nil {
		return nil, err
	}
	n.apart.Store(true)
	if err = n.directory.WaitJoined(ctx); err != nil {
		return nil, err
	}
	n.apart.Store(false)
	if err = n.startOverview(); err != nil {
		return nil, err
	}
	outbox, err := configsvc.OpenOutbox(filepath.Join(cfg.Data, "submissions"), time.Now, cfg.Logger)
	if err != nil {
		return nil, fmt.Errorf("submissions: %w", err)
	}
	err = n.bus.Serve(natsbus.Backend{
		Stores: n.stores, Config: n.config.Load(), Directory: n.directory,
		Overview: n.overview, Outbox: outbox, URL: n.httpURL(),
	})
	if err != nil {
		return nil, err
	}
	n.serving.Store(true)
	draining, stop := context.WithCancel(context.Background())
	n.undrain = stop
	go n.drain(draining)  // ends when the node stops
	go n.resync(draining) // ends when the node stops, at the latest
	if n.required.Load() && !n.config.Load().Users().Decided {
		go n.bus.RequireUsers(draining) // ends when the setting is saved, or the node stops
	}
	cfg.Logger.Info("the node serves", "node", cfg.Name, "nats", n.bus.ClientURL(), "cluster", n.directory.ClusterID(),
		"stores", n.config.Load().Count())
	n.warnOpen()
	return n, nil
}

// listen opens everything that communicates with other nodes, and begins to look for them.
func (n *Node) listen() (err error) {
	cfg := &n.cfg
	n.directory, err = cluster.Load(cluster.Config{
		Dir: cfg.Data, Name: cfg.Name, Zone: cfg.Zone, ServerID: n.identity.ServerID(), Prefix: cfg.Prefix,
		Admins: cluster.AdminsMark(cfg.Admins), Expect: cfg.Expect, Logger: cfg.Logger, OnMember: n.memberSeen,
		Reach: func(serverID string) raftnode.Reach { return n.raft.Reach(serverID) }, Holds: n.holds,
		Patrol: n.patrol, Disk: n.shortDisk, Now: cfg.Now,
		OnHeard: func(serverID string) { n.raft.Heard(serverID) }, Guarded: n.reportsGuarded,
		OnGuarded: func() { n.bus.Server.Guard() }, Users: n.usersAt.Load, OnFatal: cfg.OnFatal,
		Schemas: n.schemas.Position,
		Config:  n.configApplied,
		// The refused node may have connected before its version was known.
		OnRefused: func(id string) { n.raft.Disconnect(id) },
		Lags:      func() map[string]time.Duration { return n.raft.ReaderLags() },
		Log:       func() (segment, batch uint64) { s := n.raft.LogStats(); return s.Segment, s.Next },
	})
	if err != nil {
		return err
	}
	n.formed = n.directory.IsFormed()
	if !n.formed && cfg.Expect == 0 && cfg.joinsItself(context.Background(), lookupHost, ownAddrs()) {
		cfg.Expect = 1
		time.AfterFunc(othersDial, func() { n.directory.SetExpect(cfg.Expect) })
	}
	if err := n.loadGuard(); err != nil {
		return err
	}
	n.raft, err = raftnode.Open(raftnode.Config{
		Identity: n.identity, Listen: cfg.RaftListen, ClusterID: n.directory.HandshakeID, Resolve: n.directory.Resolve,
		Refusal: n.directory.Refusal, Link: cfg.RaftNodes, HasData: n.directory.IsFormed(), Timing: cfg.Timing,
		OnReach: n.directory.Look, OnFatal: cfg.OnFatal, Logger: cfg.Logger,
		Zone: func(serverID string) string { zone, _ := n.directory.Zone(serverID); return zone },
		Gone: n.directory.IsGone, Lost: n.directory.IsLost, Refresh: n.refresh, Segment: replica.SegmentSize(cfg.Data),
	})
	if err != nil {
		return err
	}
	advertise, err := advertised(cfg.RaftAdvertise, n.raft.Addr())
	if err != nil {
		return fmt.Errorf("--raft-advertise: %w", err)
	}
	n.directory.SetRaft(advertise)
	routeAdvertise := cfg.ClusterAdvertise
	if cfg.Nodes.Secures() { // a certificate names a host, and not the address that a connection comes from
		if routeAdvertise, err = advertised(cfg.ClusterAdvertise, cfg.ClusterListen); err != nil {
			return fmt.Errorf("--cluster-advertise: %w", err)
		}
	}
	origins, _ := cfg.Origins.Exact()
	n.bus, err = natsbus.Start(natsbus.Config{
		Server: server.Config{
			Name: cfg.Name, ClusterName: cfg.ClusterName, Listen: cfg.Listen, ClusterListen: cfg.ClusterListen,
			ClientAdvertise: cfg.ClientAdvertise, ClusterAdvertise: routeAdvertise, Routes: cfg.Join,
			Prefix: cfg.Prefix, Admins: cfg.Admins, Guarded: n.isGuarded(), Exposed: cfg.exposed(), Leaf: cfg.Leaf,
			OnOldPeer: func(err error) {
				cfg.Logger.Error("an older node is connected; stop or upgrade it", "error", err)
			},
			Inboxes: cfg.Inboxes,
			Secure: server.Secure{
				Nodes:              cfg.Nodes,
				Clients:            cfg.ClientTLS,
				PlainClients:       cfg.PlainClients,
				Websocket:          cfg.Websocket,
				LeafListen:         cfg.LeafListen,
				Origins:            origins,
				WebsocketAdvertise: cfg.WebsocketAdvertise,
				LeafAdvertise:      cfg.LeafAdvertise,
			},
		},
		ServerID: n.identity.ServerID(), Logger: cfg.Logger,
		CutOff: func() bool { return n.raft.CutOff(n.directory.Voters()) },
		Replaced: func() map[string]time.Time {
			return n.raft.Replaced(n.directory.Voters(), n.directory.Readers()...)
		},
		IsReader: func() bool { return slices.Contains(n.directory.Readers(), n.identity.ServerID()) },
	})
	if err != nil {
		return err
	}
	if err := n.answer(overview.AskHoldings); err != nil { // at once, so that others learn that this node is starting
		return err
	}
	if err := n.serveAPI(); err != nil { // before serveHTTP, since the dashboard shows the API's metrics
		return err
	}
	if err := n.serveHTTP(); err != nil {
		return err
	}
	return n.directory.Start(n.bus.Peers)
}

func (n *Node) openStores(ctx context.Context) error {
	cfg := &n.cfg
	clock := &agreedClock{now: cfg.Now, others: n.directory.Clocks}
	n.schemas.Lags = n.bus.LacksSchemas
	n.stores = stores.NewManager(stores.Config{
		Node: n.raft, Dir: cfg.Data,
		OnLeadership: func(s *stores.Store, l raftnode.Leadership) { n.bus.OnLeadership(s, l); n.leads(s, l) },
		OnCommitted:  n.bus.Publisher.Committed, Listens: n.bus.Publisher.Listens, AwaitTurn: n.bus.Publisher.AwaitTurn,
		FreeDescriptors: n.freeDescriptors,
		Push:            n.bus.Publisher, OnClosing: n.bus.OnClosing, CheckUpgraded: n.directory.CheckUpgraded,
		Peers: n.directory.Members, OnArrived: func(s *stores.Store) { n.bus.OnArrived(s); n.leads(s, s.Leadership()) },
		OnFatal: cfg.OnFatal, Logger: cfg.Logger, Recoveries: n.directory.RecoveriesInIDs, Schemas: &n.schemas,
		SleepAfter: cfg.SleepAfter, VerifyEvery: cfg.VerifyEvery, KeepMoved: cfg.KeepMoved, Whole: n.overview.Whole,
		Verify: n.bus.Verify, Withdraw: n.bus.Withdraw, Will: n.will,
		Reserve: cfg.DiskReserve, Space: cfg.Space, Disk: n.diskOf, OutOfRoom: n.directory.OutOfRoom, Now: cfg.Now,
		Clock: n.directory.SlowestClock, Stamp: clock.Now,
	})
	n.opening.Store(n.stores)
	if err := n.exchangeDisks(); err != nil {
		return err
	}
	err := n.openConfig(ctx)
	if _, open := n.stores.Get(api.ConfigStore); open && stores.IsDamage(err) && n.awaitConfigRepair(ctx) {
		err = n.openConfig(ctx)
	}
	return err
}

// configRepairWait is how long a starting node waits for the other nodes to repair its replica of the config store.
const configRepairWait = 30 * time.Second

// awaitConfigRepair has the replica of the config store examined, and reports whether it has become sound in time.
func (n *Node) awaitConfigRepair(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, configRepairWait)
	defer cancel()
	return watch.Poll(ctx, time.Second, func() bool {
		config, open := n.stores.Get(api.ConfigStore)
		if !open {
			return false
		}
		_, err := config.Check(ctx, func() {})
		return err == nil
	}) == nil
}

func (n *Node) openConfig(ctx context.Context) error {
	cfg, founders := &n.cfg, n.directory.Founders()
	config, err := n.stores.OpenOrCopy(ctx,
		replica.Spec{Name: api.ConfigStore, ID: 0, Incarnation: 1, Members: founders, Wanted: n.directory.Members()})
	if err != nil {
		return fmt.Errorf("the config store cannot be opened, and without it no other: %w", err)
	}
	service, err := configsvc.Start(configsvc.Config{
		OnUsers: n.usersChanged, HasAdmin: len(cfg.Admins) > 0,
		RequireUsers: n.guard.Formed && slices.Contains(founders, n.identity.ServerID()), Disk: n.directory.DiskUse,
		NearlyFull: overview.Thresholds[api.AlertDisk],
		Store:      config, Manager: n.stores, Founders: founders, FormedAt: n.directory.FormedAt(),
		OnRoster: n.rosterChanged, Holds: n.directory.Holds, Zone: n.directory.Zone, Lost: n.directory.IsLost,
		OnFatal: cfg.OnFatal, Logger: cfg.Logger, Schemas: &n.schemas,
	})
	n.config.Store(service)
	if err == nil {
		n.forget = n.awaitUsers()
	}
	return err
}

// serveHTTP opens the dashboard before the node is ready, so that it can show what the node waits for.
func (n *Node) serveHTTP() error {
	if n.cfg.HTTP == "" {
		return nil
	}
	l, err := net.Listen("tcp", n.cfg.HTTP)
	if err != nil {
		return fmt.Errorf("--http: %w", err)
	}
	n.httpAddr = l.Addr().String()
	if n.cfg.ClientTLS != nil && beyondLoopback(n.cfg.HTTP) {
		l = nodetls.Listen(l, n.cfg.ClientTLS, n.cfg.PlainClients)
	}
	n.dashboard = dashboard.New(n, n.cfg.Pprof)
	n.http = n.newHTTP()
	go n.http.Serve(l) // ends when http is shut down
	return nil
}

// Name returns the node's name.
func (n *Node) Name() string { return n.cfg.Name }

// ClientURL returns where NATS clients connect.
func (n *Node) ClientURL() string { return n.bus.ClientURL() }

// HTTPAddr returns the dashboard's address, or "" if there is none.
func (n *Node) HTTPAddr() string { return n.httpAddr }

// Stores returns the node's stores.
func (n *Node) Stores() *stores.Manager { return n.stores }

// Directory returns what the node knows about the cluster's nodes.
func (n *Node) Directory() *cluster.Directory { return n.directory }

// LogStats returns the shared log's counters as names and values.
func (n *Node) LogStats() map[string]float64 {
	s := n.raft.LogStats()
	return map[string]float64{
		"syncs":    float64(s.Syncs),
		"requests": float64(s.Requests),
		"entries":  float64(s.Entries),
		"bytes":    float64(s.Bytes),
	}
}

// TransportStats returns the counters of the transport between nodes as names and values.
func (n *Node) TransportStats() map[string]float64 {
	s := n.raft.TransportStats()
	return map[string]float64{
		"frames_out": float64(s.Frames), "writes": float64(s.Writes), "bytes_out": float64(s.BytesOut),
		"frames_in": float64(s.FramesIn), "bytes_in": float64(s.BytesIn),
		"dropped": float64(s.Dropped), "broken": float64(s.Broken),
		"strangers": float64(s.Strangers),
	}
}

// OpenStores returns the stores that are awake, or nil before the node serves.
func (n *Node) OpenStores() []*stores.Store {
	if !n.serving.Load() {
		return nil
	}
	return n.stores.List()
}

// handOverTime is how long Stop hands leaderships over before it checks whether any has moved. That leaves
// time for the other steps if no member can take over.
const handOverTime = 6 * time.Second

// apiTime is how long Stop waits for the requests of the HTTP API, also for those that are still arriving.
const apiTime = 12 * time.Second

// standBy is how long the replicas stay open after leaderships were handed over. A follower that missed an
// entry during the hand-over receives it a second later. Until then the new leader needs this node for a
// majority.
const standBy = 1500 * time.Millisecond

// Stop hands leaderships over, finishes requests and stops everything in reverse order of start.
// When ctx is done it stops waiting for others.
func (n *Node) Stop(ctx context.Context) error {
	n.stopping.Store(true)
	if n.api != nil {
		n.api.Drain()
	}
	if n.raft != nil {
		n.raft.Retire()
	}
	handedOver := 0
	for moved := 1; moved > 0 && n.stores.Led() > 0; { // a leadership that has moved can come back
		step, cancel := context.WithTimeout(ctx, handOverTime)
		moved = n.stores.HandOver(step, nil)
		cancel()
		handedOver += moved
	}
	needed := time.NewTimer(standBy)
	defer needed.Stop()
	serving, served := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() { n.stores.LeadNothing(serving) }) // ends with serving
	// Shut the HTTP API down first: its clients cannot be sent to another node in the middle of a request.
	if n.api != nil {
		answering, cancel := context.WithTimeout(ctx, apiTime)
		n.api.Shutdown(answering)
		cancel()
	}
	err := n.bus.StopServing(ctx)
	if handedOver > 0 {
		select {
		case <-needed.C:
		case <-ctx.Done():
		}
	}
	served()
	wg.Wait()
	return errors.Join(err, n.close())
}

// Kill stops everything without handing over or waiting for requests, as close to a crash as is possible
// within a process. Tests of whole clusters in one process use it.
func (n *Node) Kill() error {
	n.stopping.Store(true)
	return n.close()
}

func (n *Node) close() error {
	n.stopping.Store(true)
	if n.undrain != nil {
		n.undrain()
	}
	if n.forget != nil {
		n.forget()
	}
	if n.api != nil {
		n.api.Close()
	}
	var errs []error
	n.overview.Close()
	if config := n.config.Load(); config != nil {
		config.Close()
	}
	if n.stores != nil {
		errs = append(errs, n.stores.Close(), n.stores.CloseConfig())
	}
	if n.directory != nil {
		n.directory.Close()
	}
	if n.http != nil {
		errs = append(errs, n.http.Close())
		n.dashboard.Close()
	}
	if n.bus != nil {
		n.bus.Close()
	}
	if n.raft != nil {
		errs = append(errs, n.raft.Close())
	}
	if n.identity != nil {
		errs = append(errs, n.identity.Close())
	}
	return errors.Join(errs...)
}
