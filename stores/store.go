package stores

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
)

// Spec says which store to open.
type Spec struct {
	Name        string
	ID          uint64   // unique for ever; names files, never the store's name
	Incarnation uint64   // how often the name was created
	Members     []string // server ids of the first replicas
	Wanted      []string // server ids that are to have a replica; nil: Members
	Readers     []string // server ids that are to have one more, which never votes
	HadReaders  bool     // now or earlier
	// Moved says that the replicas were elsewhere once: whoever has none gets one from the others.
	Moved  bool
	SameAs []api.SameAs // what it has in common with the stores that its backup comes from
	Limits api.Limits
}

func (s Spec) group() wal.GroupID { return wal.GroupID{Store: s.ID, Incarnation: s.Incarnation} }

func (s Spec) wanted() []string {
	if s.Wanted == nil {
		return s.Members
	}
	return s.Wanted
}

// holders returns the server ids of all that are to have a replica.
func (s Spec) holders() []string { return append(slices.Clip(s.wanted()), s.Readers...) }

func (s Spec) samePlaces(o Spec) bool {
	return slices.Equal(s.wanted(), o.wanted()) && slices.Equal(s.Readers, o.Readers)
}

// mayHaveLeft reports whether the store's leader may have taken the server's replica out.
func (s Spec) mayHaveLeft(serverID string) bool {
	return s.Moved || s.HadReaders && !slices.Contains(s.Members, serverID)
}

// Store is one event store's replica on this node. Its methods may be called concurrently.
type Store struct {
	spec          Spec
	place         atomic.Pointer[Spec] // as the store's record says now
	silent        atomic.Bool          // the replica is being copied: nobody is told of its leaderships
	machine       *fsm.FSM
	group         *raftnode.Group
	feed          *liveFeed
	batcher       *batcher
	limiter       limiter
	dir           string
	keySets       keySets       // of backups under way
	looking       chan struct{} // slots of waiting reads that look again
	now           func() time.Time
	log           *slog.Logger
	subscriptions dispatcher

	clock    func(members []string) time.Time // see Config, as what follows
	agreed   func() time.Time
	commands func(serverID string) (kind int, heard bool)
	self     string                     // server id of this node
	space    *space                     // of the node
	disk     func(serverID string) Disk // see Config.Disk

	flushes *flushes // shared by all stores of the node
	times   *Times   // those of the node

	flushDue atomic.Bool // a timed flush is to come
	dropped  atomic.Bool // about to be closed because it was dropped; set before waits.gone is closed
	waits    waits
	usage    usage
	woke     bool         // it was opened with a note
	scrubBy  atomic.Int64 // see scrubDue

	examiner  examiner
	comparing comparing
	doubt     func(raftnode.Place) // has the manager find out whether this replica differs from the others

	setAside func(reason error) // hands the damaged replica to the manager; a second caller waits for the first
	aside    atomic.Bool        // about to be closed because it is damaged; set before waits.gone is closed
	damage   error              // guarded by the manager's mu; met by the replica, which is to be closed

	scavenged, givenBack atomic.Uint64 // events and bytes, see maintenance.go
	noHoles              atomic.Bool   // that the file system cannot take space back was told
}

const (
	stateFile = "store.db"
	// damagedFile says why a replica was set aside. While it lies there the replica is not opened:
	// it must not vote with what it has lost.
	damagedFile = "damaged.txt"
)

func openStore(m *Manager, spec Spec, dir string, doze bool) (*Store, error) {
	log := m.cfg.Logger.With("store", spec.Name)
	if reason, err := os.ReadFile(filepath.Join(dir, damagedFile)); err == nil {
		return nil, fmt.Errorf("open store %s: %w: %s", spec.Name, fsm.ErrDamaged, reason)
	}
	s := &Store{spec: spec, now: m.cfg.Now, clock: m.cfg.Clock, agreed: m.cfg.Stamp, log: log, dir: dir, looking: make(chan struct{}, lookAgain), waits: newWaits(), commands: m.cfg.Commands, self: m.cfg.Node.ServerID(), space: &m.space, disk: m.cfg.Disk, flushes: &m.flushes, times: &m.times}
	if err := removeKeySets(dir); err != nil {
		return nil, fmt.Errorf("open store %s: %w", spec.Name, err)
	}
	var once sync.Once // many readers may meet one flaw
	s.setAside = func(reason error) { once.Do(func() { m.damaged(s, dir, reason) }) }
	s.examiner.manager, s.examiner.store = m, s
	s.doubt = func(p raftnode.Place) { m.doubt(s, p) }
	s.subscriptions.store, s.subscriptions.pusher = s, m.cfg.Push
	s.batcher = newBatcher(s, func(entry []byte) (proposal, error) { return s.group.Propose(entry) })
	s.batcher.now = func() uint64 { return s.group.Term() }
	s.SetLimits(spec.Limits)
	onDirty, prior := s.flushSoon, spec.Name == api.ConfigStore
	if prior { // small, and what a node that starts alone knows of its stores: synced at once, before all others
		onDirty = nil
	}
	machine, err := fsm.Open(fsm.Config{
		Path: filepath.Join(dir, stateFile), Store: spec.ID, Incarnation: spec.Incarnation,
		Logger: log, OnFatal: func(err error) {
			if errors.Is(err, fsm.ErrDamaged) {
				s.setAside(err)
				return
			}
			m.cfg.OnFatal(err)
		},
		OnDirty: onDirty, Shared: m.shared, Prior: prior,
		Disk: s.self, OnErasure: func() { m.scrubber.Look(s.spec.scrubbed()) },
	})
	if err != nil {
		return nil, fmt.Errorf("open store %s: %w", spec.Name, err)
	}
	s.machine = machine
	s.usage.applied.Store(s.Applied())
	s.usage.position, s.usage.closed = machine.LastPosition(), make(chan struct{})
	s.Use()
	if n := m.readNote(spec); n != nil {
		s.woke = true
		s.scrubBy.Store(n.Scrub)
	}
	s.feed = newLiveFeed(s, m.cfg.OnCommitted, m.cfg.Listens)
	s.feed.awaitTurn = m.cfg.AwaitTurn
	machine.OnAppend(s.feed.appended)
	opened := make(chan struct{}) // closed when s.group is there for those who are told of leaderships
	defer close(opened)
	s.silent.Store(exists(filepath.Join(dir, joinFile)))
	s.group, err = m.cfg.Node.OpenGroup(raftnode.GroupConfig{
		ID: spec.group(), Name: spec.Name, Dir: dir, Machine: machine, Bootstrap: spec.Members, Join: s.silent.Load(), Quiesce: s.batcher.pause,
		OnDoubt: s.doubt, OnSuspect: s.examiner.begin, Verifier: verifier(spec, machine), Doze: doze && s.woke,
		Prompt: spec.Name == api.ConfigStore, // the node is ready, or not, by who leads it
		OnLeadership: func(l raftnode.Leadership) {
			<-opened
			if s.group == nil {
				return // it was not opened
			}
			s.feed.leads(l)
			s.subscriptions.leads(l)
			if m.cfg.OnLeadership != nil && !s.silent.Load() && !s.group.Dozes() {
				m.cfg.OnLeadership(s, l)
			}
		},
	})
	if err != nil {
		machine.Close()
		return nil, err
	}
	s.place.Store(&spec)
	if spec.Name != api.ConfigStore { // of that one nobody knows it yet: it says so itself
		s.group.Want(spec.wanted(), spec.Readers...)
	}
	return s, nil
}

// Place says where the store's replicas are to be. The store's leader makes it so.
func (s *Store) Place(spec Spec) {
	s.place.Store(&spec)
	s.group.Want(spec.wanted(), spec.Readers...)
}

// Want is Place for a store without a record.
func (s *Store) Want(servers, readers []string) {
	spec := s.spec
	spec.Wanted, spec.Readers = servers, readers
	s.Place(spec)
}

// placed returns the store's spec with the places that its replicas are to have now.
func (s *Store) placed() Spec { return *s.place.Load() }

// Name returns the store's name.
func (s *Store) Name() string { return s.spec.Name }

// Spec returns what the store was opened with.
func (s *Store) Spec() Spec { return s.spec }

// Leadership returns this node's present view of who leads the store.
func (s *Store) Leadership() raftnode.Leadership { return s.group.Leadership() }

// Seen is Leadership for those who only look, see raftnode.Group.Seen.
func (s *Store) Seen() raftnode.Leadership { return s.group.Seen() }

// CutOff reports whether this node reaches no majority of the store's replicas. It is for those who
// want something of the leader, see raftnode.Group.CutOff.
func (s *Store) CutOff() bool { return s.group.CutOff() }

// WaitLeadership returns the first view that ok accepts, or ctx's error.
func (s *Store) WaitLeadership(ctx context.Context, ok func(raftnode.Leadership) bool) (raftnode.Leadership, error) {
	return s.group.WaitLeadership(ctx, ok)
}

// Members returns the server ids of the store's replicas.
func (s *Store) Members() []string { return s.group.Members() }

// Readers returns the server ids of the replicas that never vote. They are not among Members.
func (s *Store) Readers() []string { return s.group.Readers() }

// ReaderLag returns the age of the oldest write that the reader lacks, if this node leads.
func (s *Store) ReaderLag(serverID string) time.Duration { return s.group.ReaderLag(serverID) }

// Lone reports whether no other replica of the store votes.
func (s *Store) Lone() bool { return len(s.Members()) < 2 && !slices.Contains(s.Readers(), s.self) }

// Transfer hands the store's leadership to the member with the server id, or to the best follower
// when it is empty.
func (s *Store) Transfer(to string) error { return s.group.Transfer(to) }

// Near returns nil when the member with the server id is close enough behind to lead at once.
func (s *Store) Near(member string) error { return s.group.Near(member) }

// waits is what ends waiting for events before its time.
type waits struct {
	over, gone <-chan struct{} // closed by end, when nobody is to wait any more, and by leave, when the store is about to be closed
	end, leave func()          // may be called again
}

func newWaits() waits {
	over, gone := make(chan struct{}), make(chan struct{})
	return waits{over: over, gone: gone, end: sync.OnceFunc(func() { close(over) }), leave: sync.OnceFunc(func() { close(gone) })}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// IsClosing reports whether the store is about to be closed here, or is closed. It is true before
// Config.OnClosing is called.
func (s *Store) IsClosing() bool { return isClosed(s.waits.gone) }

// close waits for the Raft group, appends under way, subscriptions and the feed, in this order.
func (s *Store) close() error { return s.closeWith((*fsm.FSM).Close) }

func (s *Store) closeWith(closeMachine func(*fsm.FSM) error) error {
	err := s.group.Close()
	s.keySets.close()
	s.batcher.close()
	s.subscriptions.close()
	s.feed.close()
	if merr := closeMachine(s.machine); err == nil {
		err = merr
	}
	return err
}
