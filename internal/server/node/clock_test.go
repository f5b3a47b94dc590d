package node

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestBehind(t *testing.T) {
	const ms, h = time.Millisecond, time.Hour
	for _, row := range []struct {
		what   string
		others []time.Duration
		want   time.Duration
	}{
		{"alone", nil, 0},
		{"all agree, but for the way of a hello", []time.Duration{-3 * ms, 2 * ms}, 0},
		{"this one is ahead", []time.Duration{-2 * h, -2*h - ms}, -2 * h},
		{"this one is behind", []time.Duration{2 * h, 2 * h}, 2 * h},
		{"another one is ahead", []time.Duration{2 * h, ms}, 0},
		{"another one is behind", []time.Duration{-2 * h, ms}, 0},
		{"of two, none can tell", []time.Duration{-2 * h}, 0},
		{"two of four", []time.Duration{ms, 2 * h, 2 * h}, 0},
		{"three of four", []time.Duration{2 * h, 2 * h, 2 * h}, 2 * h},
	} {
		others := make(map[string]time.Duration)
		for i, d := range row.others {
			others[string(rune('a'+i))] = d
		}
		if got := behind(others); (got - row.want).Abs() > ms {
			t.Errorf("%s: got %v, want %v", row.what, got, row.want)
		}
	}
}

// A node that starts with a wrong clock may lead as soon as it has heard from the other nodes.
func TestAWrongClockIsCorrectedOnceOthersAreHeard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var heard map[string]time.Duration
		clock := &agreedClock{now: time.Now, others: func() map[string]time.Duration { return heard }}
		clock.Now()
		heard = map[string]time.Duration{"n2": 2 * time.Hour, "n3": 2 * time.Hour}
		<-time.After(2 * time.Millisecond) // less than an election takes
		if ahead := time.Until(clock.Now()); ahead != 2*time.Hour {
			t.Errorf("the clock is corrected by %v", ahead)
		}
	})
}
