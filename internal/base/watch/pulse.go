package watch

import (
	"context"
	"sync"
	"sync/atomic"
	"time"
)

// Pulse counts the pauses of the process, as on a frozen machine. It goes by the wall clock, since the monotonic one
// stands still while a machine is suspended.
type Pulse struct {
	longest time.Duration

	mu     sync.Mutex   // held during a beat
	last   atomic.Int64 // the time of the last beat, in Unix nanoseconds
	pauses atomic.Uint64
}

// NewPulse returns a Pulse that counts the pauses that take longer than longest. It needs a goroutine that runs Take.
func NewPulse(longest time.Duration) *Pulse {
	p := &Pulse{longest: longest}
	p.last.Store(time.Now().UnixNano())
	return p
}

// Take shows that the process is running, until ctx is done.
func (p *Pulse) Take(ctx context.Context) {
	for ; ctx.Err() == nil; Pause(ctx, p.longest/3) {
		p.beat()
	}
}

// Pauses returns how many there have been. That includes one that has just ended, whether or not Take has run since.
func (p *Pulse) Pauses() uint64 {
	if p.isLate(time.Now()) {
		p.beat()
	}
	return p.pauses.Load()
}

func (p *Pulse) isLate(now time.Time) bool {
	return time.Duration(now.UnixNano()-p.last.Load()) > p.longest
}

func (p *Pulse) beat() {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.isLate(now) {
		p.pauses.Add(1) // first, so that a caller that sees the new beat also sees the pause
	}
	p.last.Store(now.UnixNano())
}
