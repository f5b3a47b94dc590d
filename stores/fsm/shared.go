package fsm

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quorate/quorate/internal/base/watch"
)

// Shared holds the limits that a node's FSMs share, so that the node's concurrent work does not grow with
// the number of FSMs. A nil Shared limits nothing.
type Shared struct {
	bounds Bounds
	slots  chan struct{} // holds a token for each flush in progress

	unflushed atomic.Int64  // bytes in the memtables of all FSMs
	relief    chan struct{} // holds a token for each FSM that relieve is flushing
	room      watch.Signal  // signalled when unflushed decreases or an FSM stops

	mu   sync.Mutex    // guards open
	open map[*FSM]bool // FSMs that are open
}

// Bounds are the limits for a whole node.
type Bounds struct {
	Flushes int // concurrent flushes; at least 1
	// Unflushed is the total size of all memtables, in bytes, above which the largest are flushed at once.
	// At twice this size appends should be refused (see Pressure), and at four times applying waits. It
	// must be above 0.
	Unflushed int64
	// Overdue calls do once a flush has waited too long for a batch to be applied, unless stop is called first. The
	// flush then continues without its slot, or a few stores with costly batches would hold them all. It may be nil.
	Overdue func(do func()) (stop func() bool)
}

// NewShared returns a Shared that enforces the bounds across all FSMs that use it.
func NewShared(bounds Bounds) *Shared {
	return &Shared{
		bounds: bounds, slots: make(chan struct{}, bounds.Flushes), relief: make(chan struct{}, bounds.Flushes),
		open: make(map[*FSM]bool),
	}
}

// add registers an FSM that was opened.
func (s *Shared) add(f *FSM) {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.open[f] = true
	}
}

// remove unregisters an FSM that was closed.
func (s *Shared) remove(f *FSM) {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, f)
	}
}

// Slot waits for a flush slot, in call order, and returns a function that releases it. The holder must not
// wait for a flush.
func (s *Shared) Slot() (done func()) {
	s.slots <- struct{}{}
	return func() { <-s.slots }
}

// slot takes a flush slot, unless the FSM has no Shared, or has priority (Config.Prior). done may be called again.
func (f *FSM) slot() (done func()) {
	if f.cfg.Shared == nil || f.cfg.Prior {
		return func() {}
	}
	return sync.OnceFunc(f.cfg.Shared.Slot())
}

// awaitBatch locks applying. It gives the slot back if that is overdue.
func (f *FSM) awaitBatch(giveBack func()) {
	if f.applying.TryLock() {
		return
	}
	if s := f.cfg.Shared; s != nil && s.bounds.Overdue != nil {
		defer s.bounds.Overdue(giveBack)()
	}
	f.applying.Lock()
}

// Unflushed data takes memory, and must be reapplied after a crash. Each FSM limits its own (maxMemtable),
// and the node limits the total: above Bounds.Unflushed, the largest memtables are flushed automatically.

// Applying waits once the memtables hold waitAt times Bounds.Unflushed. Pressure is 1 at that size.
const waitAt = 4

// account records how much the memtables hold. mu is held.
func (f *FSM) account(pending, held uint64) {
	before := f.unsynced()
	f.pending.Store(pending)
	f.held.Store(held)
	f.cfg.Shared.count(int64(pending+held) - int64(before))
}

func (s *Shared) count(more int64) {
	if s == nil || more == 0 {
		return
	}
	s.unflushed.Add(more)
	if more < 0 {
		s.notifyRoom()
	}
}

// Unflushed returns how many bytes all FSMs have applied that are not in their files yet.
func (s *Shared) Unflushed() int64 { return s.unflushed.Load() }

// notifyRoom wakes waitRoom to check again.
func (s *Shared) notifyRoom() {
	if s != nil {
		s.room.Notify()
	}
}

// pressure is like FSM.Pressure, but for all FSMs together.
func (s *Shared) pressure() float64 {
	if s == nil {
		return 0
	}
	return float64(s.unflushed.Load()) / float64(waitAt*s.bounds.Unflushed)
}

// waitRoom blocks while the memtables of all FSMs hold too much. It cannot deadlock, because flushes do not
// wait for the goroutines that are blocked here.
func (s *Shared) waitRoom(f *FSM) {
	for s.pressure() > 1 {
		room := s.room.Next()
		s.relieve()
		if s.pressure() <= 1 || f.ended() {
			return
		}
		<-room
	}
}

// ended reports whether the FSM has stopped applying entries.
func (f *FSM) ended() bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.failed != nil || f.closed
}

// relieve flushes the largest memtables while the total is too high, at most one FSM per slot.
func (s *Shared) relieve() {
	for s != nil && s.unflushed.Load() > s.bounds.Unflushed {
		select {
		case s.relief <- struct{}{}:
		default:
			return // enough flushes are already running
		}
		f := s.largest()
		if f == nil || !f.kick(func() { <-s.relief; s.relieve() }) {
			<-s.relief
			return
		}
	}
}

// largest returns the FSM with the most unflushed data that is not being flushed in the background, or nil.
func (s *Shared) largest() (most *FSM) {
	s.mu.Lock()
	open := slices.Collect(maps.Keys(s.open))
	s.mu.Unlock()
	for _, f := range open {
		if n := f.unsynced(); n > 0 && (most == nil || n > most.unsynced()) && f.kickable() {
			most = f
		}
	}
	return most
}

func (f *FSM) kickable() bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return !f.kicked && !f.closed && f.failed == nil
}
