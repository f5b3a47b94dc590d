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

	pulse           atomic.Int64  // when the process was last seen running, in Unix nanoseconds
	pauses, settled atomic.Uint64 // how many pauses there were, with the start, and how many of them are settled
	// asked is set while the node has not caught up with the configuration since an absence, or since its links have
	// changed. A link that it lacks ends an absence.
	asked atomic.Pointer[[]server.Link]
}

// wasPaused goes by the wall clock, since the monotonic one stands still while a machine is suspended.
func (a *absence) wasPaused(now time.Time) bool {
	return now.Sub(time.Unix(0, a.pulse.Load())) > configsvc.UnnoticedPause
}

// isUnsettled reports whether the node is back, and has yet to find out what it has missed.
func (a *absence) isUnsettled() bool {
	if a.wasPaused(time.Now()) || a.settled.Load() != a.pauses.Load() {
		return true
	}
	asked := a.asked.Load()
	return asked != nil && slices.ContainsFunc(a.superseded.bus.Server.Links(),
		func(l server.Link) bool { return !slices.Contains(*asked, l) })
}

// await reports whether the absence is settled before ctx is done.
func (a *absence) await(ctx context.Context) bool {
	return watch.Poll(ctx, settledEvery, func() bool { return !a.isUnsettled() }) == nil
}

// takePulse counts the pauses until ctx is done. It waits for nothing else, so it also notices one during a catch-up.
func (a *absence) takePulse(ctx context.Context) {
	for ; ctx.Err() == nil; watch.Pause(ctx, pulseEvery) {
		now := time.Now()
		if a.wasPaused(now) {
			a.pauses.Add(1)
		}
		a.pulse.Store(now.UnixNano())
	}
}

// watch settles each absence, until ctx is done.
func (a *absence) watch(ctx context.Context) {
	n := a.superseded.bus.node
	for known := n.server.Links(); ctx.Err() == nil; {
		pauses, links := a.pauses.Load(), n.server.Links()
		kept := slices.DeleteFunc(known, func(l server.Link) bool { return !slices.Contains(links, l) })
		if len(kept) < max(len(known), len(links)) || n.cfg.CutOff() {
			a.asked.CompareAndSwap(nil, &kept)
		}
		known = links
		if a.isUnsettled() {
			a.asked.Store(a.superseded.settle(ctx))
			a.settled.Store(pauses)
		}
		if a.wasPaused(time.Now()) || a.pauses.Load() != pauses {
			watch.Pause(ctx, settledEvery)
			continue
		}
		round, cancel := context.WithTimeout(ctx, pulseEvery)
		if a.asked.Load() != nil && n.backend.Load().Config.Refresh(round) == nil {
			a.asked.Store(nil)
		}
		<-round.Done()
		cancel()
	}
}
