package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Config configures where the embedded NATS server listens and which servers it joins.
type Config struct {
	Name          string   // the node's name; unique in the cluster
	ClusterName   string   // NATS servers of another cluster name are refused
	Listen        string   // host:port for clients; port -1 chooses one
	ClusterListen string   // host:port for routes between nodes; port -1 chooses one
	Routes        []string // host:port of other nodes' route listeners
	Prefix        string   // the prefix of all subjects
	Logger        *slog.Logger

	// OnOldPeer is called at most once, with an ErrOldPeer. It must not block.
	OnOldPeer func(error)

	// Admins are the public keys of cluster admins, regardless of the user records.
	Admins []string
	// Guarded is set if there were users when this node last ran, or the cluster is to have users from its
	// beginning. Clients are let in only once it is known who may use the cluster.
	Guarded bool

	// Exposed is set if clients beyond this machine can reach the node, and no setting allows them to do so
	// without a user.
	Exposed bool

	Secure // how its listeners are secured

	Leaf LeafConfig // the NATS system of which the node is a leaf

	Inboxes []string // prefixes that reply subjects may begin with, beyond _INBOX
	inboxes []string // all inbox prefixes, each with a trailing dot

	// The host:port at which Listen and ClusterListen are reached from outside, if that differs. Port 0 means
	// the listener's port.
	ClientAdvertise, ClusterAdvertise string
}

// The server cuts a route whose pings are not answered. The servers must then exchange all subscriptions
// again, which a node that is short of processor time cannot afford repeatedly. So pings are only the
// safety net: natsbus/route/reach.go detects a hung node sooner.
const (
	routePing     = 1 * time.Second
	routePingsOut = 60
	startTimeout  = 10 * time.Second
	listenLook    = 50 * time.Millisecond // interval between checks whether the server has failed to start
)

// Server is the running NATS server, with the node's own connections to it.
type Server struct {
	NATS     *natsd.Server
	Subjects api.Subjects

	Clients         *Conn // in the clients' account
	Replies         *Conn // in the same account, with the right to publish to inboxes only
	Peers           *Conn // in the account between nodes
	InterestMarkers *Conn // for interest markers, in the same account; it receives nothing, so is never cut

	cfg     Config
	login   *login
	front   *routeFront   // or nil
	conns   sync.Map      // the node's own open connections: *Conn by *nats.Conn
	refused atomic.Uint64 // requests whose reply subject is not an inbox
	ports   []int         // where clients connect
	trouble *hubTrouble
	logged  chan struct{} // capacity 1; signalled when the server writes to its log
	ticks   watch.Signal
	backlog backlog
	closing sync.Once
	closed  chan struct{}

	metOldPeer atomic.Bool
}

// Start returns once the server listens.
func Start(cfg Config) (_ *Server, err error) {
	if cfg.inboxes, err = inboxes(cfg.Inboxes, cfg.Prefix); err != nil {
		return nil, err
	}
	cfg.inboxes = append(cfg.inboxes, ImportedInbox)
	host, port, err := SplitAddr(cfg.Listen)
	if err != nil {
		return nil, fmt.Errorf("--listen: %w", err)
	}
	clusterHost, clusterPort, err := SplitAddr(cfg.ClusterListen)
	if err != nil {
		return nil, fmt.Errorf("--cluster-listen: %w", err)
	}
	routes, err := routeURLs(cfg.Routes)
	if err != nil {
		return nil, fmt.Errorf("--join: %w", err)
	}
	if err := checkServer(cfg.Logger); err != nil {
		return nil, err
	}
	var secret [16]byte
	if _, err := rand.Read(secret[:]); err != nil {
		return nil, err
	}
	password := hex.EncodeToString(secret[:])
	clients, peers := natsd.NewAccount(ClientAccount), natsd.NewAccount(peerAccount)
	opts := &natsd.Options{
		ServerName: cfg.Name, Host: host, Port: port, NoSigs: true, MaxPayload: api.MaxPayload, MaxPending: maxPending,
		Accounts: []*natsd.Account{clients, peers},
		// The node closes clients' connections itself when it stops, see package farewell.
		LameDuckGracePeriod: time.Hour, LameDuckDuration: 2 * time.Hour,
		// A reply subject is used once, and an append's subject names its stream. Caching them costs more than
		// looking them up.
		NoSublistCache: true,
		Routes:         routes,
		Cluster: natsd.ClusterOpts{
			Name: cfg.ClusterName, Host: clusterHost, Port: clusterPort,
			PingInterval: routePing, MaxPingsOut: routePingsOut,
			// One connection for all accounts, so that other servers learn of subscriptions in order even
			// across accounts; see InterestMarkerPrefix.
			PoolSize: -1,
		},
	}
	opts.ClientAdvertise, opts.Cluster.Advertise = cfg.ClientAdvertise, cfg.ClusterAdvertise
	front, err := cfg.apply(opts, cfg.Logger)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			front.close()
		}
	}()
	l, err := newLogin(cfg, opts, password)
	if err == nil {
		err = cfg.Leaf.join(opts, api.Subjects{Prefix: cfg.Prefix})
	}
	if err != nil {
		return nil, err
	}
	srv, err := natsd.NewServer(opts)
	if err != nil {
		return nil, fmt.Errorf("nats server: %w", err)
	}
	keepCopiesLocal(opts)
	if err := cmp.Or(l.attach(srv, opts), mapFromTheFirstMessage(srv)); err != nil {
		return nil, fmt.Errorf("nats server: %w", err)
	}
	logger := newServerLogger(cfg.Logger, &l.refusals)
	srv.SetLoggerV2(logger, false, false, false)
	srv.Start()
	if err := awaitListening(srv, logger.fatal); err != nil {
		srv.Shutdown()
		srv.WaitForShutdown()
		return nil, fmt.Errorf("the NATS server did not start: %w", err)
	}
	s := &Server{
		NATS: srv, Subjects: api.Subjects{Prefix: cfg.Prefix}, cfg: cfg, front: front, login: l, logged: logger.logged,
		trouble: logger.trouble, closed: make(chan struct{}),
	}
	front.serve(srv.ClusterAddr())
	s.ports = s.clientPorts()
	go s.tick()
	if s.Clients, err = s.Connect(serviceUser, "quorate"); err == nil {
		s.Replies, err = s.Connect(answerUser, "quorate answers")
	}
	if err == nil {
		s.Peers, err = s.Connect(peerUser, "quorate peer")
	}
	if err == nil {
		s.InterestMarkers, err = s.Connect(peerUser, "quorate markers")
	}
	if err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// Flush returns once the server has received everything that the node has published.
func (s *Server) Flush(ctx context.Context) (err error) {
	for _, c := range s.conns.Range {
		if failed := c.(*Conn).Flush(ctx); !errors.Is(failed, nats.ErrConnectionClosed) {
			err = cmp.Or(err, failed)
		}
	}
	return err
}

// Close ends the node's own connections, and the server.
func (s *Server) Close() {
	s.closing.Do(func() { close(s.closed) })
	for _, c := range s.conns.Range {
		if c == s.InterestMarkers { // interest markers must outlast the write subscriptions
			defer s.InterestMarkers.Close()
		} else {
			c.(*Conn).Close()
		}
	}
	s.front.close()
	s.NATS.Shutdown()
	s.NATS.WaitForShutdown()
}

// awaitListening returns once the server listens, or returns the reason why it will not.
func awaitListening(srv *natsd.Server, fatal <-chan string) error {
	for until := time.Now().Add(startTimeout); time.Now().Before(until); {
		if srv.ReadyForConnections(listenLook) {
			return nil
		}
		select {
		case why := <-fatal:
			return errors.New(why)
		default:
		}
	}
	return fmt.Errorf("it is not ready after %v", startTimeout)
}

// CutRoute closes the route to the node if the route already existed at the time then. A newer route
// belongs to a process that was started since. The server tries to reconnect.
func (s *Server) CutRoute(node string, then time.Time) error {
	routes, err := s.NATS.Routez(nil)
	if err != nil {
		return err
	}
	for _, r := range routes.Routes {
		if r.RemoteName != node || r.Start.After(then) {
			continue
		}
		ip, err := netip.ParseAddr(r.IP)
		if err != nil {
			return err
		}
		if err := endConnection(netip.AddrPortFrom(ip.Unmap(), uint16(r.Port))); err != nil {
			return err
		}
	}
	return nil
}

// SplitAddr splits host:port. Port 0 becomes -1, which makes the server choose a port.
func SplitAddr(addr string) (host string, port int, err error) {
	host, p, err := net.SplitHostPort(addr)
	if err != nil {
		return "", 0, fmt.Errorf("%q is not host:port: %w", addr, err)
	}
	port, err = strconv.Atoi(p)
	if err != nil || port < -1 || port > 65535 {
		return "", 0, fmt.Errorf("%q has no valid port", addr)
	}
	if port == 0 {
		port = -1
	}
	if host == "" {
		host = "0.0.0.0"
	}
	return host, port, nil
}

func routeURLs(routes []string) ([]*url.URL, error) {
	var urls []*url.URL
	for _, r := range routes {
		if !strings.Contains(r, "://") {
			r = "nats-route://" + r
		}
		u, err := url.Parse(r)
		if err != nil {
			return nil, err
		}
		if u.Port() == "" {
			return nil, errors.New(r + " has no port")
		}
		urls = append(urls, u)
	}
	return urls, nil
}
