package fsm

import (
	"slices"
	"sync"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
)

// This file has the queries that a leader makes before it proposes an append to a store with limits or damage. The
// results are not part of the replicated state, and may differ between replicas.

// Bytes returns the size of the state: the file's pages that are in use, plus unflushed data at its full size.
func (f *FSM) Bytes() (int64, error) {
	return f.bytesBy(func(tx *bolt.Tx) int64 { return pagesInUse(tx) + int64(f.unsynced()) })
}

func (f *FSM) bytesBy(size func(*bolt.Tx) int64) (int64, error) {
	release, err := f.acquire()
	if err != nil {
		return 0, err
	}
	defer release()
	tx, err := begin(f.db, false)
	if err != nil {
		return 0, err
	}
	defer tx.Rollback()
	return size(tx), nil
}

// BytesAgainst is Bytes for comparing with a limit. Large events shrink when they are flushed, so if those reach the
// limit, it flushes them first.
func (f *FSM) BytesAgainst(limit int64) (int64, error) {
	n, err := f.Bytes()
	if err != nil || n < limit || n-int64(f.unsynced()) >= limit {
		return n, err
	}
	f.applying.Lock()
	f.mu.RLock()
	shrinks := slices.ContainsFunc([]*memtable{f.active, f.frozen},
		func(m *memtable) bool { return m != nil && slices.ContainsFunc(m.events, isLarge) })
	f.mu.RUnlock()
	f.applying.Unlock()
	if !shrinks {
		return n, nil
	}
	if err := f.Flush(); err != nil {
		return 0, err
	}
	return f.bytesBy(pagesInUse) // what has arrived since may shrink too
}

// Squeeze has scavenging remove the deleted events that it would leave for later. It is for a store that is full.
func (f *FSM) Squeeze() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.sweep.thorough.Load() < max(f.sweep.cuts.Load(), 1) {
		f.sweep.beThorough()
	}
}

// used is Bytes for reports, and so for bills. Among many busy stores a flush can be many seconds away, so large events
// count as if they were packed.
func (f *FSM) used(v *readTx) int64 {
	return pagesInUse(v.disk.tx) + max(0, int64(f.unsynced())-v.upper.packingSaves()-v.lower.packingSaves())
}

// savings is a running estimate of what the flush of a memtable saves by packing. Reports can be frequent, so each one
// looks only at the events that are new. Appends do not pay for it.
type savings struct {
	mu                  sync.Mutex
	from, to            int // indexes of the events that are counted
	all, sampled, saved int64
}

// packingSaves estimates how many bytes a flush saves. It compresses the first 4 MiB, and a sixteenth of the rest. The
// layer must be a published one, because what is counted cannot be undone.
func (l *layer) packingSaves() int64 {
	s := l.savings
	if s == nil {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.from < l.unpacked {
		s.from, s.to, s.all, s.sampled, s.saved = l.unpacked, l.unpacked, 0, 0, 0
	}
	var p packer
	for ; s.to < len(l.events); s.to++ {
		if record := l.events[s.to]; isLarge(record) {
			size := int64(len(record))
			if s.sampled <= 4<<20+s.all/16 {
				s.sampled, s.saved = s.sampled+size, s.saved+size-int64(len(p.bodyOf(record)))
			}
			s.all += size
		}
	}
	return s.saved * s.all / max(s.sampled, 1)
}

func pagesInUse(tx *bolt.Tx) int64 {
	stats := tx.DB().Stats()
	free := int64(stats.FreePageN+stats.PendingPageN) * int64(tx.DB().Info().PageSize)
	return max(tx.Size()-free, 0)
}

// StreamCount returns how many streams there are, and how many of the names are not among them, in
// one state.
func (f *FSM) StreamCount(names []string) (streams uint64, missing int, err error) {
	err = f.readWith(func(o overlaid) {
		for _, name := range names {
			o.add(name, f.active, f.frozen)
		}
	}, func(v *readTx, o overlaid) error {
		streams = v.st.streams
		for _, name := range names {
			if _, known := o[name]; known {
				continue
			}
			h, err := v.disk.head(name)
			if err != nil {
				return err
			}
			if h.count == 0 {
				missing++
			}
		}
		return nil
	})
	return streams, missing, err
}

// StreamsNow returns how many streams there are.
func (f *FSM) StreamsNow() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.streams
}

// LastPosition returns the position of the last event. It does not need the file.
func (f *FSM) LastPosition() uint64 {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.position
}

// Repeats reports whether the append was written before. If only some of its ids were, or with other contents, it
// returns the conflict. It blocks the applying of entries, so it should be called rarely.
func (f *FSM) Repeats(c *Append) (repeats bool, conflict *api.Error, err error) {
	err = f.ahead(c, func(a *applier) error {
		dup, refused, err := a.duplicate(c)
		repeats, conflict = dup != nil, refused
		return err
	})
	return repeats, conflict, err
}

// Rehearse reads what applying the append to the present state would read, and returns the damage that it meets. It
// blocks as Repeats does.
func (f *FSM) Rehearse(c *Append) error {
	return f.ahead(c, func(a *applier) error {
		dup, refused, err := a.duplicate(c)
		if dup != nil || refused != nil || err != nil {
			return err
		}
		for i := range len(c.Others) + 1 {
			if _, _, err := a.checkVersion(c.streamName(i), api.ExpectAny); err != nil { // reads its head and state
				return err
			}
		}
		_, err = a.expect(c)
		return err
	})
}

// ahead calls read with an applier that has identified the append's events. read must change nothing.
func (f *FSM) ahead(c *Append, read func(*applier) error) error {
	release, err := f.acquire()
	if err != nil {
		return err
	}
	defer release()
	f.applying.Lock()
	defer f.applying.Unlock()
	f.mu.RLock()
	a := applier{f: f, st: f.state, o: f.active, frozen: f.frozen, upgraded: true} // no other replica has to agree
	f.mu.RUnlock()
	if a.o == nil {
		a.o = newMemtable(a.st)
	}
	return guard(func() error {
		a.identify(c)
		return read(&a)
	})
}
