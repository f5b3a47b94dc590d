package replica

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/base/timing"
)

// CloseReason is the reason why a replica closes. It determines the error that waiting requests receive.
type CloseReason uint32

const (
	Stopping CloseReason = iota + 1 // the node stops, the replica moves away, or it is damaged
	Dropped                         // the store was deleted
	Sleeping                        // the store falls asleep
)

// lifetime tracks when a replica was last used, and whether it is closing.
type lifetime struct {
	lastUse atomic.Int64 // a timing.Moment
	holds   atomic.Int32 // see KeepAwake

	waitsOver, life   context.Context // done after EndWaits and after BeginClose, respectively
	endWaits, endLife context.CancelFunc
	reason            atomic.Uint32 // a CloseReason; set before life is done
	done              chan struct{} // closed by Close
}

func (l *lifetime) begin() {
	l.waitsOver, l.endWaits = context.WithCancel(context.Background())
	l.life, l.endLife = context.WithCancel(context.Background())
	l.done = make(chan struct{})
}

// Use keeps the store awake for a while, or open for reads if it sleeps.
func (l *lifetime) Use() { l.lastUse.Store(int64(timing.Now())) }

// KeepAwake is like Use, but lasts until done is called.
func (l *lifetime) KeepAwake() (done func()) {
	l.holds.Add(1)
	return func() {
		l.Use()
		l.holds.Add(-1)
	}
}

// KeepOpen is KeepAwake for work that does not count as a use.
func (l *lifetime) KeepOpen() (done func()) {
	l.holds.Add(1)
	return func() { l.holds.Add(-1) }
}

// Unused returns the time since the last use, which is negative during KeepAwake.
func (l *lifetime) Unused() time.Duration {
	if l.holds.Load() > 0 {
		return -1
	}
	return timing.Now().Since(timing.Moment(l.lastUse.Load()))
}

// EndWaits answers waiting reads as if they had timed out. Later reads do not wait at all.
func (l *lifetime) EndWaits() { l.endWaits() }

// WaitsEnded reports whether EndWaits was called.
func (l *lifetime) WaitsEnded() bool { return l.waitsOver.Err() != nil }

// BeginClose ends the reads that wait, and the checks for damage. The first call's reason is kept. It does
// not block.
func (l *lifetime) BeginClose(why CloseReason) {
	l.reason.CompareAndSwap(0, uint32(why))
	l.endLife()
}

func (l *lifetime) closeReason() CloseReason { return CloseReason(l.reason.Load()) }

// IsClosing reports whether BeginClose was called.
func (l *lifetime) IsClosing() bool { return l.life.Err() != nil }

// Slept reports whether the replica closes, or has closed, because its store sleeps.
func (l *lifetime) Slept() bool { return l.closeReason() == Sleeping }

// Closed returns a channel that is closed when Close is done.
func (l *lifetime) Closed() <-chan struct{} { return l.done }

// Asleep reports whether the store sleeps: this replica is open for reads only, or was closed.
func (s *core) Asleep() bool { return s.Group.IsReadOnly() || s.Slept() }
