package stores

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/internal/timing"
	"github.com/quorate/quorate/internal/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

// Config is what a Manager needs.
type Config struct {
	Node *raftnode.Node
	Dir  string // the node's data directory; stores live in stores/, what was dropped in removed/
	// OnLeadership is told of every change of a store's leadership, in order for each store.
	OnLeadership func(*Store, raftnode.Leadership)
	// OnCommitted is given the events appended while this node leads, in position order for each
	// store.
	OnCommitted func(*Store, []api.Event)
	// AwaitTurn returns when events of the term cannot overtake those that the last leader publishes;
	// nil: at once.
	AwaitTurn func(s *Store, term uint64)
	// Listens reports whether OnCommitted has a use for the stream's events at the moment; nil:
	// always. It must not block.
	Listens func(s *Store, stream string) bool
	// Push publishes events of subscriptions that have a deliver_subject; nil: they are only
	// fetched.
	Push      delivery.Pusher
	OnClosing func(s *Store, dropped bool) // the store is about to be closed, because it was dropped or for another reason
	OnFatal   func(error)                  // a failed write or fsync
	// Commands returns the highest kind of command that a member says it can apply, and whether it
	// was heard since this node started. Appends that need more than some member can are refused.
	// Default: all can.
	Commands func(serverID string) (kind int, heard bool)
	// Peers returns the server ids of all nodes, which may lead what this one asks about; nil: those
	// of the spec.
	Peers func() []string
	// OnArrived is told of a replica that was open already, and takes part from now on: it was being
	// copied to this node, or dozed. Its leaderships are told from then on.
	OnArrived func(*Store)
	// SleepAfter is how long a store is unused before it sleeps; 0: by the number of stores, below
	// 0: none does.
	SleepAfter time.Duration
	// MaySleep reports whether all nodes can wake a store, and MayLead whether this one should lead
	// it then; nil: yes.
	MaySleep func() bool
	MayLead  func(store string) bool
	// Withdraw is called before a store that this node leads falls asleep. With an error it does not.
	// undo is called in any case, after the replica was closed or has stayed awake.
	Withdraw func(*Store) (undo func(), err error)
	// Reserve is how many bytes of the data disk are to stay free; 0: by the disk's size, below 0:
	// none.
	Reserve int64
	// Disk returns what another node says of its data disk; nil: all have room.
	Disk  func(serverID string) replica.Disk
	Space func() (free, total uint64) // measures the data disk; default: the one under Dir
	Now   func() time.Time            // default: time.Now
	// Clock returns what the slowest clock shows, of this node's and of those of the servers with the
	// ids: events are too old by that. Default: Now.
	Clock func(members []string) time.Time
	// Stamp returns the time that events get. Default: Now.
	Stamp  func() time.Time
	Logger *slog.Logger
}

// Manager opens, closes and sets aside the stores of one node.
type Manager struct {
	DataDisk *replica.Space

	cfg      Config
	host     *replica.Host
	ctx      context.Context // ends with Close
	cancel   context.CancelFunc
	wg       sync.WaitGroup // those who put stores to sleep, wake them, tend streams, close damaged replicas, and run errands
	errands  *errands
	alarms   *alarms
	stale    stale
	files    atomic.Int64  // that the process may have open
	wakes    chan struct{} // slots, see wakesAtOnce
	opens    chan struct{} // slots, see openParallel
	scrubber *scrub.Scrubber
	started  time.Time

	// opening is held by those who open several stores or move folders, so that none is moved while
	// it is being opened. It is taken before mu, and by no store's goroutine.
	opening sync.Mutex

	folderSyncs   watch.Round[struct{}] // stores that are made together share one
	foldersSynced atomic.Bool           // every store's folder that there is will be there after a power cut
	busy          sync.Map              // by group: channels that are closed when the store was opened or closed, see alone

	mu     sync.Mutex // guards what follows
	stores map[string]*Store
	listed []*Store // those that are awake, in name order; nil: as nobody has asked since they changed
	failed map[string]Failure
	// arriving are replicas that are to come to this node, or are on their way. They answer nobody.
	arriving map[string]arrival
	claims   map[wal.GroupID]uint64  // bytes that are set aside for them
	claimed  uint64                  // the sum
	known    map[string]replica.Spec // all data stores, as Reconcile was told last; nil: it was not called
	names    map[uint64]string       // of the same, by Spec.ID
	dormant  map[uint64]bool         // by Spec.ID: replicas that are closed, and are opened when they are needed
	rousing  map[uint64]bool         // those of them that Rouse is opening
	tally    tally
	unlisted int // replicas that have a file, since they are being opened or put to sleep
	waiters  map[string]*waiters
	stats    SleepStats   // its counters
	changed  watch.Signal // stores or failed change
	closed   bool
}

// openParallel bounds how many stores open at once: each replays its log and syncs.
const openParallel = 8

// NewManager returns a manager with no store open.
func NewManager(cfg Config) *Manager {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Stamp == nil {
		cfg.Stamp = cfg.Now
	}
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.Space == nil {
		cfg.Space = func() (free, total uint64) { return disk.Space(cfg.Dir) }
	}
	m := &Manager{cfg: cfg, stores: make(map[string]*Store), failed: make(map[string]Failure), arriving: make(map[string]arrival), claims: make(map[wal.GroupID]uint64),
		errands: newErrands(), started: cfg.Now(), alarms: newAlarms(), tally: tally{self: cfg.Node.ServerID(), each: map[uint64]Sum{}, named: map[uint64]Sleeper{}},
		wakes: make(chan struct{}, min(wakesAtOnce, 1+descriptorLimit()/64)), opens: make(chan struct{}, openParallel), stats: SleepStats{WakeTimes: new(timing.Histogram)},
		names: make(map[uint64]string), dormant: make(map[uint64]bool), rousing: make(map[uint64]bool), waiters: make(map[string]*waiters)}
	m.files.Store(int64(min(descriptorLimit(), mostFiles)))
	m.ctx, m.cancel = context.WithCancel(context.Background())
	h := replica.NewHost(cfg.Node, cfg.Space, cfg.Reserve)
	h.OnFatal, h.Logger, h.Commands, h.Disk = cfg.OnFatal, cfg.Logger, cfg.Commands, cfg.Disk
	h.Now, h.Clock, h.Stamp = cfg.Now, cfg.Clock, cfg.Stamp
	m.host, m.DataDisk = h, h.Space
	cfg.Node.SetRoom(raftnode.Room{Tight: m.DataDisk.Tight, Entry: m.admitEntry, State: m.admitState})
	if err := m.finishCopies(); err != nil {
		cfg.Logger.Error("copies of replicas stay where they are", "error", err)
	}
	m.scrubber = scrub.New(scrub.Config{Host: scrubHost{m}, Node: cfg.Node, Dir: cfg.Dir, Now: cfg.Now, Logger: cfg.Logger})
	m.wg.Go(func() { m.scrubber.Run(m.ctx) })    // ends with Close
	m.wg.Go(m.sweepAll)                          // ends with Close
	m.wg.Go(m.watchAlarms)                       // ends with Close
	m.wg.Go(m.runChores)                         // ends with Close
	m.wg.Go(func() { m.maintain(m.ctx.Done()) }) // ends with Close
	cfg.Node.SetSleeper(sleeper{m})
	return m
}

func (m *Manager) announceLocked() {
	m.changed.Notify()
	m.listed = nil
}

func (m *Manager) dir(spec replica.Spec) string {
	return filepath.Join(m.cfg.Dir, "stores", spec.Group().String())
}

// Get returns a replica that is open. It may doze, see Store.Asleep.
func (m *Manager) Get(name string) (*Store, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	s, ok := m.stores[name]
	return s, ok
}

// Wait returns the store once it is open in that incarnation of its name or a later one, why it
// failed to open, or ctx's error. ErrElsewhere: this node has no replica, or none that is whole.
// A store that sleeps is opened for reads, and not woken.
func (m *Manager) Wait(ctx context.Context, name string, incarnation uint64) (*Store, error) {
	for {
		m.mu.Lock()
		s, failure, changed := m.stores[name], m.failed[name], m.changed.Next()
		spec, known := m.known[name]
		_, arriving := m.arriving[name]
		elsewhere, dormant := arriving || known && !m.here(spec), known && m.dormant[spec.ID] && !m.closed
		m.mu.Unlock()
		switch {
		case s != nil && s.Spec().Incarnation >= incarnation:
			return s, nil
		case failure.Err != nil && failure.Spec.Incarnation >= incarnation:
			return nil, failure.Err
		case elsewhere && name != api.ConfigStore && spec.Incarnation >= incarnation:
			return nil, ErrElsewhere
		case dormant && spec.Incarnation >= incarnation && ctx.Err() == nil:
			m.openInTurn(ctx, spec, true)
			continue
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// List returns the stores that are awake, in name order. The list is not the caller's to change.
func (m *Manager) List() []*Store {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.listed == nil {
		m.listed = m.allLocked()
		slices.SortFunc(m.listed, func(a, b *Store) int { return strings.Compare(a.Name(), b.Name()) })
	}
	return m.listed
}

// All is List in any order, which costs less while stores come and go.
func (m *Manager) All() []*Store {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.listed != nil {
		return m.listed
	}
	return m.allLocked()
}

func (m *Manager) allLocked() []*Store {
	list := make([]*Store, 0, len(m.stores))
	for _, s := range m.stores {
		if !s.Asleep() {
			list = append(list, s)
		}
	}
	return slices.Clip(list) // who appends gets a list of their own
}

// open returns the replicas that are awake or doze.
func (m *Manager) open() []*Store {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Values(m.stores))
}

// EndWaits is Store.EndWaits of all that are open.
func (m *Manager) EndWaits() {
	for _, s := range m.open() {
		s.EndWaits()
	}
}

// failure returns why the store, of the same incarnation, is not open here.
func (m *Manager) failure(spec replica.Spec) (f Failure, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f, ok = m.failed[spec.Name]
	return f, ok && f.Spec.Group() == spec.Group()
}

// Failures returns the stores that should be open here and are not, in name order.
func (m *Manager) Failures() []Failure {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := make([]Failure, 0, len(m.failed))
	for _, f := range m.failed {
		list = append(list, f)
	}
	slices.SortFunc(list, func(a, b Failure) int { return strings.Compare(a.Spec.Name, b.Spec.Name) })
	return list
}

// Remove closes a store that was dropped and moves its files aside; the log forgets the group.
// Nothing is deleted: the state file holds every event.
func (m *Manager) Remove(s *Store) error {
	m.forgo(s.Spec().Group())
	return m.remove(s, true)
}

func (m *Manager) remove(s *Store, dropped bool) error {
	m.mu.Lock()
	if m.stores[s.Name()] == s {
		delete(m.stores, s.Name())
	}
	if m.arriving[s.Name()].store == s {
		m.forgetArrivalLocked(s.Name())
	}
	m.endSleepLocked(s.Spec())
	m.mu.Unlock()
	m.closing(s, dropped)
	err := s.close(true)
	if aerr := m.setAside(s.Spec().Group().String()); err == nil {
		err = aerr
	}
	if rerr := m.cfg.Node.RemoveLog(s.Spec().Group()); err == nil {
		err = rerr
	}
	if err != nil {
		m.cfg.Logger.Error("store is dropped, but not cleanly", "store", s.Name(), "error", err)
	}
	return err
}

// damaged sets aside a replica in which damage was found, by itself while it applied or by a
// reader: it is closed and stays closed, also over a restart, while the node's other stores go on.
// It is called by those whom closing waits for, so that happens in another goroutine.
func (m *Manager) damaged(s *Store) {
	reason, closed := s.Damage(), make(chan struct{})
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.stores[s.Name()] != s && m.arriving[s.Name()].store != s || m.closed { // Open has yet to list it, it is closed, or Close is about to close it
		return
	}
	delete(m.stores, s.Name())
	m.forgetArrivalLocked(s.Name())
	m.failed[s.Name()] = Failure{Spec: s.Spec(), Err: reason, closed: closed, joining: s.silent.Load()}
	m.endSleepLocked(s.Spec())
	m.wg.Go(func() { // ends when the replica is closed
		defer close(closed)
		m.closing(s, false)
		if err := s.close(true); err != nil {
			m.cfg.Logger.Error("close a damaged replica", "store", s.Name(), "error", err)
		}
		if errors.Is(reason, replica.ErrDiffers) { // so does its log: the replica begins anew, and does not go on with that
			if err := m.cfg.Node.RemoveLog(s.Spec().Group()); err != nil {
				m.cfg.Logger.Error("the log of a replica that differs stays", "store", s.Name(), "error", err)
			}
		}
		m.repair(s.Placed())
	})
}

// forget is Remove of a store that is not open: it sleeps, was set aside, or could not be opened.
func (m *Manager) forget(f Failure) {
	m.forgo(f.Spec.Group())
	m.mu.Lock()
	delete(m.failed, f.Spec.Name)
	m.forgetArrivalLocked(f.Spec.Name)
	m.endSleepLocked(f.Spec)
	m.mu.Unlock()
	if f.closed != nil {
		<-f.closed
	}
	if err := m.setAside(f.Spec.Group().String()); err != nil {
		m.cfg.Logger.Error("files of a dropped store stay where they are", "store", f.Spec.Name, "error", err)
	}
	if err := m.cfg.Node.RemoveLog(f.Spec.Group()); err != nil {
		m.cfg.Logger.Error("the log of a dropped store stays", "store", f.Spec.Name, "error", err)
	}
}

// SetAsideUnknown moves every folder that belongs to none of the specs out of stores/, and makes
// the log forget those groups. It may be called only with specs that are as new as the config
// store's leader, while no store is being opened: what they miss is taken out of the node.
func (m *Manager) SetAsideUnknown(known []replica.Spec) error {
	m.opening.Lock()
	defer m.opening.Unlock()
	keep := map[string]bool{}
	for _, spec := range known {
		keep[spec.Group().String()] = true
	}
	for _, s := range m.open() {
		keep[s.Spec().Group().String()] = true
	}
	entries, err := os.ReadDir(filepath.Join(m.cfg.Dir, "stores"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, e := range entries {
		if keep[e.Name()] {
			continue
		}
		m.cfg.Logger.Warn("a folder that no store's record names is moved aside", "folder", e.Name())
		if err := m.setAside(e.Name()); err != nil {
			return err
		}
	}
	groups, err := m.cfg.Node.LoggedGroups()
	if err != nil {
		return err
	}
	for _, id := range groups {
		if !keep[id.String()] {
			if err := m.cfg.Node.RemoveLog(id); err != nil {
				return err
			}
		}
	}
	return nil
}

// asideTime is how the names of folders in removed/ say when they came there.
const asideTime = "20060102T150405.000000000"

func (m *Manager) setAside(folder string) error {
	from := filepath.Join(m.cfg.Dir, "stores", folder)
	if _, err := os.Stat(from); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	aside := filepath.Join(m.cfg.Dir, "removed")
	if err := os.MkdirAll(aside, 0o750); err != nil {
		return err
	}
	to := filepath.Join(aside, folder+"-"+m.cfg.Now().UTC().Format(asideTime))
	if err := os.Rename(from, to); err != nil {
		return err
	}
	m.scrubber.LookDeleted()
	if err := disk.SyncDir(aside); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(from))
}

// Close closes every store except config, which is closed by CloseConfig after the configuration
// service.
func (m *Manager) Close() error {
	m.mu.Lock()
	m.closed = true
	m.cancel()
	m.mu.Unlock()
	m.wg.Wait()
	for _, done := range m.busy.Range { // for a request or another node
		<-done.(chan struct{})
	}
	var errs []error
	var mu sync.Mutex // guards errs
	wg := newPool(openParallel)
	began := time.Now()
	for _, s := range append(m.open(), m.arrivingStores()...) {
		if s.Name() == api.ConfigStore {
			continue
		}
		wg.Go(func() { // ends with closeStore
			if err := m.closeStore(s, time.Since(began) <= flushAtClose); err != nil {
				mu.Lock()
				defer mu.Unlock()
				errs = append(errs, err)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

// flushAtClose is how long a node that stops brings the state files up to date. What is left then is
// in the log, and is applied at the next start.
const flushAtClose = 3 * time.Second

// CloseConfig closes the config store, last of all.
func (m *Manager) CloseConfig() error {
	if s, ok := m.Get(api.ConfigStore); ok {
		return m.closeStore(s, true)
	}
	return nil
}

func (m *Manager) closeStore(s *Store, flush bool) error {
	m.mu.Lock()
	delete(m.stores, s.Name())
	m.forgetArrivalLocked(s.Name())
	m.announceLocked()
	m.mu.Unlock()
	m.closing(s, false)
	return s.close(flush)
}

func (m *Manager) closing(s *Store, dropped bool) {
	if dropped {
		s.BeginClose(replica.Dropped)
	}
	s.BeginClose(replica.Stopping)
	m.alarms.endChore(s)
	if m.cfg.OnClosing != nil {
		m.cfg.OnClosing(s, dropped)
	}
}

// Times returns how long what this node serves as leader has taken.
func (m *Manager) Times() *replica.Times { return &m.host.Times }
