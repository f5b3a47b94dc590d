package client

import (
	"container/heap"
	"iter"
	"time"
)

const (
	// A visit that waits this long for the cluster frees its worker for another visit.
	slowAfter = 500 * time.Millisecond
	mostLent  = 64 // maximum number of slow visits that run without occupying a worker
)

// lane is a queue in which stores wait for a visit.
type lane uint8

const (
	noLane     lane = iota
	freshLane       // stores that have changed since the work began
	behindLane      // stores that are catching up, or being retried
	lanes
)

// place is a store's place in the schedule.
type place struct {
	at    int64 // in the heap: when it is due, in nanoseconds since turns.began
	index int32 // in the heap, from 1; 0 if it is not in the heap
	lane  lane
	busy  bool // it is being visited
}

// turn is the right to visit a store, which occupies one worker.
type turn struct {
	lane       lane
	lent, over bool
}

// turns decides which store is visited next. Each lane is first in, first out. Stores that have changed go
// first and always have a quarter of the workers, so that neither a long catch-up nor failing stores delay
// them. The other stores always have one worker.
type turns struct {
	began   time.Time
	queues  [lanes][]*tracked // an entry is valid only while its store is still assigned to that lane
	later   timetable
	running [lanes]int // visits in progress, except slow ones that have freed their worker (see lend)
	lent    int
}

// put schedules a visit to the store at a time, or no visit for the zero time.
func (q *turns) put(st *tracked, at, now time.Time) {
	if st.index > 0 {
		heap.Remove(&q.later, int(st.index)-1)
	}
	to := noLane
	switch {
	case at.IsZero():
	case at.After(now):
		// Measure from now: a time from a node has no monotonic reading, and the wall clock may have been
		// changed.
		st.at = int64(now.Sub(q.began) + at.Sub(now))
		heap.Push(&q.later, st)
	case st.news && st.stuck == nil:
		to = freshLane
	default:
		to = behindLane
	}
	if to != st.lane && to != noLane {
		q.queues[to] = append(q.queues[to], st)
	}
	st.lane = to
}

// due yields the stores whose visit is due. The caller must reschedule each with put.
func (q *turns) due(now time.Time) iter.Seq[*tracked] {
	return func(yield func(*tracked) bool) {
		for len(q.later) > 0 && q.later[0].at <= int64(now.Sub(q.began)) && yield(heap.Pop(&q.later).(*tracked)) {
		}
	}
}

func (q *turns) untilNext() time.Duration {
	if len(q.later) == 0 {
		return time.Hour
	}
	return time.Duration(q.later[0].at) - time.Since(q.began)
}

// take returns the next store with its turn, or nil.
func (q *turns) take() (*tracked, *turn) {
	fresh, behind := q.running[freshLane], q.running[behindLane]
	if fresh+behind >= viewWorkers {
		return nil, nil
	}
	order := []lane{freshLane, behindLane}
	switch {
	case behind == 0:
		order = []lane{behindLane, freshLane}
	case behind >= viewWorkers-viewWorkers/4:
		order = order[:1]
	}
	for _, l := range order {
		for len(q.queues[l]) > 0 {
			st := q.queues[l][0]
			q.queues[l][0], q.queues[l] = nil, q.queues[l][1:]
			if st.lane == l {
				st.lane, st.busy = noLane, true
				q.running[l]++
				return st, &turn{lane: l}
			}
		}
	}
	return nil, nil
}

// lend lets another visit begin while this one continues.
func (q *turns) lend(t *turn) {
	if !t.lent && !t.over && q.lent < mostLent {
		t.lent = true
		q.running[t.lane]--
		q.lent++
	}
}

func (q *turns) release(t *turn) {
	t.over = true
	if t.lent {
		q.lent--
	} else {
		q.running[t.lane]--
	}
}

// idle reports whether no visit is under way.
func (q *turns) idle() bool { return q.running == [lanes]int{} && q.lent == 0 }

// timetable is a heap of the stores that wait for a time.
type timetable []*tracked

func (h timetable) Len() int           { return len(h) }
func (h timetable) Less(i, j int) bool { return h[i].at < h[j].at }

func (h timetable) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].index, h[j].index = int32(i+1), int32(j+1)
}

func (h *timetable) Push(x any) {
	st := x.(*tracked)
	*h = append(*h, st)
	st.index = int32(len(*h))
}

func (h *timetable) Pop() any {
	last := len(*h) - 1
	st := (*h)[last]
	(*h)[last], *h, st.index = nil, (*h)[:last], 0
	return st
}
