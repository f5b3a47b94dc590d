package cluster

import (
	"maps"
	"testing"
	"time"
)

// A delayed hello makes its sender's clock look slow, so the fastest of the recent hellos counts. A node that
// is down, or does not report its time, is ignored.
func TestClocks(t *testing.T) {
	now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	_, d := formedAt(t, &now)
	says := func(id string, ahead, underWay time.Duration) {
		h := hello(id)
		h.Clock = now.Add(ahead - underWay)
		d.hear(h)
	}
	for _, underWay := range []time.Duration{2 * time.Second, time.Millisecond, 900 * time.Millisecond} {
		says("b~1", 2*time.Hour, underWay)
		says("c~1", -time.Minute, underWay)
		says("x~1", -time.Hour, underWay) // not a member
	}
	if got, want := d.Clocks(), map[string]time.Duration{
		"b": 2*time.Hour - time.Millisecond, "c": -time.Minute - time.Millisecond,
	}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for _, r := range []struct {
		members []string
		want    time.Duration
	}{{nil, 0}, {[]string{"a~1", "b~1"}, 0}, {threeIDs, -time.Minute - time.Millisecond}, {[]string{"a~1", "y~1"}, 0}} {
		if got := d.SlowestClock(r.members).Sub(now); got != r.want {
			t.Errorf("the slowest clock of %v is %v from this one, want %v", r.members, got, r.want)
		}
	}
	for range clockHellos { // c's clock has been corrected
		says("c~1", 0, 0)
	}
	d.hear(hello("b~1")) // b has been downgraded to a build that does not report its clock
	if got, want := d.Clocks(), map[string]time.Duration{"c": 0}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	now = now.Add(downAfter + 1)
	d.age()
	if got := d.Clocks(); len(got) > 0 || !d.SlowestClock(threeIDs).Equal(now) {
		t.Errorf("clocks of nodes that are down: %v", got)
	}
}
