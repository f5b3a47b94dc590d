package replica

import (
	"sync"
	"time"
)

// flushSoon is told that the state file is behind. A flush that is due already will do: one that
// something else asks for meanwhile does not make another one due, or a node whose memtables are
// full would owe ever more.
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

// flushes spreads the syncs of a node's state files. Each costs a sync of a file that may have
// grown, and while the file system writes its journal for it the raft log waits too; nobody waits
// for a flush, since the log has what is not flushed. It says when a flush is due; how many are
// under way at once, on a disk that is slower than that, is bounded by flushSlots.
type flushes struct {
	mu    sync.Mutex // guards queue
	queue []dueFlush // a timer runs unless it is empty
}

type dueFlush struct {
	store *core
	at    time.Time // at the earliest
}

const (
	flushEvery = time.Second           // applied entries are flushed so long after the first of them, when few stores are written to
	flushGap   = 40 * time.Millisecond // between two flushes of a node: 200 busy stores are flushed every 8 s

	// flushSlots is how many state files are synced at once, whoever asks for it; config is not
	// counted. More would not make a disk faster, and the log waits behind each of them.
	flushSlots = 4

	// unflushed is how many bytes the memtables of all stores hold before the largest are flushed
	// at once. It is four full memtables, and what a disk takes in a few seconds. At twice as much
	// appends are refused, at four times a replica waits to apply: memory for it is bounded
	// whatever the number of stores.
	unflushed = 256 << 20
)

// flushNext flushes the first store of the queue. Those that are closed have flushed, and take no
// turn.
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
	s.flushDue.Store(false) // what comes from here on may miss this one
	s.Machine.Flush()       // an error ends the replica through OnFatal
}
