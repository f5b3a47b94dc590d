package stores

import (
	"container/heap"
	"math"
	"slices"
	"time"
)

// class says for whom a step is done. Each class has its own bound, so none waits for another.
type class uint8

const (
	none         class = iota
	urgent             // a damaged replica must stop voting
	members            // other nodes wait. These steps wait for no other node, and for no file
	records            // the configuration has changed
	reads              // of this node's clients
	writes             // the same
	writesToOpen       // the same, to a replica that dozes and so has its file
	alarms             // something is due in a store that sleeps
	backlog            // no request waits
	retries            // after a failure
	moves              // these steps wait for other nodes
	resyncs
	sleeps // these too
	closes // of replicas that doze

	classes
)

const (
	// maxBackground bounds load.background. Beyond it one step starts in backgroundPause, so that
	// stores which cannot sleep do not stop all others.
	maxBackground   = 512
	backgroundPause = time.Second
)

// bound limits the steps of a class.
type bound struct {
	atOnce     int
	file       bool // a step starts only while the node can open another replica
	background int  // the same, while load.background is below this; 0: at any load
	leader     bool // a wake counts until its store has a leader, since it busies the other nodes
}

// bounds returns the table of classes for a process that may open so many files.
func bounds(files int) [classes]bound {
	wakes := func(most int) int { return min(most, 1+files/64) }
	return [classes]bound{
		urgent:       {atOnce: math.MaxInt},
		members:      {atOnce: 8}, // each replays a log and syncs
		records:      {atOnce: 8},
		reads:        {atOnce: 8, file: true},
		writes:       {atOnce: wakes(24), file: true, leader: true},
		writesToOpen: {atOnce: wakes(24), leader: true},
		alarms:       {atOnce: wakes(16), file: true, leader: true, background: 2 * maxBackground},
		backlog:      {atOnce: wakes(16), file: true, leader: true, background: maxBackground},
		retries:      {atOnce: 8, file: true},
		moves:        {atOnce: 8},
		resyncs:      {atOnce: 24},
		sleeps:       {atOnce: 32},
		closes:       {atOnce: 8},
	}
}

// load is what the node has open.
type load struct {
	hasFile    bool // another replica may open
	background int  // replicas that were woken for no request, and have got no event since
}

// clocks are the two times by which slots are due.
type clocks struct {
	uptime time.Duration // of the manager; it never jumps
	stamp  time.Time     // what events get; the class alarms goes by it
}

func (c clocks) of(cl class) int64 {
	if cl == alarms {
		return c.stamp.UnixMicro()
	}
	return int64(c.uptime)
}

// queue holds the slots that wait for a step, each in one class and with a due time. It has no lock,
// no clock and no goroutine.
type queue struct {
	bounds         [classes]bound
	waiting        [classes]slotHeap
	running        [classes]int
	last           class         // that take has served; the classes take turns, since they compete for files
	lastBackground time.Duration // when a step last started whose class has that bound
}

// put files the slot under its class.
func (q *queue) put(sl *slot, due int64) {
	sl.due = due
	heap.Push(&q.waiting[sl.class], sl)
}

// remove takes the slot out, if it waits.
func (q *queue) remove(sl *slot) {
	if sl.queued > 0 {
		heap.Remove(&q.waiting[sl.class], int(sl.queued-1))
	}
}

func (q *queue) isDue(cl class, now clocks) bool {
	return len(q.waiting[cl]) > 0 && q.waiting[cl][0].due <= now.of(cl)
}

// take returns a slot whose step may start, or nil. The step counts until done is called.
func (q *queue) take(now clocks, l load) *slot {
	for i := range classes {
		cl := (q.last + 1 + i) % classes
		b := q.bounds[cl]
		if !q.isDue(cl, now) || q.running[cl] >= b.atOnce || b.file && !l.hasFile {
			continue
		}
		if b.background > 0 {
			if q.background(l) >= b.background && now.uptime < q.lastBackground+backgroundPause {
				continue
			}
			q.lastBackground = now.uptime
		}
		q.running[cl]++
		q.last = cl
		return heap.Pop(&q.waiting[cl]).(*slot)
	}
	return nil
}

func (q *queue) done(cl class) { q.running[cl]-- }

// background counts the replicas that are open, or on their way, for no request.
func (q *queue) background(l load) int {
	return l.background + len(q.waiting[moves]) + q.running[moves] + q.running[alarms] + q.running[backlog]
}

// untilDue returns how long it is until the next slot becomes due, or limit. It leaves out alarms,
// whose clock may jump.
func (q *queue) untilDue(now clocks, limit time.Duration) time.Duration {
	for cl := range classes {
		if cl != alarms && len(q.waiting[cl]) > 0 && !q.isDue(cl, now) {
			limit = min(limit, time.Duration(q.waiting[cl][0].due)-now.uptime)
		}
	}
	return limit
}

// slotHeap orders slots by their due time.
type slotHeap []*slot

func (h slotHeap) Len() int           { return len(h) }
func (h slotHeap) Less(i, j int) bool { return h[i].due < h[j].due }

func (h slotHeap) Swap(i, j int) {
	h[i], h[j] = h[j], h[i]
	h[i].queued, h[j].queued = int32(i+1), int32(j+1)
}

func (h *slotHeap) Push(v any) {
	sl := v.(*slot)
	*h = append(*h, sl)
	sl.queued = int32(len(*h))
}

func (h *slotHeap) Pop() any {
	last := len(*h) - 1
	sl := (*h)[last]
	*h, sl.queued = slices.Delete(*h, last, last+1), 0
	return sl
}
