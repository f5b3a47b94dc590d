package fsm

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/quorate/quorate/internal/base/watch"
)

// Shared is what the machines of a node have together, so that what a node does at once does not
// grow with how many machines it has. A nil Shared bounds nothing.
type Shared struct {
	bounds Bounds
	slots  chan struct{} // holds one for each flush that is under way

	unflushed atomic.Int64  // bytes in the memtables of all machines
	relief    chan struct{} // holds one for each machine that is flushed because that is too much
	room      watch.Signal  // unflushed has become less, or a machine has ended

	mu   sync.Mutex    // guards open
	open map[*FSM]bool // machines that are open
}

// Bounds of a node.
type Bounds struct {
	Flushes int // under way at once; at least 1
	// Unflushed is how many bytes that are not on disk all memtables together hold before the
	// largest are flushed at once. At twice as much appends are to be refused (see Pressure), and
	// at four times applying waits. Above 0.
	Unflushed int64
}

// NewShared returns what machines share that keep to the bounds together.
func NewShared(bounds Bounds) *Shared {
	return &Shared{
		bounds: bounds, slots: make(chan struct{}, bounds.Flushes), relief: make(chan struct{}, bounds.Flushes),
		open: make(map[*FSM]bool),
	}
}

// add notes a machine that was opened.
func (s *Shared) add(f *FSM) {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.open[f] = true
	}
}

// remove forgets a machine that is closed.
func (s *Shared) remove(f *FSM) {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.open, f)
	}
}

// Slot waits for a slot as a flush does, in the order of the calls, and returns what gives it back.
// Its owner must not wait for a flush.
func (s *Shared) Slot() (done func()) {
	s.slots <- struct{}{}
	return func() { <-s.slots }
}

// slot takes a slot, unless the machine waits for no other.
func (f *FSM) slot() (done func()) {
	if f.cfg.Shared == nil || f.cfg.Prior {
		return func() {}
	}
	return f.cfg.Shared.Slot()
}

// What was applied and is not on disk is memory, and work to be done again after a crash. Each
// machine bounds its own (maxMemtable), and the node that of all together: beyond Bounds.Unflushed
// the largest memtables are flushed without being asked.

// waitAt times Bounds.Unflushed is where applying waits, so Pressure is 1 there.
const waitAt = 4

// account notes how much the memtables hold. mu is held.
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

// Unflushed returns how many bytes all machines have applied that are not in their files yet.
func (s *Shared) Unflushed() int64 { return s.unflushed.Load() }

// notifyRoom has waitRoom look again.
func (s *Shared) notifyRoom() {
	if s != nil {
		s.room.Notify()
	}
}

// pressure is Pressure of all machines together.
func (s *Shared) pressure() float64 {
	if s == nil {
		return 0
	}
	return float64(s.unflushed.Load()) / float64(waitAt*s.bounds.Unflushed)
}

// waitRoom waits while the memtables of all machines hold too much. Flushes do not wait for those
// who apply, so it ends.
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

// ended reports whether nothing is applied any more.
func (f *FSM) ended() bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.failed != nil || f.closed
}

// relieve flushes the largest memtables while all together hold too much, one machine for each
// slot.
func (s *Shared) relieve() {
	for s != nil && s.unflushed.Load() > s.bounds.Unflushed {
		select {
		case s.relief <- struct{}{}:
		default:
			return // it is going on
		}
		f := s.largest()
		if f == nil || !f.kick(func() { <-s.relief; s.relieve() }) {
			<-s.relief
			return
		}
	}
}

// largest returns the machine that holds most and is not being flushed in the background; nil:
// there is none.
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
