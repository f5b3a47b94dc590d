package timing

import (
	"sync/atomic"
	"time"
)

// Bounds are the upper bounds of the buckets. Above the last one there is one more bucket.
var Bounds = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond, 500 * time.Millisecond,
	time.Second, 2500 * time.Millisecond, 5 * time.Second, 10 * time.Second,
}

// Histogram counts durations. The zero value is ready, and nil counts nothing. Its methods may be
// called concurrently.
type Histogram struct {
	sum     atomic.Int64 // nanoseconds
	buckets [len(Bounds) + 1]atomic.Uint64
}

// Observe counts a duration.
func (h *Histogram) Observe(d time.Duration) { h.ObserveMany(d, 1) }

// ObserveMany counts a duration n times.
func (h *Histogram) ObserveMany(d time.Duration, n int) {
	if h == nil || n <= 0 {
		return
	}
	d = max(d, 0)
	h.buckets[bucketOf(d)].Add(uint64(n))
	h.sum.Add(int64(d) * int64(n))
}

func bucketOf(d time.Duration) int {
	i := 0
	for i < len(Bounds) && d > Bounds[i] {
		i++
	}
	return i
}

// Tally counts durations for one goroutine, which adds them to a Histogram in one step. That is cheaper when
// there are many, and when many goroutines count.
type Tally struct {
	sum     time.Duration
	buckets [len(Bounds) + 1]uint32
}

// Observe counts a duration.
func (t *Tally) Observe(d time.Duration) { t.ObserveMany(d, 1) }

// ObserveMany counts a duration n times.
func (t *Tally) ObserveMany(d time.Duration, n int) {
	d = max(d, 0)
	t.buckets[bucketOf(d)] += uint32(n)
	t.sum += d * time.Duration(n)
}

// Quantile estimates the q-quantile of the durations, assuming that they are spread evenly within each
// bucket. It is 0 if nothing was counted, and at most the last bound.
func (t *Tally) Quantile(q float64) time.Duration {
	var rank float64
	for _, n := range t.buckets {
		rank += q * float64(n)
	}
	var low time.Duration
	for i := 0; i < len(Bounds) && rank > 0; i++ {
		n := float64(t.buckets[i])
		if rank <= n {
			return low + time.Duration(float64(Bounds[i]-low)*rank/n)
		}
		low, rank = Bounds[i], rank-n
	}
	return low
}

// Add counts what the Tally has counted.
func (h *Histogram) Add(t *Tally) {
	if h == nil {
		return
	}
	for i, n := range t.buckets {
		if n > 0 {
			h.buckets[i].Add(uint64(n))
		}
	}
	h.sum.Add(int64(t.sum))
}

// Snapshot is what a Histogram has counted.
type Snapshot struct {
	Count   uint64
	Seconds float64            // the sum of the durations
	Buckets map[float64]uint64 // cumulative counts, by upper bound in seconds
}

// Snapshot returns what was counted so far.
func (h *Histogram) Snapshot() Snapshot {
	s := Snapshot{Buckets: make(map[float64]uint64, len(Bounds))}
	if h == nil {
		return s
	}
	s.Seconds = time.Duration(h.sum.Load()).Seconds()
	for i, bound := range Bounds {
		s.Count += h.buckets[i].Load()
		s.Buckets[bound.Seconds()] = s.Count
	}
	s.Count += h.buckets[len(Bounds)].Load()
	return s
}

// start is where Moments are counted from.
var start = time.Now()

// Moment is a time within this process. It advances steadily, whatever happens to the system's clock.
type Moment time.Duration

// Now returns the present Moment.
func Now() Moment { return Moment(time.Since(start)) }

// At returns the Moment of a time that time.Now has returned.
func At(t time.Time) Moment { return Moment(t.Sub(start)) }

// Since returns the time from an earlier Moment to this one.
func (m Moment) Since(earlier Moment) time.Duration { return time.Duration(m - earlier) }
