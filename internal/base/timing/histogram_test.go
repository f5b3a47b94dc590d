package timing

import (
	"math"
	"testing"
	"time"
)

func TestHistogram(t *testing.T) {
	var h Histogram
	for _, d := range []time.Duration{
		-time.Second, 100 * time.Microsecond, 100*time.Microsecond + 1, 10 * time.Second, time.Minute,
	} {
		h.Observe(d)
	}
	h.ObserveMany(2*time.Millisecond, 2)
	var tally Tally
	tally.Observe(2 * time.Millisecond)
	h.Add(&tally)
	h.ObserveMany(time.Hour, 0)
	s := h.Snapshot()
	if s.Count != 8 || math.Abs(s.Seconds-70.0062) > 1e-6 || len(s.Buckets) != len(Bounds) {
		t.Errorf("%+v", s)
	}
	for bound, want := range map[float64]uint64{0.0001: 2, 0.00025: 3, 0.001: 3, 0.0025: 6, 5: 6, 10: 7} {
		if s.Buckets[bound] != want {
			t.Errorf("%d took up to %vs, want %d", s.Buckets[bound], bound, want)
		}
	}
	(*Histogram)(nil).Observe(time.Second)
	if s := (*Histogram)(nil).Snapshot(); s.Count != 0 {
		t.Errorf("nil has counted: %+v", s)
	}
}

func TestMoment(t *testing.T) {
	began := time.Now()
	first := At(began)
	if later := Now(); later.Since(first) < 0 || later.Since(first) > time.Since(began) {
		t.Errorf("%v from %v to %v", later.Since(first), first, later)
	}
}

func BenchmarkObserve(b *testing.B) {
	var h Histogram
	for b.Loop() {
		h.Observe(3 * time.Millisecond)
	}
}

func BenchmarkNow(b *testing.B) {
	for b.Loop() {
		Now()
	}
}
