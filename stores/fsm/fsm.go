package fsm

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"

	fsys "github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/stores/fsm/runs"
)

// Config is what an FSM needs.
type Config struct {
	Path               string // of the bbolt file
	Store, Incarnation uint64 // written at creation, checked at open
	Disk               string // identifies this replica's disk; see Scrubbed
	Logger             *slog.Logger
	OnFatal            func(error) // called once if a commit fails; nothing is applied afterwards; default: panic
	// OnDirty is called when a batch is applied while everything before it was synced. The owner must call
	// Flush soon, because unflushed data takes memory and must be reapplied after a crash. OnDirty must not
	// block. If it is nil, every batch is synced at once.
	OnDirty func()
	// OnErasure is called when Gone().Urgent() has changed, or the file was replaced. It must not block,
	// nor call the FSM.
	OnErasure func()
	// OnApplied is called whenever Glance may have changed: entries were applied, or the file was written
	// to or replaced. It must not block, nor call the FSM.
	OnApplied func()
	// Shared holds the limits that the node's FSMs share: their flushes take turns. If it is nil, this FSM
	// never waits for another.
	Shared *Shared
	// Prior marks the FSM that all others wait for. It is exempt from waiting for Shared.
	Prior bool

	readOnly bool // see Salvage
}

// FSM is the state machine of one store. Apply and Restore are called by one goroutine, raft's;
// everything else may be called concurrently.
//
// Locks are taken in the order sweep.mu, turn, a slot of Shared, file, flushing, applying, mu.
type FSM struct {
	cfg      Config
	onAppend func(term uint64, stream string, first, last uint64)

	// file guards db, reserved, and the opening and closing of snapshot streams. Restore, grow and Close lock
	// it exclusively to replace the file.
	file     sync.RWMutex
	release  func()   // file.RUnlock, which would be allocated for each use
	db       *bolt.DB // nil after Close; see acquire
	reserved int64    // address space reserved for the file's memory map

	turn     sync.Mutex // held by the one flush that runs or waits for a slot
	flushing sync.Mutex // held while writing to the file, by a flush or a step of scavenging

	// guards applier, reader and the unpublished part of the active memtable; held for a whole batch, and
	// briefly by a flush
	applying sync.Mutex
	applier  applier
	reader   *disk // the applier's read transaction, open from one flush to the next; nil until it is needed

	mu       sync.RWMutex // guards what follows
	room     *sync.Cond   // uses mu; signalled when a flush ends
	state    state
	active   *memtable    // what was applied since the last flush began; nil if nothing was
	frozen   *memtable    // what is being flushed
	dirty    bool         // there is something that no flush has begun to write
	kicked   bool         // a flush runs in the background
	changed  watch.Signal // signalled when events are appended or the state is restored
	moved    watch.Signal // signalled when the applied index changes
	failed   error        // the first fatal error
	closed   bool
	files    uint64 // how often the file was replaced by another replica's
	scrubbed Scrubbed
	// replacing counts the callers of lockFile that wait for or hold the file. While it is above 0, no
	// snapshot stream is opened.
	replacing int
	streams   map[*snapshotStream]struct{}

	background    sync.WaitGroup // flushes in the background
	stopped       atomic.Bool    // see StopApplying
	reportedFatal atomic.Bool    // OnFatal was called
	uses          atomic.Uint64  // calls of acquire
	pending       atomic.Uint64  // bytes in the active memtable
	held          atomic.Uint64  // bytes in the frozen memtable
	restoring     atomic.Int32   // caches whether a restore is in progress; see restore.go
	backedUp      atomic.Bool    // a backup has asked for changed keys; see keylog.go

	sweep sweep // progress of scavenging and expiry

	folder   fsys.Folder             // of the state file, for restores
	bounds   runs.Bounds             // limits on the merge work that one flush does
	hookStep func(step string) error // tests: called at each step of a flush; an error simulates a crash there
	hookRead func()                  // tests: called while a readTx is open
	hookFull func()                  // tests: called with mu held by an apply that is about to wait for room
}

var _ raft.BatchingFSM = (*FSM)(nil)

const (
	lockWait      = time.Second
	restoreSuffix = ".restore"
)

// Open opens the store's file, or creates it. A file of another store or incarnation, or one that
// bbolt finds broken, is ErrDamaged.
func Open(cfg Config) (*FSM, error) {
	if cfg.Logger == nil {
		cfg.Logger = slog.New(slog.DiscardHandler)
	}
	if cfg.OnFatal == nil {
		cfg.OnFatal = func(err error) { panic(err) }
	}
	if cfg.OnErasure == nil {
		cfg.OnErasure = func() {}
	}
	if cfg.OnApplied == nil {
		cfg.OnApplied = func() {}
	}
	if !cfg.readOnly { // an interrupted restore leaves a partial file; the state file is still the old one
		if err := os.Remove(cfg.Path + restoreSuffix); err != nil && !errors.Is(err, os.ErrNotExist) {
			return nil, err
		}
	}
	f := &FSM{
		cfg:     cfg,
		folder:  fsys.Dir(filepath.Dir(cfg.Path)),
		bounds:  runs.UsualBounds,
		streams: make(map[*snapshotStream]struct{}),
	}
	f.room, f.release = sync.NewCond(&f.mu), f.file.RUnlock
	f.sweep.limit, f.sweep.least = sweepEvents, holesAt
	f.sweep.space = func() (free, total uint64) { return fsys.Space(filepath.Dir(f.cfg.Path)) }
	file, err := openFile(cfg.Path, cfg)
	if err != nil {
		return nil, err
	}
	f.db, f.state, f.reserved, f.scrubbed = file.db, file.st, file.reserved, file.scrubbed
	cfg.Shared.add(f)
	return f, nil
}

// ErrClosed is returned by an FSM after Close.
var ErrClosed = berrors.ErrDatabaseNotOpen

// acquire locks the file for a reader or a writer. On success, the caller must call release when done.
// After Close it returns ErrClosed.
func (f *FSM) acquire() (release func(), err error) {
	f.uses.Add(1)
	return f.acquireUncounted()
}

// acquireUncounted is like acquire, but does not increment Uses.
func (f *FSM) acquireUncounted() (release func(), err error) {
	f.file.RLock()
	if f.db == nil {
		f.file.RUnlock()
		return nil, fmt.Errorf("state machine %s: %w", f.cfg.Path, ErrClosed)
	}
	return f.release, nil
}

// Uses counts how often the file was accessed. While the count is unchanged, so is the result of Info.
func (f *FSM) Uses() uint64 { return f.uses.Load() }

// stateFile is an open file.
type stateFile struct {
	db       *bolt.DB
	st       state
	reserved int64
	scrubbed Scrubbed
}

func openFile(path string, cfg Config) (file stateFile, err error) {
	var db *bolt.DB
	var st state
	open := func(size int64) (err error) {
		db, err = openBolt(path, &bolt.Options{
			FreelistType: bolt.FreelistMapType, InitialMmapSize: int(size), ReadOnly: cfg.readOnly,
		})
		return err
	}
	file.reserved = reserve(path)
	for err = open(file.reserved); errors.Is(err, syscall.ENOMEM) &&
		file.reserved > leastReserve; err = open(file.reserved) {
		file.reserved /= 2 // address space is limited, so try a smaller map
	}
	if err != nil {
		return stateFile{}, err
	}
	empty := false
	err = within(db, false, func(tx *bolt.Tx) error {
		empty = tx.Bucket(bucketMeta) == nil
		if empty {
			return nil
		}
		if err := check(tx, cfg.Store, cfg.Incarnation); err != nil {
			return err
		}
		d, err := openDisk(tx)
		if err == nil {
			st, file.scrubbed = d.st, readScrubbed(tx.Bucket(bucketMeta), cfg.Disk)
			st.keySum = d.keySum()
		}
		return err
	})
	if err == nil && empty {
		err = within(db, true, func(tx *bolt.Tx) error { return create(tx, cfg.Store, cfg.Incarnation) })
	}
	if err != nil {
		db.Close()
		return stateFile{}, fmt.Errorf("%s: %w", path, err)
	}
	file.db, file.st = db, st
	return file, nil
}

// Close syncs what is applied and closes the file. Nothing is applied afterwards. Snapshots that
// are being read end with ErrSnapshotAborted.
func (f *FSM) Close() error { return f.close(0) }

// leftToLog is how many bytes CloseLogged may leave unflushed.
const leftToLog = 16 << 10

// CloseLogged is Close for an FSM whose log is kept. It skips the flush if little is unsynced; those
// entries are reapplied at the next start, as after a crash. Otherwise thousands of FSMs closing together
// would keep a disk busy for a minute.
func (f *FSM) CloseLogged() error { return f.close(leftToLog) }

// close flushes and closes the file. If more is not 0, it skips the flush when at most that many bytes are
// unsynced.
func (f *FSM) close(more uint64) error {
	f.mu.Lock()
	failed := f.failed != nil
	f.mu.Unlock()
	var err error
	if !failed && (more == 0 || f.unsynced() > more) { // a failure was already reported to OnFatal
		err = f.Flush()
	}
	f.mu.Lock()
	f.closed = true
	f.mu.Unlock()
	f.cfg.Shared.notifyRoom()
	f.background.Wait()
	defer f.lockFile()()
	f.applying.Lock()
	defer f.applying.Unlock()
	f.dropReader()
	f.mu.Lock()
	f.account(0, 0) // a failed FSM discards its unflushed data
	f.mu.Unlock()
	if f.db == nil {
		return err
	}
	db := f.db
	f.db = nil
	f.cfg.Shared.remove(f)
	return errors.Join(err, db.Close())
}

// dropReader ends the applier's transaction. applying is held.
func (f *FSM) dropReader() {
	if f.reader != nil {
		if err := f.reader.tx.Rollback(); err != nil {
			f.cfg.Logger.Error("end a read transaction", "error", err)
		}
		f.reader = nil
	}
}

func (f *FSM) hook(step string) error {
	if f.hookStep == nil {
		return nil
	}
	return f.hookStep(step)
}

// fail stops the replica, because its state differs from the log or cannot be written. OnFatal receives
// only the first error.
func (f *FSM) fail(err error) {
	f.end(err)
	if f.reportedFatal.CompareAndSwap(false, true) {
		f.cfg.OnFatal(fmt.Errorf("state machine %s: %w", f.cfg.Path, f.failure()))
	}
}

// end is like fail, but does not call OnFatal yet. After it, nothing is applied or written.
func (f *FSM) end(err error) {
	f.mu.Lock()
	if f.failed == nil {
		f.failed = err
		f.room.Broadcast()
	}
	f.mu.Unlock()
	f.cfg.Shared.notifyRoom()
}

// failure returns the error that stopped the replica, or nil.
func (f *FSM) failure() error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.failed
}

// OnAppend sets the callback for appended events. fn receives the term of the entry, the stream, and the
// first and last position. The stream's name is valid only during the call. fn is called in position order
// from the applying goroutine, once the events can be read and their entry is durable in the logs of a
// majority. Call OnAppend before entries are applied.
func (f *FSM) OnAppend(fn func(term uint64, stream string, first, last uint64)) { f.onAppend = fn }

// Applied returns index and term of the last entry whose effects are visible.
func (f *FSM) Applied() (index, term uint64) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.applied, f.state.term
}

// Kinds returns the highest kind of command that was in an entry so far.
func (f *FSM) Kinds() int {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return int(f.state.kinds)
}

// Changed returns a channel that is closed when events are appended or erased after the call.
func (f *FSM) Changed() <-chan struct{} { return f.changed.Next() }

// WaitApplied returns nil once the entry with the index is applied, or ctx's error.
func (f *FSM) WaitApplied(ctx context.Context, index uint64) error {
	return f.wait(ctx, func(s state) bool { return s.applied >= index })
}

// WaitPosition returns nil once the event with the position is applied, or ctx's error.
func (f *FSM) WaitPosition(ctx context.Context, position uint64) error {
	return f.wait(ctx, func(s state) bool { return s.position >= position })
}

func (f *FSM) wait(ctx context.Context, ok func(state) bool) error {
	return f.moved.Wait(ctx, func() bool {
		f.mu.RLock()
		defer f.mu.RUnlock()
		return ok(f.state)
	})
}

// announce makes st the visible state. mu is held.
func (f *FSM) announce(st state) {
	if st.gone.Urgent() != f.state.gone.Urgent() {
		f.cfg.OnErasure()
	}
	if st.position != f.state.position || st.gone.Erasures != f.state.gone.Erasures {
		f.changed.Notify()
	}
	f.state = st
	f.moved.Notify()
	f.cfg.OnApplied()
}

// Snapshot returns a snapshot marker. Once the snapshot marker is persisted, the state is synced, and raft
// may truncate its log up to this point. A replica that has failed or stopped takes no snapshot.
func (f *FSM) Snapshot() (raft.FSMSnapshot, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.failed == nil && f.stopped.Load() {
		return nil, errStopped
	}
	return snapshotMarker{f}, f.failed
}

// snapshotMarker stands for a state that includes at least the entries applied when it was created.
type snapshotMarker struct{ f *FSM }

// Persist syncs the state. raft calls it while continuing to apply entries.
func (m snapshotMarker) Persist(sink raft.SnapshotSink) error {
	if err := m.f.Flush(); err != nil {
		return err
	}
	return sink.Close()
}

func (snapshotMarker) Release() {}

var _ io.Closer = (*FSM)(nil)
