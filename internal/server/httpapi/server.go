package httpapi

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/hosts"
	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/base/watch"
)

// Limits of the listener. docs/reference/limits.md lists them.
const (
	maxHeaderBytes = 16 << 10
	maxHeaders     = 200 // 16 KiB of short ones would take 500 KB
	maxParameters  = 600 // they are parsed before the request is admitted

	headerTime  = 10 * time.Second
	requestTime = 30 * time.Second // for a whole request to arrive
	replyTime   = 30 * time.Second // for a client to receive a reply, or a page of a stream
	discardTime = 2 * time.Second  // for the rest of a body that is refused
	idleTime    = 16 * time.Minute // longer than load balancers keep a connection, so that they close it first

	// lastCall is how long a stopping server keeps idle connections open. In that time a busy client gets a
	// reply that closes its connection, so it never sends a request on a connection that is being closed.
	lastCall = 250 * time.Millisecond
)

// Node is what the API needs of its node.
type Node interface {
	// Users returns who may use the cluster, or nil while the node does not serve.
	Users() *configsvc.Users
	// HasStaleUsers reports whether Users is from the node's disk. That serves only clients without credentials.
	HasStaleUsers() bool
	// CatchUp brings Users up to date with the cluster, and reports whether it could.
	CatchUp(ctx context.Context) bool
	AuthRequired() bool
	ClusterID() string
	// Connect returns a NATS connection of the user; "" is a client without credentials. With a store, the
	// connection serves only that one.
	Connect(user, store string) (*nats.Conn, error)
	// Heads answers cluster.read.heads for all stores. Head returns the last position of one store, as far as
	// the node knows it.
	Heads(ctx context.Context, q api.HeadsRequest) (*api.HeadsResponse, *api.Error)
	Head(store string) api.Head
	// Incarnation asks the configuration for that of the newest store of the name; 0 if there was none.
	Incarnation(ctx context.Context, store string) (uint64, *api.Error)
	// SpareDescriptors returns how many file descriptors the node's stores and its other work leave free.
	SpareDescriptors() int
	// Has reports whether the store exists, as far as the node knows.
	Has(store string) bool
	// HasOldPeers reports whether another node may run the previous release.
	HasOldPeers() bool
	// CheckUpgraded refuses a feature until the cluster's upgrade is finished.
	CheckUpgraded(feature string) *api.Error
	// Abandon has the request with this server.HeaderWaiter answered at once, if it has arrived.
	Abandon(waiter string)
	// NoteForbidden counts and logs a request that the API has refused without asking a node.
	NoteForbidden(user string, s api.Subject)
}

// Config is what a Server needs.
type Config struct {
	Node        Node
	Name        string // the node's name
	Prefix      string
	Hosts       hosts.Open    // host names, besides loopback, at which it answers without a user
	Origins     hosts.Origins // other sites whose pages may use the API
	TLS         *tls.Config   // nil for plain HTTP
	OptionalTLS bool
	Descriptors uint64 // the process's limit of open files; streams take at most 5/8, other connections 1/8
	Memory      uint64 // the bytes that the process may use
	Logger      *slog.Logger
}

// Server serves the API on one listener.
type Server struct {
	cfg      Config
	subjects api.Subjects
	links    *links
	news     *news
	pauses   *pauses
	listener net.Listener
	http     *http.Server

	budgets
	connections *connections

	serving context.Context // done when the server begins to stop
	drain   func()          // begins the shutdown; safe to call more than once
	drained atomic.Int64    // when drain was first called, in Unix nanoseconds
	work    watch.Tasks     // the background goroutines that serve event streams, and await replies

	endPulse  func()
	settling  watch.Tasks // the verdicts on fetched events that are under way
	following atomic.Int64
	logged    sync.Map // see isFirst
}

// Serve answers on the listener until Close.
func Serve(l net.Listener, cfg Config) *Server {
	limitUnsent(l)
	if cfg.TLS != nil {
		l = nodetls.Listen(l, cfg.TLS, cfg.OptionalTLS)
	}
	s := &Server{
		cfg: cfg, subjects: api.Subjects{Prefix: cfg.Prefix}, links: newLinks(cfg.Node.Connect), listener: l,
		budgets: newBudgets(cfg.Memory), connections: newConnections(), pauses: newPauses(cfg.Node.CatchUp),
	}
	s.fit()
	s.http = &http.Server{
		Handler: s, DisableGeneralOptionsHandler: true, ReadHeaderTimeout: headerTime,
		ReadTimeout: requestTime, IdleTimeout: idleTime, ConnState: s.connections.track,
		MaxHeaderBytes: maxHeaderBytes, MaxHeaderValueCount: maxHeaders,
		ErrorLog: slog.NewLogLogger(cfg.Logger.Handler(), slog.LevelWarn),
		ConnContext: func(ctx context.Context, c net.Conn) context.Context {
			return nodetls.WithConn(context.WithValue(ctx, countedKey{}, c), c.(*counted).Conn)
		},
	}
	serving, stop := context.WithCancel(context.Background())
	s.news = &news{node: cfg.Node, ctx: serving, work: &s.work, of: map[string]*audience{}}
	accepted := make(chan struct{})
	s.serving, s.drain = serving, sync.OnceFunc(func() {
		s.drained.Store(time.Now().UnixNano())
		stop()
		l.Close()
		<-accepted
	})
	go func() { // ends when the listener is closed
		defer close(accepted)
		s.http.Serve(s.connections.limit(serving, l, s.fit))
	}()
	go s.links.sweep(serving)
	go s.connections.sweepUnread(serving, s.mostUnread)
	open, closed := context.WithCancel(context.Background())
	s.endPulse = closed
	go s.pauses.pulse.Take(open) // also while it drains, or the last requests would seem to follow a pause
	return s
}

// users returns who may use the cluster, or nil if the node does not know.
func (s *Server) users() *configsvc.Users {
	s.pauses.await(s.serving)
	return s.cfg.Node.Users()
}

// hasStaleUsers reports whether the node may lack a change of the users, since it has not caught up after its start or
// a pause. It then serves only clients without credentials.
func (s *Server) hasStaleUsers() bool { return s.cfg.Node.HasStaleUsers() || s.pauses.failed.Load() }

// Addr returns where the server listens.
func (s *Server) Addr() string { return s.listener.Addr().String() }

// Open returns how many connections are open: those for requests, and streams.
func (s *Server) Open() (connections, streams int) {
	return s.connections.count(), int(s.following.Load())
}

// Links returns the number of the API's in-process NATS connections.
func (s *Server) Links() int {
	s.links.mu.Lock()
	defer s.links.mu.Unlock()
	return len(s.links.of)
}

// Drain accepts no more connections, and ends streams and requests that wait for events. Other
// requests are still carried out, and each reply closes its connection.
func (s *Server) Drain() { s.drain() }

// Shutdown drains the server, and returns when all requests are answered or ctx is done.
func (s *Server) Shutdown(ctx context.Context) {
	s.drain()
	calling, cancel := context.WithDeadline(ctx, time.Unix(0, s.drained.Load()).Add(lastCall))
	defer cancel()
	watch.Poll(calling, time.Millisecond, func() bool { return s.connections.count() == 0 })
	s.http.Shutdown(ctx)
	s.settling.Wait(ctx)
}

// Close ends all connections at once.
func (s *Server) Close() {
	s.drain()
	s.http.Close()
	s.links.close()
	s.endPulse()
	s.work.Wait(context.Background())
	s.settling.Wait(context.Background())
}
