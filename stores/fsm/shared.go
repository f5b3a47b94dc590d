package fsm

import (
	"sync"
	"sync/atomic"

	"github.com/quorate/quorate/internal/watch"
)

// Shared is what the machines of a node have together, so that what a node does at once, and what
// it has open, does not grow with how many machines it has. A nil Shared bounds nothing.
type Shared struct {
	bounds Bounds
	slots  chan struct{} // holds one for each flush that is under way

	granting sync.Mutex    // held while room is made for one machine; the others wait here
	unused   watch.Signal  // a use of a machine has ended, or a place is free
	opens    atomic.Uint64 // counts machines that opened their file: the time by which they are used more and less recently

	unflushed atomic.Int64  // bytes in the memtables of all machines
	relief    chan struct{} // holds one for each machine that is flushed because that is too much
	room      watch.Signal  // unflushed has become less, or a machine has ended

	mu   sync.Mutex    // guards open
	open map[*FSM]bool // machines that have a place
}

// Bounds of a node.
type Bounds struct {
	Flushes int // under way at once; at least 1
	Files   int // state files that are open; at least 1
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
