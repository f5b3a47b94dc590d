package natsbus

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

const (
	absenceEvery = 250 * time.Millisecond
	settledEvery = 5 * time.Millisecond // how often a reply that is held back looks
)

// absence notices that this node is back after a start, a pause or a partition. Its stores may have been deleted
// meanwhile, and the writes that reach it may be meant for later stores of their names. So its leaders hold their
// replies back until the node has tried to find out. Appends wait for that too, since they may have a new schema.
type absence struct {
	superseded *superseded

	pulse   *watch.Pulse
	settled atomic.Uint64 // how many of the stops are settled
	// asked is set while the node has not caught up with the configuration since an absence, or since its links have
	// changed. A link that it lacks ends an absence.
	asked atomic.Pointer[[]server.Link]
}

// stops counts the pauses, and the time before the start.
func (a *absence) stops() uint64 { return 1 + a.pulse.Pauses() }

// isUnsettled reports whether the node is back, and has yet to find out what it has missed.
func (a *absence) isUnsettled() bool {
	if a.settled.Load() != a.stops() {
		return true
	}
	asked := a.asked.Load()
	return asked != nil && slices.ContainsFunc(a.superseded.bus.Server.Links(),
		func(l server.Link) bool { return !slices.Contains(*asked, l) })
}

// mayHaveMissed reports whether the node has not caught up with the configuration since an absence.
func (a *absence) mayHaveMissed() bool { return a.settled.Load() != a.stops() || a.asked.Load() != nil }

// await reports whether the absence is settled before ctx is done.
func (a *absence) await(ctx context.Context) bool {
	return watch.Poll(ctx, settledEvery, func() bool { return !a.isUnsettled() }) == nil
}

// watch settles each absence, until ctx is done.
func (a *absence) watch(ctx context.Context) {
	n := a.superseded.bus.node
	for known := n.server.Links(); ctx.Err() == nil; {
		stops, links := a.stops(), n.server.Links()
		kept := slices.DeleteFunc(known, func(l server.Link) bool { return !slices.Contains(links, l) })
		if len(kept) < max(len(known), len(links)) || n.cfg.CutOff() {
			a.asked.CompareAndSwap(nil, &kept)
		}
		known = links
		if a.isUnsettled() {
			if asked, caughtUp := a.superseded.settle(ctx); caughtUp {
				a.asked.Store(nil)
			} else {
				a.asked.Store(&asked)
			}
			a.settled.Store(stops)
		}
		if a.stops() != stops {
			continue
		}
		round, cancel := context.WithTimeout(ctx, absenceEvery)
		if a.asked.Load() != nil && n.backend.Load().Config.Refresh(round) == nil {
			a.asked.Store(nil)
		}
		<-round.Done()
		cancel()
	}
}
