package cluster

import (
	"slices"
	"time"

	"github.com/quorate/quorate/raftnode"
)

// clockHellos is how many hello messages go into the estimate of a member's clock. Transit time makes the
// clock look slow, so the message that makes it look fastest is the most accurate.
const clockHellos = 8

// compared returns how far the sender's clock was ahead of ours at each of its recent hellos, including h. It
// returns nil if h has no clock reading.
func compared(before []time.Duration, h Hello, now time.Time) []time.Duration {
	if h.Clock.IsZero() {
		return nil
	}
	if len(before) == clockHellos {
		before = before[1:]
	}
	return append(slices.Clone(before), h.Clock.Sub(now))
}

// aheadLocked returns how far the server's clock is ahead of this node's. It returns false if the server is
// down, or its hellos have no clock reading.
func (d *Directory) aheadLocked(serverID string) (time.Duration, bool) {
	s := d.seen[serverID]
	if !s.up || len(s.ahead) == 0 {
		return 0, false
	}
	return slices.Max(s.ahead), true
}

// Clocks returns, by member name, how far each clock is ahead of this node's (negative if it is behind). It
// omits this node, and members whose clocks are unknown.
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

// SlowestClock returns the current time on the slowest clock among this node and the given servers. Unknown
// clocks are ignored.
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
