package stores

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

func queueOf(classes ...class) *queue {
	q := &queue{bounds: bounds(mostFiles)}
	for i, cl := range classes {
		q.put(&slot{class: cl, spec: replica.Spec{ID: uint64(i)}}, int64(i))
	}
	return q
}

// taken starts all steps that may start, and returns the ids of their stores.
func taken(q *queue, uptime time.Duration, l load) string {
	var ids []uint64
	for {
		sl := q.take(clocks{uptime: uptime, stamp: time.UnixMicro(1000)}, l)
		if sl == nil {
			return fmt.Sprint(ids)
		}
		ids = append(ids, sl.spec.ID)
	}
}

func TestQueueKeepsOrderAndBounds(t *testing.T) {
	q := queueOf(append(slices.Repeat([]class{reads}, 10), members)...)
	storetest.Want(t, "at once", taken(q, time.Second, load{hasFile: true}), "[10 0 1 2 3 4 5 6 7]")
	q.remove(q.waiting[reads][0])
	q.done(reads)
	storetest.Want(t, "after one has ended", taken(q, time.Second, load{hasFile: true}), "[9]")
}

func TestQueueWithoutFiles(t *testing.T) {
	q := queueOf(reads, writes, alarms, backlog, members, records, sleeps)
	storetest.Want(t, "without a file", taken(q, time.Second, load{}), "[4 5 6]")
	storetest.Want(t, "with files", taken(q, time.Second, load{hasFile: true}), "[0 1 2 3]")
}

// Classes take turns at the file descriptors that become free.
func TestQueueStarvesNoClass(t *testing.T) {
	q := queueOf(reads, reads, reads, writes, backlog)
	storetest.Want(t, "the order", taken(q, time.Second, load{hasFile: true}), "[0 3 4 1 2]")
}

func TestQueueBoundsBackgroundWork(t *testing.T) {
	const now = backgroundPause / 2
	q := queueOf(backlog, backlog, backlog, alarms, writes)
	storetest.Want(t, "far beyond the bound", taken(q, now, load{true, 2 * maxBackground}), "[4]")
	storetest.Want(t, "at the bound", taken(q, now, load{true, maxBackground}), "[3]")
	q.done(alarms)
	storetest.Want(t, "one below the bound", taken(q, now, load{true, maxBackground - 1}), "[0]")
	storetest.Want(t, "after a pause", taken(q, now+backgroundPause, load{true, 9 * maxBackground}), "[1]")
}

func TestQueueWaitsUntilASlotIsDue(t *testing.T) {
	q := queueOf()
	q.put(&slot{class: moves}, int64(3*time.Second))
	q.put(&slot{class: alarms, spec: replica.Spec{ID: 1}}, 1001)
	storetest.Want(t, "too early", taken(q, time.Second, load{hasFile: true}), "[]")
	storetest.Want(t, "the wait", q.untilDue(clocks{uptime: time.Second}, time.Minute), 2*time.Second)
	storetest.Want(t, "in time", taken(q, 3*time.Second, load{hasFile: true}), "[0]")
}
