package stores

import (
	"container/heap"
	"math"
	"slices"
	"time"
)

// class groups steps by what they are done for. Each class has its own bound, so no class waits for another.
type class uint8

const (
	none         class = iota
	urgent             // a damaged replica must stop voting
	members            // other nodes are waiting, so these steps wait neither for another node nor for a file
	records            // steps for a change of the configuration
	reads              // reads by this node's clients
	writes             // writes by this node's clients
	writesToOpen       // like writes, but the replica is read-only and so has its file open
	alarms             // steps for a store that sleeps and has work due
	backlog            // background steps, for which no request waits
	retries            // steps that are repeated after a failure
	moves              // these steps wait for other nodes
	resyncs
	sleeps // these steps also wait for other nodes
	closes // closing read-only replicas

	classes
)

const (
	// maxBackground bounds load.background. Above it, only one step starts per backgroundPause, so that
	// stores that cannot sleep do not block all others.
	maxBackground   = 512
	backgroundPause = time.Second
)

// bound limits the steps of a class.
type bound struct {
	atOnce     int
	file       bool // a step starts only while the node can open another replica
	background int  // a step starts only while load.background is below this; 0 means no limit
	leader     bool // a wake counts as running until its store has a leader, since it keeps other nodes busy
}

// bounds returns the table of classes for a process that may open the given number of files.
func bounds(files int) [classes]bound {
	wakes := func(most int) int { return min(most, 1+files/64) }
	return [classes]bound{
		urgent:       {atOnce: math.MaxInt},
		members:      {atOnce: 8}, // each step replays a log and syncs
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

// load describes how many replicas the node has open.
type load struct {
	hasFile    bool // there is a file descriptor for another replica
	background int  // replicas that were woken without a request, and have received no event since
}

// clocks holds the two current times against which the due times of slots are compared.
type clocks struct {
	uptime time.Duration // time since the manager started; it never jumps
	stamp  time.Time     // the clock for event timestamps, which the class alarms uses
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
	last           class         // the class that take served last; classes take turns, since they compete for files
	lastBackground time.Duration // when a step of a class with bound.background last started
}

// put adds the slot to the heap of its class.
func (q *queue) put(sl *slot, due int64) {
	sl.due = due
	heap.Push(&q.waiting[sl.class], sl)
}

// remove takes the slot out of the queue, if it is queued.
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

// background counts the replicas that are open or opening although no request needs them.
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
