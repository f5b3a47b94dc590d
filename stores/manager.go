package stores

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/heads"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

// Manager opens, closes and sets aside the stores of one node.
type Manager struct {
	DataDisk      *replica.Space
	Heads         *heads.Table
	Patrol        *Patrol
	Verifications *Verifications

	*table
	cfg      Config
	host     *replica.Host
	cancel   context.CancelFunc
	wg       sync.WaitGroup // the steps under way, and the manager's own goroutines
	folders  *folders
	findings *findings
	leaders  leaders

	sleepRecords sleepRecords
	sleeper      sleeper
	intake       intake
	repairer     repairer
	room         room
	unacked      unackedErasures
	scrubber     *scrub.Scrubber

	files      atomic.Int64 // how many files the process may have open
	background atomic.Int64 // see load.background
	stats      SleepStats   // only the counters are kept here; guarded by mu

	// following is held while the manager follows the configuration, so that no folder is mistaken for an
	// unknown one while its store is being added. It is acquired before mu.
	following  sync.Mutex
	reconciled bool // Reconcile was called; guarded by following
}

const (
	// mostFiles bounds Manager.files. Each state file reserves 2 GiB of the 128 TiB of address space, and is
	// one memory mapping, of which Linux allows a process 65,530.
	mostFiles = 60_000
	// fewDescriptors is the assumed limit on file descriptors when the system does not report one.
	fewDescriptors = 1024
)

// NewManager returns a manager with no store open.
func NewManager(cfg Config) *Manager {
	cfg.setDefaults()
	ctx, cancel := context.WithCancel(context.Background())
	files := int(min(DescriptorLimit(), mostFiles))
	m := &Manager{
		Heads: heads.NewTable(), table: newTable(ctx, files), cfg: cfg, host: cfg.host(), cancel: cancel,
		folders: &folders{data: cfg.Dir, now: cfg.Now, started: cfg.Now()}, leaders: leaders{cfg.Node, cfg.Peers},
		findings: loadFindings(cfg.Dir, cfg.Logger), stats: SleepStats{WakeTimes: new(timing.Histogram)},
	}
	m.DataDisk = m.host.Space
	m.files.Store(int64(files))
	m.sleeper, m.intake, m.repairer = sleeper{m}, intake{m}, repairer{m}
	m.Patrol = &Patrol{m: m, kick: make(chan struct{}, 1)}
	m.Verifications = &Verifications{m: m, turns: make(chan struct{}, checksAtOnce), runs: map[runKey]*verification{}}
	m.sleepRecords = sleepRecords{table: m.table, cfg: &m.cfg, folders: m.folders, findings: m.findings, heads: m.Heads}
	m.room = room{table: m.table, space: m.DataDisk, leaders: m.leaders}
	cfg.Node.SetRoom(raftnode.Room{
		Tight: m.DataDisk.Tight, Entry: m.room.admitEntry, State: m.room.admitState, OutOfRoom: cfg.OutOfRoom,
	})
	if err := m.folders.finishCopies(); err != nil {
		cfg.Logger.Error("copies of replicas stay where they are", "error", err)
	}
	m.scrubber = scrub.New(scrub.Config{
		Host: scrubHost{m}, Node: cfg.Node, Dir: cfg.Dir, KeepMoved: cmp.Or(cfg.KeepMoved, scrub.KeepMoved),
		Now: cfg.Now, Logger: cfg.Logger,
	})
	m.unacked.m = m
	m.folders.onAside = m.scrubber.LookDeleted
	m.wg.Go(func() { m.scrubber.Run(ctx) }) // ends with Close
	m.wg.Go(m.dispatch)                     // ends with Close
	m.wg.Go(m.sleeper.run)                  // ends with Close
	m.wg.Go(m.maintain)                     // ends with Close
	m.wg.Go(m.unacked.run)                  // ends with Close
	cfg.Node.SetSleeper(m.sleeper)
	return m
}

// Get returns an open replica. The replica may be read-only; see Store.Asleep.
func (m *Manager) Get(name string) (*Store, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if sl := m.slots[name]; sl != nil && sl.phase.serves() {
		return sl.open, true
	}
	return nil, false
}

// Wait returns the store once it is open in the given incarnation or a later one. Otherwise it returns the
// error from opening it, ctx's error, or ErrElsewhere if this node has no complete replica. A sleeping store
// is opened for reads, and not woken.
func (m *Manager) Wait(ctx context.Context, name string, incarnation uint64) (*Store, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for {
		var s *Store
		var err error
		sl := m.slots[name]
		if sl == nil || sl.spec.Incarnation < incarnation {
			err = m.waitLocked(ctx, m.recorded.Next())
		} else if s, err = m.openLocked(ctx, sl); err == ErrElsewhere && sl.wants.has(dropped) {
			continue
		}
		if errors.Is(err, raftnode.ErrClosed) {
			return nil, ErrElsewhere
		} else if s != nil || err != nil {
			return s, err
		}
	}
}

// openLocked is Wait for the store of a slot. It releases mu while it waits.
func (t *table) openLocked(ctx context.Context, sl *slot) (*Store, error) {
	for {
		switch {
		case sl.wants.has(dropped):
			return nil, ErrElsewhere
		case sl.phase.serves():
			return sl.open, nil
		case sl.phase == failed || sl.phase == damaged:
			return nil, sl.failure.Err
		case !sl.isConfig() && (!sl.here || sl.arrival != nil):
			return nil, ErrElsewhere
		}
		was := sl.phase
		sl.reads++
		t.planLocked(sl)
		err := t.awaitLocked(ctx, sl, func() bool { return sl.phase != was || !sl.here || sl.wants.has(dropped) })
		sl.reads--
		t.planLocked(sl)
		if err != nil {
			return nil, err
		}
	}
}

// List returns the stores that are awake, in name order. The caller must not modify the list.
func (m *Manager) List() []*Store {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.listed == nil {
		m.listed = m.openInLocked(awake)
		slices.SortFunc(m.listed, func(a, b *Store) int { return strings.Compare(a.Name(), b.Name()) })
	}
	return m.listed
}

// All is like List but in any order, which is cheaper while stores are opening and closing.
func (m *Manager) All() []*Store {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.listed != nil {
		return m.listed
	}
	return m.openInLocked(awake)
}

// EndWaits calls Store.EndWaits on every open store.
func (m *Manager) EndWaits() {
	for _, s := range m.openIn(readOnly, awake) {
		s.EndWaits()
	}
}

const maintainEvery = 5 * time.Second

// maintain frees the space of the stores that are awake, one after the other, until the manager
// closes.
func (m *Manager) maintain() {
	tick := time.NewTicker(cmp.Or(m.cfg.maintainEvery, maintainEvery))
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			for _, s := range m.All() {
				s.Maintain(m.ctx.Done())
			}
		case <-m.ctx.Done():
			return
		}
	}
}

// flushAtClose is how long a stopping node spends flushing state files. Whatever is not flushed by then is in
// the log, and is applied at the next start.
const flushAtClose = 3 * time.Second

// Close closes every store except config, which is closed by CloseConfig after the configuration
// service.
func (m *Manager) Close() error {
	m.mu.Lock()
	m.cancel() // under mu, so that no step starts afterwards
	m.mu.Unlock()
	m.wg.Wait()
	open := slices.DeleteFunc(m.openIn(readOnly, awake, joining, damaged), func(s *Store) bool {
		return s.Name() == api.ConfigStore
	})
	errs, began := make([]error, len(open)), time.Now()
	inParallel(open, func(i int, s *Store) { errs[i] = m.shutDown(s, time.Since(began) <= flushAtClose) })
	return errors.Join(errs...)
}

// CloseConfig closes the config store, last of all.
func (m *Manager) CloseConfig() error {
	for _, s := range m.openIn(awake, joining, damaged) {
		if s.Name() == api.ConfigStore {
			return m.shutDown(s, true)
		}
	}
	return nil
}

func (m *Manager) shutDown(s *Store, flush bool) error {
	m.mu.Lock()
	s.slot.open = nil
	m.enterLocked(s.slot, absent)
	m.mu.Unlock()
	m.beginClose(s, replica.Stopping)
	return s.close(flush)
}

// beginClose ends the requests that wait at a replica, and calls Config.OnClosing.
func (m *Manager) beginClose(s *Store, why replica.CloseReason) {
	s.BeginClose(why)
	m.endBackground(s)
	if m.cfg.OnClosing != nil {
		m.cfg.OnClosing(s, why == replica.Dropped)
	}
}

// inParallel works on eight stores at a time, and returns when all are done.
func inParallel(list []*Store, do func(i int, s *Store)) {
	var wg sync.WaitGroup
	turns := make(chan struct{}, 8)
	for i, s := range list {
		turns <- struct{}{}
		wg.Go(func() { // ends with do
			defer func() { <-turns }()
			do(i, s)
		})
	}
	wg.Wait()
}
