package node

import (
	"slices"
	"sync/atomic"
	"time"
)

const (
	clockLook = time.Second // between two looks at other nodes' clocks
	// clockLookAgain takes its place while too few clocks are known, as after a start. A node may lead a
	// moment after it has heard the others, and max_age would remove events that it stamps too early.
	clockLookAgain = time.Millisecond
	clockDiff      = 10 * time.Second // less is no reason to doubt one's own
)

// agreedClock is this node's clock, set right while most nodes say that it is wrong.
type agreedClock struct {
	now    func() time.Time
	others func() map[string]time.Duration // how far they are ahead of this one
	look   atomic.Int64                    // when to look next, in Unix nanoseconds
	wrong  atomic.Int64                    // nanoseconds that this one is behind
}

func (c *agreedClock) Now() time.Time {
	now := c.now()
	at := time.Now().UnixNano()
	if due := c.look.Load(); at >= due && c.look.CompareAndSwap(due, at+int64(clockLookAgain)) {
		others := c.others()
		if c.wrong.Store(int64(behind(others))); len(others) >= 2 {
			c.look.Store(at + int64(clockLook))
		}
	}
	return now.Add(time.Duration(c.wrong.Load()))
}

// behind returns how far this node's clock is behind the one in the middle of all. Of two, none can
// tell which is wrong.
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
