package httpapi

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/watch"
)

const (
	pulseEvery = 250 * time.Millisecond
	longPause  = configsvc.UnnoticedPause
	// catchUpTime bounds the wait of requests after a pause.
	catchUpTime = 5 * time.Second
)

// pauses notices that the process has been stopped, as on a frozen machine. The node may then have missed that a
// token was revoked, and the requests that have queued meanwhile would be served before it hears of that.
type pauses struct {
	catchUp func(context.Context) bool // brings the node's users up to date

	mu     sync.Mutex // guards what follows
	last   time.Time  // of the last pulse
	behind bool       // there was a pause, and no catchUp has begun since

	turn   sync.Mutex  // held during catchUp
	failed atomic.Bool // the node has not caught up since a pause, and keeps trying
}

// watch takes the pulse until ctx is done.
func (p *pauses) watch(ctx context.Context) {
	for watch.Pause(ctx, pulseEvery) == nil {
		p.pulse(false)
	}
}

// pulse reports whether the node is behind. If the caller catches up, it is not any more.
func (p *pauses) pulse(catchesUp bool) (behind bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now().Round(0) // the monotonic clock stands still while a machine is suspended
	behind = p.behind || !p.last.IsZero() && now.Sub(p.last) > longPause
	p.last, p.behind = now, behind && !catchesUp
	return behind
}

// await returns once the node has caught up after its last pause, or has tried for catchUpTime.
func (p *pauses) await(ctx context.Context) {
	p.turn.Lock()
	defer p.turn.Unlock()
	if !p.failed.Load() && p.pulse(true) && !p.try(ctx) {
		p.failed.Store(true)
		go func() { // ends with ctx
			for ctx.Err() == nil && p.failed.Load() {
				p.failed.Store(!p.try(ctx))
			}
		}()
	}
}

func (p *pauses) try(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpTime)
	defer cancel()
	return watch.Poll(ctx, pulseEvery, func() bool { return p.catchUp(ctx) }) == nil
}
