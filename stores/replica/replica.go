package replica

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/schema"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// Host is what the replicas of one node share.
type Host struct {
	Node    *raftnode.Node
	Space   *Space
	Shared  *fsm.Shared
	Times   Times
	OnFatal func(error) // receives a failed write or fsync
	Logger  *slog.Logger
	Schemas *schema.Registry

	// CheckUpgraded refuses a new feature while the cluster's upgrade is unfinished. If it is nil, none is refused.
	CheckUpgraded func(feature string) *api.Error
	// Disk returns what another node reports about its data disk. If it is nil, all disks have room.
	Disk func(serverID string) Disk
	Now  func() time.Time
	// Clock returns the time of the slowest clock among this node and the servers with the ids. The age of
	// events is measured against it. Default: Now.
	Clock func(members []string) time.Time
	Stamp func() time.Time // returns the time that events get

	flushes flushes
}

// NewHost returns a host with the system's clock. measure returns the size of the data disk. reserve is how
// many of its bytes are to stay free; 0 derives it from the disk's size, and a negative value disables it.
func NewHost(node *raftnode.Node, measure func() (free, total uint64), reserve int64) *Host {
	shared := fsm.NewShared(fsm.Bounds{
		Flushes: flushSlots, Unflushed: unflushed,
		Overdue: func(do func()) func() bool { return time.AfterFunc(batchWait, do).Stop },
	})
	return &Host{
		Node: node, Shared: shared, Space: NewSpace(measure, reserve, shared.Unflushed),
		Now: time.Now, Stamp: time.Now, Logger: slog.New(slog.DiscardHandler), Schemas: new(schema.Registry),
	}
}

// Config says which replica to open, and how it reaches its owner.
type Config struct {
	Spec     Spec
	Dir      string // the replica's folder, which exists
	Join     bool   // the replica gets its state from other nodes, and never bootstraps the group
	ReadOnly bool   // the replica opens for reads only, if its store sleeps

	// Finding is the last value that OnFinding received. OnFinding may be nil.
	Finding   Finding
	OnFinding func(Finding)

	// OnLeadership receives every change of leadership, in order.
	OnLeadership func(raftnode.Leadership)
	// OnCommitted receives the events appended while this replica leads, in position order; it may
	// be nil.
	OnCommitted func([]api.Event)
	// AwaitTurn blocks until this term's live events can be published without overtaking those of the former
	// leader. It may be nil.
	AwaitTurn func(term uint64)
	// Listens reports whether OnCommitted currently needs the stream's events. It must not block. If it is
	// nil, all events are needed.
	Listens func(stream string) bool

	OnGone     func() // events may have been deleted, truncated or expired
	OnErasure  func() // an erasure was applied
	OnApplied  func() // see fsm.Config
	OnRestored func() // a backup was restored into the store
	// OnDamage asks the owner to close the replica, see [Replica.Damage]. Close waits for the goroutine
	// that calls OnDamage.
	OnDamage func()
	// Irreparable returns why the owner could not replace a damaged replica, or "".
	Irreparable func() string
	// MovedItems returns the records of an event in replicas that have moved away, and whether there is
	// such a replica. It may be nil.
	MovedItems func(ctx context.Context, position uint64) (items [][]byte, exists bool)
	// Ask sends a request about this replica's membership to the store's leader.
	Ask func(context.Context, raftnode.Wish) (raftnode.Standing, error)
}

// Files in a replica's folder.
const (
	StateFile = "store.db"
	// DamagedFile records why a replica was set aside. While the file exists the replica is not opened,
	// because it must not vote after losing data.
	DamagedFile = "damaged.txt"
)

// Replica is this node's copy of one event store. Its methods may be called concurrently.
type Replica struct {
	*core
	*reader
	*writer
	// OpenedAt is the applied index and last position that Open found in the state file.
	OpenedAt struct{ Applied, Position uint64 }

	feed      *liveFeed
	comparing comparing

	scavenged, givenBack atomic.Uint64 // events and bytes, see maintenance.go
	noHoles              atomic.Bool   // set once the warning is logged that the file system cannot punch holes
	noRoom               atomic.Bool   // the same for a disk that is too full to scavenge, until a round succeeds
}

// core is what reads and writes have in common: the group, its state, and whether they are sound.
type core struct {
	Machine *fsm.FSM
	Group   *raftnode.Group
	Log     *slog.Logger

	host     *Host
	cfg      Config
	spec     Spec                 // the spec that the replica was opened with
	place    atomic.Pointer[Spec] // the spec with the store's current placement
	self     string               // the server id of this node
	flushDue atomic.Bool          // a timed flush is scheduled
	lifetime

	checks   checks
	examiner examiner
	doubts   doubts
	finding  finding
	damaged  sync.Once
	damage   atomic.Pointer[error]
}

// reader answers reads from this replica's state.
type reader struct {
	*core
	keySets keySets       // snapshots of the keys, for backups in progress
	looking chan struct{} // semaphore for waiting reads that check for new events; see lookAgain
}

// writer turns appends and changes into Raft entries, while this replica leads.
type writer struct {
	*core
	batcher *batcher
	limiter limiter
	schema  schemaCheck
}

// New returns a replica that is not open yet. The functions of cfg are called only once Open is called, so
// the owner can first set up what they refer to.
func New(host *Host, cfg Config) *Replica {
	c := &core{
		Log: host.Logger.With("store", cfg.Spec.Name), host: host, cfg: cfg, spec: cfg.Spec, self: host.Node.ServerID(),
	}
	c.lifetime.begin()
	c.examiner.store, c.doubts.store = c, c
	c.finding.now = cfg.Finding
	c.place.Store(&c.spec)
	s := &Replica{core: c, reader: &reader{core: c, looking: make(chan struct{}, lookAgain)}, writer: &writer{core: c}}
	s.batcher = newBatcher(s.writer, func(entry []byte) (proposal, error) {
		if fsm.Upgraded(entry) && s.checkUpgraded() != nil {
			fsm.Downgrade(entry)
		}
		return c.Group.Propose(entry)
	})
	s.batcher.now = func() uint64 { return c.Group.Term() }
	s.feed = newLiveFeed(s)
	s.SetLimits(cfg.Spec.Limits)
	return s
}

// Open opens the state file and the Raft group. After an error there is nothing to close.
func (s *Replica) Open() error {
	if err := s.openMachine(); err != nil {
		return fmt.Errorf("open store %s: %w", s.Name(), err)
	}
	s.Use()
	s.OpenedAt.Applied, s.OpenedAt.Position = s.Applied(), s.Machine.LastPosition()
	s.Machine.OnAppend(s.feed.appended)
	opened := make(chan struct{}) // closed when s.Group is set
	defer close(opened)
	isConfig := s.Name() == api.ConfigStore
	var err error
	s.Group, err = s.host.Node.OpenGroup(raftnode.GroupConfig{
		ID: s.spec.Group(), Name: s.Name(), Dir: s.cfg.Dir, Machine: s.Machine, Bootstrap: s.spec.Members,
		Join: s.cfg.Join, ReadOnly: s.cfg.ReadOnly, Quiesce: s.batcher.pause, OnDoubt: s.Doubt,
		OnSuspect: s.Examine, Verifier: Verifier(s.spec, s.Machine),
		Prompt: isConfig, // the node's readiness depends on this store having a leader
		OnLeadership: func(l raftnode.Leadership) {
			<-opened
			if s.Group != nil {
				s.feed.leads(l)
				s.cfg.OnLeadership(l)
			}
		},
	})
	if err != nil {
		s.Machine.Close()
		return err
	}
	s.checks.allow(true)
	s.resumeChecks()
	if !isConfig { // the config store's placement comes from its own events; see Want
		s.Place(s.spec)
	}
	return nil
}

func (s *Replica) openMachine() (err error) {
	if reason, err := os.ReadFile(filepath.Join(s.cfg.Dir, DamagedFile)); err == nil {
		return fmt.Errorf("%w: %s", fsm.ErrDamaged, reason)
	}
	if err := removeKeySets(s.cfg.Dir); err != nil {
		return err
	}
	onDirty, prior := s.flushSoon, s.Name() == api.ConfigStore
	// The config store is flushed at once and with priority. It is small, and a node that starts alone learns
	// of its stores from it.
	if prior {
		onDirty = nil
	}
	s.Machine, err = fsm.Open(fsm.Config{
		Path: filepath.Join(s.cfg.Dir, StateFile), Store: s.spec.ID, Incarnation: s.spec.Incarnation, Disk: s.self,
		Logger: s.Log, OnDirty: onDirty, Shared: s.host.Shared, Prior: prior,
		OnErasure: s.cfg.OnErasure, OnApplied: s.cfg.OnApplied,
		OnFatal: func(err error) {
			if errors.Is(err, fsm.ErrDamaged) {
				s.SetAside(err)
			} else {
				s.host.OnFatal(err)
			}
		},
	})
	return err
}

// PauseWrites returns when no entry is in flight, or after a second. Later writes wait until resume
// is called.
func (s *Replica) PauseWrites() (resume func()) { return s.batcher.pause() }

// applyGrace is how long a closing replica continues to apply entries. Thousands of costly conditions can take minutes,
// and the node's configuration waits for a deleted store to close.
const applyGrace = 2 * time.Second

// StopWrites closes the Raft group, and waits until every write is answered. The state can still be
// read. Close follows.
func (s *Replica) StopWrites() error {
	s.BeginClose(Stopping)
	s.checks.allow(false)
	defer time.AfterFunc(applyGrace, s.Machine.StopApplying).Stop()
	err := s.Group.Close()
	s.checks.running.Wait()
	s.keySets.close()
	s.batcher.close()
	return err
}

// Close closes the state file after StopWrites. If flush is false, unflushed entries stay in the log until
// the next Open.
func (s *Replica) Close(flush bool) error {
	defer close(s.done)
	s.feed.close()
	if flush {
		return s.Machine.Close()
	}
	return s.Machine.CloseLogged()
}
