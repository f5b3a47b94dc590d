package node

import (
	"slices"
	"sync/atomic"
	"time"
)

const (
	clockLook = time.Second // interval between comparisons with other nodes' clocks
	// clockLookAgain replaces clockLook while too few clocks are known, as after a start. A node may become
	// leader a moment after it first hears from the others. If its clock is still behind then, max_age would
	// remove its events too soon.
	clockLookAgain = time.Millisecond
	clockDiff      = 10 * time.Second // a smaller difference is not corrected
)

// agreedClock is this node's clock, corrected while it disagrees with the clocks of most nodes.
type agreedClock struct {
	now    func() time.Time
	others func() map[string]time.Duration // how far the other clocks are ahead of this one
	look   atomic.Int64                    // when to compare next, in Unix nanoseconds
	wrong  atomic.Int64                    // how far this clock is behind, in nanoseconds
}

func (c *agreedClock) Now() time.Time {
	now := c.now()
	at := time.Now().UnixNano()
	if due := c.look.Load(); at >= due && c.look.CompareAndSwap(due, at+int64(clockLookAgain)) {
		others := c.others()
		c.wrong.Store(int64(behind(others)))
		if len(others) >= 2 {
			c.look.Store(at + int64(clockLook))
		}
	}
	return now.Add(time.Duration(c.wrong.Load()))
}

// behind returns how far this node's clock is behind the median of all clocks. With only two clocks it
// returns 0, since there is no way to know which is wrong.
func behind(others map[string]time.Duration) time.Duration {
	all := []time.Duration{0}
	for _, ahead := range others {
		all = append(all, ahead)
	}
	if len(all) < 3 {
		return 0
	}
	slices.Sort(all)
	middle := all[len(all)/2]
	if other := all[(len(all)-1)/2]; other.Abs() < middle.Abs() {
		middle = other
	}
	if middle.Abs() < clockDiff {
		return 0
	}
	return middle
}
