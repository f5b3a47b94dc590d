package cluster

import (
	"slices"
	"time"

	"github.com/quorate/quorate/raftnode"
)

// clockHellos is how many hellos a member's clock is judged by. Each was under way for some time,
// which makes the clock look slow, so the one that makes it look fastest is nearest to the truth.
const clockHellos = 8

// compared returns how far the sender's clock was ahead of ours at each of its last hellos, with
// this one; nil when it does not say what its clock shows.
func compared(before []time.Duration, h Hello, now time.Time) []time.Duration {
	if h.Clock.IsZero() {
		return nil
	}
	if len(before) == clockHellos {
		before = before[1:]
	}
	return append(slices.Clone(before), h.Clock.Sub(now))
}

// aheadLocked says how far the server's clock is ahead of this node's; false when that is not known:
// the server is not up, or runs a build that does not say it.
func (d *Directory) aheadLocked(serverID string) (time.Duration, bool) {
	s := d.seen[serverID]
	if !s.up || len(s.ahead) == 0 {
		return 0, false
	}
	return slices.Max(s.ahead), true
}

// Clocks says by member's name how far its clock is ahead of this node's, or behind where it is
// negative. This node is not in it, nor is a member whose clock is not known now.
func (d *Directory) Clocks() map[string]time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	clocks := make(map[string]time.Duration)
	for _, id := range d.membersLocked() {
		if ahead, known := d.aheadLocked(id); known {
			clocks[raftnode.ServerName(id)] = ahead
		}
	}
	return clocks
}

// SlowestClock returns what the slowest clock shows now, of this node's and those of the servers with
// the given ids. Clocks that are not known do not count.
func (d *Directory) SlowestClock(members []string) time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	var slowest time.Duration
	for _, id := range members {
		if ahead, known := d.aheadLocked(id); known {
			slowest = min(slowest, ahead)
		}
	}
	return d.cfg.Now().Add(slowest)
}
