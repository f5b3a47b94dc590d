package server

import (
	"sync"
	"time"
)

const (
	pausedAfter = 4 * tickCalm           // a longer gap between two ticks means that the process has not run
	settleFor   = 250 * time.Millisecond // with loginWait, still less than the time to the server's first PING
)

// resumption keeps clients out for a moment after the process was paused, so that the server has dropped their old
// connections when they subscribe again. DESIGN.md has the reason.
type resumption struct {
	mu           sync.Mutex // guards what follows
	ran, settled time.Time
}

// note records that the process runs, and returns how long a client has to wait.
func (r *resumption) note() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := time.Now()
	if !r.ran.IsZero() && now.Sub(r.ran) > pausedAfter {
		r.settled = now.Add(settleFor)
	}
	r.ran = now
	return max(0, r.settled.Sub(now))
}
