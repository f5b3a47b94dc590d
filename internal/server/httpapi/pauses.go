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
	catchUpEvery = 250 * time.Millisecond
	// catchUpTime bounds the wait of requests after a pause.
	catchUpTime = 5 * time.Second
	backlogTime = 10 * time.Second
)

// pauses notices that the process has been stopped, as on a frozen machine. The node may then have missed that a
// token was revoked, and the requests that have queued meanwhile would be served before it hears of that.
type pauses struct {
	catchUp func(context.Context) bool // brings the node's users up to date
	pulse   *watch.Pulse

	turn   sync.Mutex  // held during catchUp; guards seen
	seen   uint64      // the pauses after which a catchUp has begun
	failed atomic.Bool // the node has not caught up since a pause, and keeps trying
	// backlogEnd is the time, in Unix nanoseconds, by which the requests that have queued during a pause are read.
	backlogEnd atomic.Int64
}

func newPauses(catchUp func(context.Context) bool) *pauses {
	return &pauses{catchUp: catchUp, pulse: watch.NewPulse(configsvc.UnnoticedPause)}
}

// await returns once the node has caught up after its last pause, or has tried for catchUpTime.
func (p *pauses) await(ctx context.Context) {
	p.turn.Lock()
	defer p.turn.Unlock()
	count := p.pulse.Pauses()
	if count == p.seen {
		return
	}
	defer func() { p.backlogEnd.Store(time.Now().Add(backlogTime).UnixNano()) }()
	if p.failed.Load() {
		return
	}
	if p.seen = count; !p.try(ctx) {
		p.failed.Store(true)
		go func() { // ends with ctx
			for ctx.Err() == nil && p.failed.Load() {
				p.failed.Store(!p.try(ctx))
			}
		}()
	}
}

// hasBacklog reports whether a request that has passed await may have queued during a pause.
func (p *pauses) hasBacklog() bool {
	end := p.backlogEnd.Load()
	return end != 0 && time.Now().UnixNano() < end
}

func (p *pauses) try(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, catchUpTime)
	defer cancel()
	return watch.Poll(ctx, catchUpEvery, func() bool { return p.catchUp(ctx) }) == nil
}
