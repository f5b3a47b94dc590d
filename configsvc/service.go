package configsvc

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/schema"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/replica"
)

// Manager is what the service needs of stores.Manager.
type Manager interface {
	SetAsideUnknown(known []replica.Spec) error
	Reconcile(want []replica.Spec)
	Follow(changed []replica.Spec, gone []string)
	Erase([]stores.Erased)
	Get(name string) (*stores.Store, bool)
}

var _ Manager = (*stores.Manager)(nil)

// Config is what a Service needs.
type Config struct {
	Store    *stores.Store // the store named config, opened
	Manager  Manager       // opens the stores that the records name
	Founders []string      // server ids of the nodes that formed the cluster
	// FormedAt is the level of the founders' roster.
	FormedAt int
	// OnRoster is called with the roster at the start and after each change. It must not block.
	OnRoster func(Roster)
	// Holds returns how many replicas the node with the server id reports that it has. known is false while
	// there is no report.
	Holds func(serverID string) (replicas int, known bool)
	// Disk returns what the node has last reported of its data disk. If Disk is nil, all nodes have room.
	Disk func(serverID string) DiskUse
	// NearlyFull is the threshold of the alert api.AlertDisk, unless the roster sets another.
	NearlyFull float64
	// Zone returns the zone that the node has named. A node that has named none keeps the roster's zone. If
	// Zone is nil, no node has named one.
	Zone func(serverID string) (zone string, named bool)
	// Lost reports whether the disk with the server id was declared lost. A new store is not placed there.
	// If Lost is nil, no disk is lost.
	Lost func(serverID string) bool
	// OnUsers is called with the cluster's users at the start and after each change. It must not call the
	// service, and must not block for long.
	OnUsers func(*Users)
	// Schemas gets the schemas at the start and after each change. It may be nil.
	Schemas *schema.Registry
	// RequireUsers makes clients authenticate, until the config store has an explicit setting for that.
	RequireUsers bool
	// HasAdmin is set if there is a cluster admin regardless of the records.
	HasAdmin bool
	// Called if the config log cannot be read or understood; the node must not continue with a partial
	// configuration.
	OnFatal func(error)
	Logger  *slog.Logger
}

// Service serves the records and keeps the node's stores in step with them.
type Service struct {
	BackupJobs    *BackupJobs
	Catalogue     Catalogue
	Eraser        *Eraser
	Followers     *Followers
	Notices       Notices
	StreamNotices StreamNotices
	Placer        *Placer
	Schemas       *Schemas

	cfg    Config
	store  atomic.Pointer[stores.Store] // cfg.Store, or the replica that has replaced it in a repair
	cancel context.CancelFunc
	ctx    context.Context // done when Close begins
	done   sync.WaitGroup  // waits for the goroutines run, tidy and drive
	look   chan struct{}   // tells drive to check the configuration again

	opening sync.Mutex // held while stores are opened, closed or set aside

	userTurn sync.Mutex            // held while users change
	users    atomic.Pointer[Users] // written only with mu held

	backups backupList

	mu      sync.Mutex // guards what follows
	state   *projection
	partial []api.Event  // the beginning of a transaction whose end has not been read yet
	history api.History  // of the events that were read; only load and run use it
	changed watch.Signal // signals changes of the projection
	waiting watchers     // requests that wait for changes
	opened  uint64       // position whose stores have been reconciled
}

// Start reads the local state of the config store, opens the stores it names, and follows it until
// Close. It needs no network: a node that restarts alone still opens its stores.
func Start(cfg Config) (*Service, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	ctx, cancel := context.WithCancel(context.Background())
	if cfg.OnRoster == nil {
		cfg.OnRoster = func(Roster) {}
	}
	if cfg.Zone == nil {
		cfg.Zone = func(string) (string, bool) { return "", false }
	}
	if cfg.OnUsers == nil {
		cfg.OnUsers = func(*Users) {}
	}
	s := &Service{
		cfg: cfg, ctx: ctx, cancel: cancel, state: newProjection(cfg.Founders), look: make(chan struct{}, 1),
	}
	s.store.Store(cfg.Store)
	s.Eraser, s.Followers, s.Placer = &Eraser{s: s}, &Followers{s: s}, &Placer{s: s}
	s.BackupJobs, s.Catalogue, s.Schemas = &BackupJobs{s: s}, Catalogue{s}, &Schemas{s: s}
	s.Notices, s.StreamNotices = Notices{s.Eraser}, StreamNotices{s.Eraser}
	s.state.roster.Level = cfg.FormedAt
	s.state.members.auth.Required = cfg.RequireUsers
	feed := cfg.Store.Feed(0)
	if err := s.load(ctx, feed); err != nil {
		cancel()
		return nil, fmt.Errorf("config records: %w", err)
	}
	s.mu.Lock()
	s.announceUsers()
	s.mu.Unlock()
	s.reconcile(true)
	s.done.Add(3)
	go s.drive(ctx)     // ends when ctx is cancelled
	go s.run(ctx, feed) // ends when ctx is cancelled
	go s.tidy(ctx)      // ends when unknown folders are set aside, or ctx is cancelled
	return s, nil
}

// tidyRetry is the pause between tries to learn the newest configuration.
const tidyRetry = 500 * time.Millisecond

// tidy sets aside folders that belong to no store. That can only be decided once this node has caught up
// with the config store's leader, because the local copy may lack the records of stores that exist.
func (s *Service) tidy(ctx context.Context) {
	defer s.done.Done()
	for {
		try, cancel := context.WithTimeout(ctx, tidyTimeout)
		err := s.Catchup(try, api.ReadOptions{})
		cancel()
		if err == nil {
			break
		}
		timer := time.NewTimer(tidyRetry)
		select {
		case <-timer.C:
		case <-ctx.Done():
			timer.Stop()
			return
		}
	}
	s.opening.Lock() // nothing is opened meanwhile, so every open store is in the projection
	defer s.opening.Unlock()
	s.mu.Lock()
	known := append(s.state.specs(), s.store.Load().Spec())
	s.mu.Unlock()
	if err := s.cfg.Manager.SetAsideUnknown(known); err != nil {
		s.cfg.Logger.Error("folders that no record names stay where they are", "error", err)
	}
}

const tidyTimeout = 30 * time.Second

// load applies what the local state holds now.
func (s *Service) load(ctx context.Context, feed *replica.Feed) error {
	info, aerr := s.store.Load().Info(ctx, api.InfoRequest{Consistency: api.Local})
	if aerr != nil {
		return aerr
	}
	for feed.Position() < info.LastPosition {
		events, err := feed.Next(ctx)
		if err != nil {
			return err
		}
		if err := s.apply(events); err != nil {
			return err
		}
	}
	return nil
}

func (s *Service) run(ctx context.Context, feed *replica.Feed) {
	defer s.done.Done()
	for {
		waiting, cancel := context.WithTimeout(ctx, replacedEvery)
		events, err := feed.Next(waiting)
		cancel()
		if errors.Is(err, context.DeadlineExceeded) {
			feed, err = s.followRepair(ctx, feed)
		} else if err == nil {
			err = s.apply(events)
		}
		if ctx.Err() != nil {
			return
		}
		if err != nil {
			s.cfg.OnFatal(fmt.Errorf("config records: %w", err))
			return
		}
		if len(events) > 0 {
			s.reconcile(false)
		}
	}
}

// replacedEvery is how often an idle service looks whether a repair has replaced its replica.
const replacedEvery = 2 * time.Second

// followRepair returns the feed to continue with. It fails if the new replica does not have the events that the node
// has acted on.
func (s *Service) followRepair(ctx context.Context, feed *replica.Feed) (*replica.Feed, error) {
	store, open := s.cfg.Manager.Get(api.ConfigStore)
	if !open || store == s.store.Load() {
		return feed, nil
	}
	ctx, cancel := context.WithTimeout(ctx, tidyTimeout)
	defer cancel()
	if store.Catchup(ctx, api.ReadOptions{}) != nil {
		return feed, nil
	}
	if at := feed.Position(); at > 0 {
		history, err := store.Machine.HistoryAt(at)
		if err != nil {
			return feed, nil // this replica is being replaced too
		}
		if !history.Same(s.history) {
			return nil, errors.New("the repaired replica has other records than this node has acted on, as after " +
				"the other nodes were restored from snapshots; start this node again")
		}
	}
	s.store.Store(store)
	s.reconcile(true)
	return store.Feed(feed.Position()), nil
}

func (s *Service) apply(events []api.Event) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.history = events[len(events)-1].History()
	events, partial := splitAtTransactionEnd(append(s.partial, events...))
	s.partial = append([]api.Event(nil), partial...) // copy, so that the page can be freed
	for _, e := range events {
		if err := s.state.apply(e); err != nil {
			return err
		}
		s.waiting.wake(&e)
	}
	if s.users.Load() != nil { // otherwise Start announces the users once the local state is read
		s.announceUsers()
	}
	if s.cfg.Schemas != nil {
		s.cfg.Schemas.Publish(s.state.schemas, s.state.schemasAt)
	}
	s.changed.Notify()
	return nil
}

// reconcile makes the manager follow the projection. If the roster is unchanged, only stores whose records
// have changed are looked at, so that one change costs the same however many stores there are.
func (s *Service) reconcile(all bool) {
	s.opening.Lock()
	defer s.opening.Unlock()
	s.mu.Lock()
	touched, known := s.state.recent.stores(s.opened)
	all = all || !known
	position, roster, erased := s.state.position, s.state.roster, s.state.erasures.forManager(s.opened)
	var specs []replica.Spec
	var gone []string
	if all {
		specs = s.state.specs()
	} else {
		for _, name := range touched {
			if e := s.state.find(name); e != nil {
				specs = append(specs, e.spec())
			} else {
				gone = append(gone, name)
			}
		}
	}
	s.mu.Unlock()
	if all {
		s.cfg.OnRoster(roster)
		s.store.Load().Want(roster.Voters(), roster.Readers())
		s.cfg.Manager.Reconcile(specs)
		s.Look()
	} else {
		s.cfg.Manager.Follow(specs, gone)
	}
	s.cfg.Manager.Erase(erased)
	s.mu.Lock()
	s.opened = position
	s.changed.Notify()
	s.mu.Unlock()
}

// Close stops following the config store. The stores stay open; the manager closes them.
func (s *Service) Close() {
	s.cancel()
	s.done.Wait()
}

// Has reports whether this node knows the store. It asks no other node, so the result may be stale.
func (s *Service) Has(name string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.find(name) != nil
}

// Count returns how many stores this node knows.
func (s *Service) Count() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.state.stores
}

// Catchup makes this node's copy of the configuration as fresh as o asks. Unless o asks for a local read,
// it also waits until the stores that the configuration names are open here.
func (s *Service) Catchup(ctx context.Context, o api.ReadOptions) *api.Error {
	if err := s.store.Load().Catchup(ctx, o); err != nil {
		return err
	}
	if o.Consistency == api.Local {
		return nil
	}
	info, err := s.store.Load().Info(ctx, api.InfoRequest{Consistency: api.Local})
	if err != nil {
		return err
	}
	turn := budget.TurnOf(ctx)
	turn.Yield() // release the request's memory budget, since stores may be slow to open
	if err := s.AwaitConverged(ctx, info.LastPosition); err != nil {
		return err
	}
	return turn.Take(ctx)
}

// Refresh is Catchup without the wait for stores to open.
func (s *Service) Refresh(ctx context.Context) *api.Error {
	info, err := s.store.Load().Info(ctx, api.InfoRequest{})
	if err != nil {
		return err
	}
	return s.waitFor(ctx, func() bool { return s.state.position >= info.LastPosition })
}

// AwaitConverged returns once this node has opened and closed its stores as the configuration says at the
// position, or later; or ctx's error.
func (s *Service) AwaitConverged(ctx context.Context, position uint64) *api.Error {
	return s.waitFor(ctx, func() bool { return s.opened >= position })
}

// waitFor returns when ok reports true. ok is called with mu held.
func (s *Service) waitFor(ctx context.Context, ok func() bool) *api.Error {
	for {
		s.mu.Lock()
		done, changed := ok(), s.changed.Next()
		s.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-changed:
		case <-s.ctx.Done():
			return api.ErrShuttingDown
		case <-ctx.Done():
			return api.ErrTimeout.With("this node is still working through the configuration; retry")
		}
	}
}

// Get returns a store's record.
func (s *Service) Get(ctx context.Context, name string, o api.ReadOptions) (*api.ConfigGetResponse, *api.Error) {
	if err := api.CheckStoreName(name); err != nil {
		return nil, err
	}
	if err := s.Catchup(ctx, o); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	r, ok := s.state.get(name)
	if !ok {
		return nil, api.ErrConfigNotFound.With("there is no store %q; create it with a request to config.write.put.%s",
			name, name)
	}
	return &api.ConfigGetResponse{
		Type: api.TypeConfigGet, StoreRecord: &r, Applied: s.store.Load().Applied(),
	}, nil
}

// Describe converts an event of the config store to the form that is published to clients.
func Describe(e api.Event) (*api.ConfigEvent, error) { return describe(e) }
