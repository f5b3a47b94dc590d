package fsm

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	bolt "go.etcd.io/bbolt"
	berrors "go.etcd.io/bbolt/errors"
)

// Scavenging replaces the records of deleted events with stubs, and returns the space to the file system
// (holes.go). Each replica scavenges independently, in steps, and uses only the flushed state: a version
// below the stream's first version on disk is permanently deleted for every current reader and every future
// state. Progress is stored in the same transaction as the stubs, and is not part of the logical state:
//
//	swept  stream → version (uvarint) · CRC32C: of this stream, versions below it are stubs, and no others
var bucketSwept = []byte("swept")

// Bounds of one step of scavenging.
const (
	sweepEvents = 4096
	sweepBytes  = 4 << 20
	sweepKeys   = 10_000 // the most streams that a step examines
)

// sweep holds the state of scavenging and expiry between steps. It is lost on Close, so after reopening,
// all streams that have a state are scanned again.
type sweep struct {
	cuts atomic.Uint64 // counts batches that changed a stream's state
	// Even a few deleted events are worth scavenging until a round completes that began when cuts had at
	// least this value.
	thorough atomic.Uint64
	renewed  atomic.Bool                 // the file was replaced since GiveBack last examined it
	limit    int                         // records per step; set before the first step
	least    int64                       // holesAt, unless a test changes it
	space    func() (free, total uint64) // of the file's disk

	found atomic.Pointer[expiry] // result of the last scan of all streams; immutable

	mu    sync.Mutex // held for a step of scavenging or expiry, and by Heal; guards what follows. Taken before file
	after string     // the stream that the last step reached; empty to start at the first stream
	round uint64     // value of cuts when the current round began
	done  uint64     // value of cuts when the last completed round began
	holes int64      // file offset at which GiveBack resumes

	skipped bool // the current round has left out a stream for lack of room, so it does not count
	settled bool // GiveBack found nothing to do, and nothing has been freed since

	aged                string // the stream at which expiry resumes; agedRound and agedDone are like round and done
	agedRound, agedDone uint64
	due, agedNext       int64   // earliest possible expiry, as found by the last round and so far by the current one
	finding             *expiry // result of the current round so far
}

// Scavenged reports what one step of scavenging did.
type Scavenged struct {
	Events int // records replaced
	Bytes  int // bytes saved
	More   bool
}

// cut is a deleted event's record that is to be replaced by a stub.
type cut struct {
	position uint64
	stub     []byte
	growth   int  // see growthOf
	heals    bool // the record is damaged instead, and stub is a sound copy
}

// Scavenge performs one step. The caller should repeat it while More is true. Reads and applies continue
// meanwhile; a flush waits for the step's commit.
//
// The process may crash at any point: a step is one transaction, and if it is lost, the next step repeats
// the work.
//
// If Scavenge reads damaged data, it returns the error like any read, and the FSM keeps running: all
// replicas scavenge the same records, and may have the same damage.
func (f *FSM) Scavenge() (did Scavenged, err error) {
	f.sweep.mu.Lock()
	defer f.sweep.mu.Unlock()
	if f.sweep.after == "" {
		f.sweep.round, f.sweep.skipped = f.sweep.cuts.Load(), false
	}
	if f.nothingGone() || f.sweep.done == f.sweep.round+1 || f.streaming() {
		return did, nil
	}
	if f.sweep.after == "" {
		if err := f.Flush(); err != nil { // the round must find all deletions so far on disk
			return did, err
		}
	}
	f.makeRoom()
	for events := f.sweep.limit; ; events = did.Events / 2 {
		switch did, err = f.scavengeUpTo(events); {
		case err == nil && !did.More && f.sweep.skipped:
			return did, ErrNoRoom
		case err == nil:
			return did, nil
		case !errors.Is(err, errStepTooLarge) || did.Events <= 1:
			return Scavenged{}, err
		}
	}
}

// scavengeUpTo performs a step of at most so many events. sweep.mu is held.
func (f *FSM) scavengeUpTo(events int) (did Scavenged, err error) {
	release, err := f.acquireRoomy()
	if errors.Is(err, berrors.ErrDatabaseNotOpen) {
		return did, nil
	}
	if err != nil {
		f.fail(err)
		return did, err
	}
	var cuts []cut
	var swept map[string]uint64
	var after string
	err = guard(func() (err error) {
		cuts, swept, after, err = f.findCuts(events, &did)
		return err
	})
	unchanged := errors.Is(err, ErrDamaged)
	if err == nil && len(cuts) > 0 {
		err = guard(func() error { return f.replace(cuts, swept) })
	}
	release()
	if unchanged || isUnwritten(err) {
		return did, err
	}
	if err != nil {
		f.fail(err)
		return did, err
	}
	f.sweep.after = after
	if after == "" && !f.sweep.skipped {
		f.sweep.done = f.sweep.round + 1
	}
	did.More = after != ""
	return did, nil
}

// beThorough has the next round scavenge even a few deleted events, and returns the value of cuts at which it begins.
// The FSM's mu is held.
func (s *sweep) beThorough() uint64 {
	s.thorough.Store(s.cuts.Load() + 1)
	return s.cuts.Add(1)
}

// Tidy reports whether Scavenge and GiveBack have nothing left to do. It reads no file, and does not wait:
// it returns false while either of them or Expirable is running.
func (f *FSM) Tidy() bool {
	if f.nothingGone() {
		return true
	}
	s := &f.sweep
	if !s.mu.TryLock() {
		return false
	}
	defer s.mu.Unlock()
	return s.done == s.cuts.Load()+1 && s.settled && !s.renewed.Load()
}

// nothingGone reports whether there is nothing to scavenge: no stream has a streamState, or the FSM has
// failed or is closed.
func (f *FSM) nothingGone() bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return f.state.trimmed == 0 || f.failed != nil || f.closed
}

// streaming reports whether a snapshot stream is open. Pages freed meanwhile cannot be reused, so
// scavenging would make the file grow.
func (f *FSM) streaming() bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	return len(f.streams) > 0
}

// findCuts finds the records to replace, stream by stream. after is the stream to resume at, or "" if the
// round is complete. If a stream has more records than fit in one step, the next step resumes with that
// stream.
func (f *FSM) findCuts(room int, did *Scavenged) (cuts []cut, swept map[string]uint64, after string, err error) {
	tx, err := begin(f.db, false)
	if err != nil {
		return nil, nil, "", err
	}
	defer tx.Rollback()
	d, err := openDisk(tx)
	if err != nil {
		return nil, nil, "", err
	}
	v := readTx{st: d.st, disk: d} // only the flushed state, without the memtables
	swept = make(map[string]uint64)
	last, looked := "", 0
	until := f.sweep.thorough.Load()
	thorough := until > 0 && f.sweep.done <= until
	mayGrow := f.sweep.mayGrow()
	err = v.scan(streamKey(""), streamKey(f.sweep.after), func(key string, sealed []byte) (bool, error) {
		name := key[len(streamKey("")):]
		looked++
		if looked > sweepKeys {
			after = last
			return false, nil
		}
		value, err := unseal([]byte(key), sealed)
		if err != nil {
			return false, err
		}
		s, err := decodeStream(value)
		if err != nil {
			return false, err
		}
		from, err := d.swept(name)
		skip := err != nil || !s.worth(from, thorough)
		if !skip {
			skip, err = v.awaitsErasure(name)
		}
		if skip || err != nil {
			last = name
			return true, err
		}
		to, others, didOthers := from, len(cuts), *did
		if cuts, to, err = v.cuts(name, from, s.first, &room, cuts, did); err != nil {
			return false, err
		}
		if !mayGrow && grow(cuts[others:]) { // the other streams may make room
			cuts, *did, last, f.sweep.skipped = cuts[:others], didOthers, name, true
			return true, nil
		}
		if to > from {
			swept[name] = to
		}
		if to < s.first {
			after = name // the next step's scan includes after, so it returns to this stream
			return false, nil
		}
		last = name
		return true, nil
	})
	return cuts, swept, after, err
}

// worth reports whether the deleted versions from swept up to first are enough to be worth replacing by
// stubs. A maximum count deletes a few events with every append, and replacing them right away would write
// pages each time.
func (s *streamState) worth(swept uint64, thorough bool) bool {
	n := s.first - min(swept, s.first)
	if thorough || s.deleted || s.tombstoned || s.maxCount == 0 {
		return n > 0
	}
	return n >= min(64, s.maxCount)
}

// cuts appends stubs for the stream's versions in [from, first), until the step has no room for more events. to is the
// first version that it did not reach.
func (v *readTx) cuts(
	name string, from, first uint64, room *int, cuts []cut, did *Scavenged,
) (_ []cut, to uint64, err error) {
	h, err := v.disk.head(name)
	if err != nil {
		return cuts, from, err
	}
	if h.count < first {
		return cuts, from, fmt.Errorf("%w: stream %q has %d events, and its first one is said to be version %d",
			ErrDamaged, name, h.count, first)
	}
	for to = from; to < first && *room > 0 && did.Bytes < sweepBytes; {
		positions, err := v.positions(&h, to, min(lastStretch, uint64(*room), first-to))
		if err != nil {
			return cuts, to, err
		}
		for _, position := range positions {
			if *room <= 0 || did.Bytes >= sweepBytes {
				break
			}
			stored, err := v.disk.stored(position)
			if err != nil {
				return cuts, to, err
			}
			*room--
			value := v.disk.packed.recordOf(position, stored)
			front, err := decodeFront(position, value)
			if err != nil {
				return cuts, to, err
			}
			if front.stream != h.number || front.version != to {
				return cuts, to, misled(&h, to, position, front.stream, front.version)
			}
			stub, err := appendStub(nil, position, value) // checks the record too
			if isAlias(name) {
				stub, err = erasedStub(position, value)
			}
			if err != nil {
				return cuts, to, err
			}
			cuts = append(cuts, cut{position: position, stub: stub, growth: growthOf(position, stored, stub)})
			to++
			did.Events++
			did.Bytes += max(0, len(value)-len(stub))
		}
	}
	return cuts, to, nil
}

// replace commits the stubs of one scavenging step. A failure stops the FSM. sweep.mu is held.
func (f *FSM) replace(cuts []cut, swept map[string]uint64) error {
	slices.SortFunc(cuts, func(a, b cut) int { return cmp.Compare(a.position, b.position) })
	f.flushing.Lock()
	defer f.flushing.Unlock()
	err := f.failure() // the failure may be a commit with an unknown outcome
	if err == nil {
		err = within(f.db, false, func(tx *bolt.Tx) error {
			size, err := checkPagesOf(tx, cuts, swept)
			if err != nil {
				return err
			}
			return f.checkRoom(cuts, size)
		})
	}
	if err == nil {
		err = guard(func() error { return f.writeStubs(cuts, swept) })
	}
	if err != nil && !isUnwritten(err) {
		f.end(err) // under f.flushing, so that no flush starts after the failure
	}
	return err
}

// writeStubs writes the stubs of one scavenging step in one transaction. flushing is held.
func (f *FSM) writeStubs(cuts []cut, swept map[string]uint64) error {
	tx, err := begin(f.db, true)
	if err != nil {
		return err
	}
	defer tx.Rollback() // does nothing after the commit
	events, bodies := tx.Bucket(bucketEvents), tx.Bucket(bucketBodies)
	events.FillPercent = 1 // pages that are less than half full are merged
	var key [8]byte
	for _, c := range cuts {
		binary.BigEndian.PutUint64(key[:], c.position)
		if bodies != nil {
			value, rewritten := events.Get(key[:]), false
			if c.heals {
				rewritten, err = healBody(bodies, c.position, value, c.stub)
			} else {
				err = releaseBody(bodies, c.position, value)
			}
			switch {
			case err != nil:
				return err
			case rewritten:
				continue
			case isReference(value): // its stub is longer, and would split a full page in two
				events.FillPercent = mergeAlways
			}
		}
		if err := events.Delete(key[:]); err != nil { // only pages from which something was deleted are merged
			return err
		}
		if err := events.Put(key[:], c.stub); err != nil {
			return err
		}
	}
	marks := tx.Bucket(bucketSwept)
	for name, version := range swept {
		if err := marks.Put([]byte(name), seal([]byte(name), binary.AppendUvarint(nil, version))); err != nil {
			return err
		}
	}
	if err := f.hook("swept"); err != nil {
		return err
	}
	if err := tx.Commit(); err != nil {
		return err
	}
	f.applying.Lock()
	f.dropReader() // its transaction prevents pages from being reused
	f.applying.Unlock()
	f.sweep.settled = false
	f.cfg.OnApplied()
	return f.hook("swept and committed")
}

// swept returns the version below which the stream has stubs.
func (d *disk) swept(stream string) (uint64, error) {
	sealed := d.tx.Bucket(bucketSwept).Get([]byte(stream))
	if sealed == nil {
		return 0, nil
	}
	value, err := unseal([]byte(stream), sealed)
	if err != nil {
		return 0, fmt.Errorf("swept: %w", err)
	}
	r := newReader(bytes.Clone(value))
	version := r.Uvarint()
	if err := r.End(); err != nil {
		return 0, fmt.Errorf("%w: swept: %q: %w", ErrDamaged, stream, err)
	}
	return version, nil
}

// verifyGone checks the states of streams against their heads, and that exactly the scavenged versions are
// stubs. Stubs from a backup may be anywhere, because a restore to a point in time may undo a delete without
// having all of its events.
func (v *readTx) verifyGone(heads []head) error {
	states, swept := make([]streamState, len(heads)), make([]uint64, len(heads))
	n := uint64(0)
	for number := 1; number < len(heads); number++ {
		name, err := v.name(uint64(number))
		if err != nil {
			return err
		}
		if states[number], err = v.streamState(name); err != nil {
			return err
		}
		if swept[number], err = v.disk.swept(name); err != nil {
			return err
		}
		again, err := v.disk.swept(aliasOf(name)) // an erased stream is scavenged again under its alias
		if err != nil {
			return err
		}
		swept[number] = max(swept[number], again)
		s, count := &states[number], heads[number].count
		if s.first > count || (s.deleted || s.tombstoned) && s.first != count || swept[number] > s.first {
			return fmt.Errorf("%w: stream %q has %d events, its state is %+v, and it is swept up to version %d",
				ErrDamaged, name, count, *s, swept[number])
		}
	}
	err := v.scan(streamKey(""), "", func(string, []byte) (bool, error) {
		n++
		return true, nil
	})
	if err != nil {
		return err
	}
	if n != v.st.trimmed {
		return fmt.Errorf("%w: %d streams have a state, wanted %d", ErrDamaged, n, v.st.trimmed)
	}
	restored, err := v.restore()
	if err != nil {
		return err
	}
	return v.each(1, func(position uint64, value []byte) (bool, error) {
		rec, err := peekRecord(position, value)
		below := swept[rec.stream]
		if restored != nil && rec.stub {
			return true, err
		}
		if err == nil && rec.stub != (rec.version < below) {
			err = fmt.Errorf("%w: event %d, version %d of stream number %d: stub %v, and it is swept up to version %d",
				ErrDamaged, position, rec.version, rec.stream, rec.stub, swept[rec.stream])
		}
		return err == nil, err
	})
}
