package natsbus

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

const (
	pulseEvery   = 250 * time.Millisecond
	settledEvery = 5 * time.Millisecond // how often a reply that is held back looks
)

// absence notices that this node is back after a start, a pause or a partition. Its stores may have been deleted
// meanwhile, and the writes that reach it may be meant for later stores of their names. So its leaders hold their
// replies back until the node has tried to find out.
type absence struct {
	superseded *superseded

	present atomic.Int64 // when the node last was known not to be back from one, in Unix nanoseconds
	// asked is set while the node has not caught up with the configuration since an absence, or since its links have
	// changed. A link that it lacks ends an absence.
	asked atomic.Pointer[[]server.Link]
}

// isUnsettled reports whether the node is back, and has yet to find out what it has missed. It goes by the wall clock,
// since the monotonic one stands still while a machine is suspended.
func (a *absence) isUnsettled() bool {
	if time.Since(time.Unix(0, a.present.Load())) > configsvc.UnnoticedPause {
		return true
	}
	asked := a.asked.Load()
	return asked != nil && slices.ContainsFunc(a.superseded.bus.Server.Links(),
		func(l server.Link) bool { return !slices.Contains(*asked, l) })
}

// await returns once the absence is settled, or ctx is done.
func (a *absence) await(ctx context.Context) {
	_ = watch.Poll(ctx, settledEvery, func() bool { return !a.isUnsettled() }) // the caller then goes by what is known
}

// watch takes the pulse, and settles each absence, until ctx is done.
func (a *absence) watch(ctx context.Context) {
	n := a.superseded.bus.node
	for known := n.server.Links(); ctx.Err() == nil; {
		now, links := time.Now(), n.server.Links()
		kept := slices.DeleteFunc(known, func(l server.Link) bool { return !slices.Contains(links, l) })
		if len(kept) < max(len(known), len(links)) || n.cfg.CutOff() {
			a.asked.CompareAndSwap(nil, &kept)
		}
		known = slices.Clone(links)
		if a.isUnsettled() {
			if a.superseded.settle(ctx) {
				a.asked.Store(nil)
			} else {
				a.asked.Store(new(n.server.Links()))
			}
			now = time.Now()
		}
		a.present.Store(now.UnixNano())
		pulse, cancel := context.WithTimeout(ctx, pulseEvery)
		if a.asked.Load() != nil && n.backend.Load().Config.Refresh(pulse) == nil {
			a.asked.Store(nil)
		}
		<-pulse.Done()
		cancel()
	}
}
