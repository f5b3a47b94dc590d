package replica

import (
	"sync"
	"time"
)

// flushSoon schedules a flush of the state file, unless one is already scheduled. It schedules no second one
// even if another flush ran meanwhile; otherwise a node with full memtables would accumulate ever more
// scheduled flushes.
func (s *core) flushSoon() {
	if s.flushDue.Swap(true) {
		return
	}
	f := &s.host.flushes
	f.mu.Lock()
	defer f.mu.Unlock()
	f.queue = append(f.queue, dueFlush{s, time.Now().Add(flushEvery)})
	if len(f.queue) == 1 {
		time.AfterFunc(flushEvery, f.flushNext) // ends with the flush
	}
}

// flushes spreads the syncs of a node's state files over time. Each flush syncs a file that may have grown,
// and while the file system writes its journal, the raft log waits too. No request waits for a flush, since
// the log has the unflushed entries. flushes only decides when a flush is due; on a slow disk, flushSlots
// limits how many run at once.
type flushes struct {
	mu    sync.Mutex // guards queue
	queue []dueFlush // while it is not empty, a timer is running
}

type dueFlush struct {
	store *core
	at    time.Time // the earliest time for the flush
}

const (
	// delay from the first unflushed entry to the flush, when few stores are written to
	flushEvery = time.Second
	flushGap   = 40 * time.Millisecond // interval between a node's flushes: 200 busy stores are each flushed every 8 s

	// flushSlots is how many state files are synced at once, whatever caused the flush; the config store is
	// not counted. More would not make a disk faster, and the log waits for each of them.
	flushSlots = 4
	batchWait  = 200 * time.Millisecond // see fsm.Bounds.Overdue

	// unflushed is how many bytes the memtables of all stores hold before the largest are flushed at once.
	// It is four full memtables, and what a disk writes in a few seconds. At twice as much appends are
	// refused, and at four times a replica waits to apply, so memtable memory is bounded whatever the
	// number of stores.
	unflushed = 256 << 20
)

// flushNext flushes the first store in the queue. Closed stores have already flushed, and are skipped.
func (f *flushes) flushNext() {
	f.mu.Lock()
	s := f.queue[0].store
	for len(f.queue) > 0 && (f.queue[0].store == s || f.queue[0].store.IsClosing()) {
		f.queue[0], f.queue = dueFlush{}, f.queue[1:]
	}
	if len(f.queue) > 0 {
		time.AfterFunc(max(flushGap, time.Until(f.queue[0].at)), f.flushNext)
	}
	f.mu.Unlock()
	s.flushDue.Store(false) // entries applied after this point may miss this flush
	s.Machine.Flush()       // an error ends the replica through OnFatal
}
