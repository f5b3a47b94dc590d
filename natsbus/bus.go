package natsbus

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/activity"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/internal/base/secrets"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/internal/server/overview"
	"github.com/quorate/quorate/natsbus/farewell"
	"github.com/quorate/quorate/natsbus/hub"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/delivery"
)

// Config is what a Bus needs.
type Config struct {
	Server   server.Config
	ServerID string // this node's server id
	// CutOff and Replaced report the results of Raft's probes. CutOff reports whether this node cannot
	// reach a majority of the cluster. Replaced returns the nodes that a majority considers down, by server
	// id, and since when. If they are nil, no node is considered down.
	CutOff   func() bool
	Replaced func() map[string]time.Time
	IsReader func() bool // reports whether this node never votes; nil for a voter
	Logger   *slog.Logger
}

// Backend is what requests are answered from.
type Backend struct {
	Stores    *stores.Manager
	Config    *configsvc.Service
	Directory *cluster.Directory
	Overview  *overview.Service
	// Outbox holds the configuration changes that clients have submitted to this node.
	Outbox *configsvc.Outbox
	URL    string // URL of the node's web pages; empty if it has none
}

// node is what the handlers of all requests share.
type node struct {
	superseded superseded
	absence    absence

	cfg      Config
	name     string
	subjects api.Subjects
	log      *slog.Logger
	ctx      context.Context         // done when Close begins
	polls    context.Context         // done when the node stops; ends long polls
	work     watch.Tasks             // tasks that must finish before the node stops
	backend  atomic.Pointer[Backend] // nil until Serve

	server   *server.Server
	peers    *peer.Peers
	routes   *route.Router
	hub      *hub.Hub
	farewell *farewell.Farewell
	requests *requests
	fetches  fetches
	waiters  waiters
	orphans  delivery.Orphans
	started  time.Time
	tickets  *secrets.Table[*server.Pass]
}

// Bus starts and stops a node's NATS side. Start sets up the server and the peers; Serve begins to reply to
// clients.
type Bus struct {
	Server      *server.Server
	Peers       *peer.Peers
	Hub         *hub.Hub
	Publisher   *Publisher
	Leaderships *Leaderships

	node        *node
	reads       *reads
	writes      *writes
	config      *configurator
	submissions *submissions
	service     atomic.Pointer[service] // nil until Serve
	cancel      context.CancelFunc
	endPolls    context.CancelFunc
}

// Start starts the NATS server and connects to it.
func Start(cfg Config) (_ *Bus, err error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	cfg.Server.Logger = cmp.Or(cfg.Server.Logger, cfg.Logger)
	if cfg.CutOff == nil {
		cfg.CutOff = func() bool { return false }
	}
	if cfg.Replaced == nil {
		cfg.Replaced = func() map[string]time.Time { return nil }
	}
	n := &node{cfg: cfg, name: cfg.Server.Name, subjects: api.Subjects{Prefix: cfg.Server.Prefix}, log: cfg.Logger}
	n.started = time.Now()
	if n.server, err = server.Start(cfg.Server); err != nil {
		return nil, err
	}
	b := &Bus{
		Server: n.server, node: n, Publisher: &Publisher{n}, Leaderships: &Leaderships{n},
		config: &configurator{n, &headsService{node: n}},
	}
	n.superseded.bus, n.absence.superseded, n.absence.pulse = b, &n.superseded, watch.NewPulse(configsvc.UnnoticedPause)
	n.ctx, b.cancel = context.WithCancel(context.Background())
	n.polls, b.endPolls = context.WithCancel(n.ctx)
	if n.peers, err = peer.New(n.ctx, n.server, cfg.ServerID, &n.work); err == nil {
		n.hub, err = hub.Connect(n.ctx, n.server, cfg.Server)
	}
	if err != nil {
		b.Close()
		return nil, err
	}
	b.Peers, b.Hub = n.peers, n.hub
	n.requests = &requests{
		node: n, slots: budget.NewShares(maxSlots), waiting: budget.NewShares(maxWaiting),
		memory: budget.NewShares(maxRequestBytes), working: budget.NewShares(maxWorkBytes),
		ahead: budget.NewShares(maxAheadBytes),
	}
	n.requests.activity = activity.NewRing(time.Now(), n.diskBytes)
	n.tickets = secrets.NewTable[*server.Pass](ticketLife, ticketsPerUser)
	b.submissions = newSubmissions(n, b.config)
	b.reads = &reads{n, b.Leaderships, b.submissions, b.config.heads}
	b.writes = &writes{n, b.config, b.Leaderships, b.Publisher, nil}
	b.writes.consumers = newConsumers(b.writes, b.reads.heads)
	n.routes = route.New(n.ctx, route.Config{
		Self: cfg.ServerID, Server: n.server, Peers: n.peers, Handler: b.writes, Slots: n.requests.slots, Work: &n.work,
		Log: n.log, CutOff: cfg.CutOff, Replaced: cfg.Replaced, IsReader: cfg.IsReader,
	})
	n.farewell = farewell.New(n.ctx, n.server, n.routes, &n.work, n.log)
	if err := n.routes.Listen(); err != nil {
		b.Close()
		return nil, err
	}
	return b, nil
}

// Questions between nodes, in addition to those of package route. The strings are part of the wire protocol.
const (
	askRead        = "read"         // a read that the asking node cannot answer itself
	askReaches     = "routes"       // do your clients' writes reach the store's leader?
	askConverged   = "settled"      // have you opened and closed your stores as configured at this position?
	askTransfer    = "transfer"     // transfer the leadership of a store
	askLeaders     = "leaders"      // who leads the stores of which you have a replica?
	askDeliver     = "deliver"      // write a configuration change that was submitted to the asking node
	askSubmission  = "submission"   // what do you know about this submitted change?
	askActivity    = "activity"     // how busy were you?
	askDrop        = "drop"         // may a consumer be told now that a store is erased?
	askDropVerdict = "drop_verdict" // a consumer has acknowledged or rejected that notice
	askHold        = "hold"         // a consumer has the notice of an erased stream, or is done with it
	askOrphans     = "orphans"      // may a consumer still have events that the node has delivered?
	askDrained     = "drained"      // answer when the sleeping store may have events for this fetch
	askAbandon     = "abandon"      // stop waiting, since this request's client has left
	askVerify      = "verify"       // verify your replica of a store, or report the progress
	askTicket      = "ticket"       // which user does this single-use ticket belong to? Then forget it
	askHeads       = "heads"        // which rows of your table of heads have changed?
	askHeadsFor    = "heads_for"    // answer a client's request for heads
)

// Serve begins to reply to requests.
func (b *Bus) Serve(backend Backend) error {
	n := b.node
	n.superseded.standing = backend.Config.Eraser.Standing
	n.backend.Store(&backend)
	err := errors.Join(
		n.peers.Handle(askRead, b.reads.onForwarded),
		peer.OnConfirm(n.peers, askReaches, laterAfter, orLater(b.config.onReaches)),
		peer.OnConfirm(n.peers, askConverged, laterAfter, orLater(b.config.onConverged)),
		n.peers.Answer(askTransfer, b.Leaderships.onTransfer),
		n.peers.Answer(askLeaders, func([]byte) (any, error) { return b.Leaderships.ownLeaders(), nil }),
		n.peers.Answer(askDeliver, b.submissions.onDeliver),
		n.peers.Answer(askSubmission, b.submissions.onSubmission),
		b.reads.heads.serve(b, &backend),
		n.peers.Answer(askActivity, n.onActivity),
		n.peers.Answer(askTicket, n.onTicket),
		b.OnQuestion(askDrained, n.onDrained),
		onQuestion(b, askAbandon, n.waiters.abandon),
		b.writes.consumers.drops.serve(b), onQuestion(b, askOrphans, surveyor{b.writes.node}.answer),
		onQuestion(b, askHold, streamNotices{b.writes.node}.record),
		b.OnQuestion(askVerify, n.onVerify),
		n.routes.Serve(backend.Directory, backend.Config, func() {
			for _, s := range backend.Stores.List() {
				b.OnArrived(s)
			}
			// Serve then waits for replies, which this node's leaders hold back until its absence is settled.
			go n.absence.pulse.Take(n.ctx) // ends when the node closes
			go n.absence.watch(n.ctx)      // ends when the node closes
		}),
	)
	if err != nil {
		return fmt.Errorf("serve peers: %w", err)
	}
	service, err := startService(n, backend.Directory.ClusterID(), b.reads.onRead, b.submissions.onSubmit)
	if err != nil {
		return err
	}
	b.service.Store(service)
	n.work.Go(b.submissions.run)
	go n.turnActivity()                                    // ends when the node closes
	go n.superseded.watch(n.polls)                         // ends when the node stops
	go backend.Config.WatchBackups(n.polls, b.reads.heads) // ends when the node stops
	return n.hub.Serve(n.ctx, len(backend.Directory.Members()))
}

func storeOf(s *stores.Store) route.Store {
	return route.Store{Name: s.Name(), Incarnation: s.Spec().Incarnation}
}

// OnLeadership must be called for every change of a store's leadership on this node. Before Serve it does
// nothing, and Serve then reads the current leaderships.
func (b *Bus) OnLeadership(s *stores.Store, leadership raftnode.Leadership) {
	b.node.routes.Lead(storeOf(s), s, func() raftnode.Leadership { return leadership })
}

// OnArrived must be called when a replica that was copied to this node, or was open read-only, starts to
// take part in its Raft group.
func (b *Bus) OnArrived(s *stores.Store) { b.node.routes.Lead(storeOf(s), s, s.Leadership) }

// OnClosing must be called before the store is closed on this node.
func (b *Bus) OnClosing(s *stores.Store, dropped bool) { b.node.routes.Closing(s.Name(), s, dropped) }

// Withdraw is called before a store falls asleep, see route.Router.Withdraw.
func (b *Bus) Withdraw(s *stores.Store) (undo func(), err error) {
	return b.node.routes.Withdraw(storeOf(s))
}

var errStopping = errors.New("the node is stopping")

// OnQuestion registers the handler for a question from other nodes. The handler may wait for changes until
// ctx is done. Its answer is then dropped, because the node is stopping and must not be asked again at
// once.
func (b *Bus) OnQuestion(what string, answer func(ctx context.Context, question []byte) (any, error)) error {
	return b.Peers.Answer(what, func(question []byte) (any, error) {
		v, err := answer(b.node.polls, question)
		if b.node.polls.Err() != nil {
			err = errStopping
		}
		return v, err
	})
}

// Ask sends another node a question for which that node has called OnQuestion.
func (b *Bus) Ask(ctx context.Context, serverID, what string, question []byte) ([]byte, error) {
	return b.Peers.Ask(ctx, serverID, what, question)
}

// ClientURL returns where clients connect.
func (b *Bus) ClientURL() string { return b.Server.NATS.ClientURL() }

// RequireUsers records in the cluster's configuration that clients need a user, unless that has been
// decided either way. It returns once there is a decision, or ctx is done.
func (b *Bus) RequireUsers(ctx context.Context) error { return b.config.requireUsers(ctx) }

// Meters returns the counters of this node's replies to clients.
func (b *Bus) Meters() Meters { return b.node.requests.meter.snapshot() }

// Forbidden returns the number of forbidden requests of each user.
func (b *Bus) Forbidden() map[string]uint64 { return b.node.requests.audit.refusals() }

// NoteForbidden counts and logs a request that was refused before it became a NATS request.
func (b *Bus) NoteForbidden(user string, s api.Subject) {
	q := b.node.requests
	q.audit.note(&request{at: q, asker: &server.Asker{Name: user}, subject: s}, api.ErrForbidden)
}

// Traffic reports what is queued in the server. It may be called once Serve has returned.
func (b *Bus) Traffic() server.Traffic {
	subs := b.node.routes.Subscriptions()
	for _, e := range b.service.Load().endpoints {
		subs = append(subs, e.sub)
	}
	return b.Server.Traffic(subs)
}

// StopServing sends the clients to other nodes, unsubscribes from all requests, and waits until the requests
// that have arrived are replied to, or ctx is done. The caller must transfer the leaderships first.
func (b *Bus) StopServing(ctx context.Context) error {
	n := b.node
	n.hub.Withdraw(ctx)
	n.routes.AwaitRelieved(ctx)
	var errs []error
	if service := b.service.Load(); service != nil {
		defer n.routes.AwaitSent(ctx)
		n.farewell.DismissClients(ctx, b.endWaits)
		errs = append(errs, service.stop())
		b.submissions.stop(ctx)
	}
	n.routes.Stop()
	errs = append(errs, n.server.Flush(ctx)) // from here on the server sends us no more requests
	b.endWaits()
	if err := n.work.Wait(ctx); err != nil {
		errs = append(errs, fmt.Errorf("requests are still under way: %w", err))
	}
	n.requests.drained.Store(true)
	return errors.Join(append(errs, n.server.Flush(ctx), n.hub.Flush(ctx))...)
}

// endWaits ends all long polls early, both for events and for changes of the cluster.
func (b *Bus) endWaits() {
	b.endPolls()
	if be := b.node.backend.Load(); be != nil {
		be.Stores.EndWaits()
	}
}

// Close closes the connections and the server. It waits for background tasks to finish.
func (b *Bus) Close() {
	if b.node.requests != nil {
		b.node.requests.drained.Store(true)
	}
	b.cancel()
	b.node.work.Wait(context.Background())
	b.Server.Close()
}
