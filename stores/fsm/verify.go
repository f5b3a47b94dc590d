package fsm

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"maps"
	"slices"
	"sync"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/internal/base/boltfile"
	"github.com/quorate/quorate/stores/fsm/runs"
)

// Hash returns a digest of the logical state: its last applied entry, every event and every stream's name.
// It does not depend on what was flushed when, nor on how the file is laid out. Replicas that applied the
// same entries have the same digest.
func (f *FSM) Hash() ([]byte, error) {
	h := sha256.New()
	err := f.read(func(v *readTx) error {
		for _, n := range []uint64{
			f.cfg.Store, f.cfg.Incarnation, v.st.applied, v.st.term, v.st.position,
			v.st.streams, v.st.kinds, v.st.keys, v.st.trimmed,
		} {
			h.Write(u64(n))
		}
		see := v.visibility(0, v.names())
		err := v.each(1, func(position uint64, value []byte) (bool, error) {
			gone, err := see.hidesAt(position, value)
			if gone && err == nil { // replicas may differ in whether they have scavenged it
				value, err = appendStub(nil, position, value)
			}
			if gone && err == nil {
				gone, err = v.erasedAt(position)
				if gone {
					value, err = erasedStub(position, value)
				}
			}
			write(h, value)
			return true, err
		})
		if err == nil {
			err = v.hashRest(h, func() error { return nil })
		}
		return err
	})
	return h.Sum(nil), err
}

// Digest returns a checksum of what Sums leaves out: the names of streams, and all keys. It is never
// 0, and the same on all replicas that have applied the same entry.
func (f *FSM) Digest(ctx context.Context) (applied uint64, sum uint32, err error) {
	h, stop := sha256.New(), f.interrupted(ctx)
	err = f.read(func(v *readTx) error {
		applied = v.st.applied
		h.Write(u64(v.st.position))
		return v.hashRest(h, stop)
	})
	return applied, max(binary.BigEndian.Uint32(h.Sum(nil)), 1), err
}

// hashRest adds the names of streams, and every key and value.
func (v *readTx) hashRest(h hash.Hash, stop func() error) error {
	for number := uint64(1); number <= v.st.streams; number++ {
		name, err := v.name(number)
		if err = cmp.Or(err, stop()); err != nil {
			return err
		}
		if erased, err := v.erased(name); err != nil {
			return err
		} else if erased {
			name = aliasOf(name)
		}
		write(h, []byte(name))
	}
	return v.scan("", "", func(key string, sealed []byte) (bool, error) {
		write(h, []byte(key))
		write(h, sealed)
		_, err := unseal([]byte(key), sealed) // damage must not be mistaken for a different state
		return true, cmp.Or(err, stop())
	})
}

func write(h hash.Hash, b []byte) {
	h.Write(u64(uint64(len(b))))
	h.Write(b)
}

// Verify reads the whole state, and returns ErrDamaged for the first inconsistency in: bbolt's pages,
// checksums, dense positions and versions, pointers, ids, heads, the list of streams, types and tags,
// snapshots, subscriptions, runs and their blocks. Entries are applied meanwhile. It gives up when ctx is
// done, or the file is to be closed or replaced.
func (f *FSM) Verify(ctx context.Context) error { return f.VerifySlowly(ctx, func() {}) }

// VerifySlowly is like Verify, but calls pause often, so that the caller can slow it down.
func (f *FSM) VerifySlowly(ctx context.Context, pause func()) error {
	if err := f.Flush(); err != nil {
		return err
	}
	release, err := f.acquire()
	if err != nil {
		return err
	}
	defer release()
	if err := f.verifyEnd(); err != nil {
		return err
	}
	stop, rest := f.interrupted(ctx), seldom(func() error { pause(); return nil })
	return verify(f.db, &f.flushing, func() error { return cmp.Or(rest(), stop()) })
}

// verifyEnd checks that the file still has its last commit. If that commit's meta page is damaged, bbolt
// silently uses the previous commit, which is internally consistent. file is held.
func (f *FSM) verifyEnd() error {
	f.flushing.Lock()
	defer f.flushing.Unlock()
	f.mu.RLock()
	flushed := f.state
	if m := cmp.Or(f.frozen, f.active); m != nil {
		flushed = m.base
	}
	f.mu.RUnlock()
	return within(f.db, false, func(tx *bolt.Tx) error {
		if err := checkLength(f.cfg.Path, tx); err != nil {
			return err
		}
		var st state
		if err := st.read(tx); err != nil {
			return err
		}
		return st.checkEnd(flushed)
	})
}

// checkEnd checks that st, read from the file, equals the state that was last flushed to it.
func (st *state) checkEnd(flushed state) error {
	if st.position == flushed.position && st.streams == flushed.streams {
		return nil
	}
	return fmt.Errorf("%w: the file ends at event %d of %d streams, and had %d of %d",
		ErrDamaged, st.position, st.streams, flushed.position, flushed.streams)
}

// interrupted returns a function that a long read of the file polls; it returns an error when the read
// should stop.
func (f *FSM) interrupted(ctx context.Context) func() error {
	return seldom(func() error {
		f.mu.RLock()
		defer f.mu.RUnlock()
		if f.replacing > 0 {
			return ErrSnapshotAborted
		}
		return ctx.Err()
	})
}

// seldom passes every 256th call on to fn, beginning with the first.
func seldom(fn func() error) func() error {
	var calls uint8
	return func() error {
		calls++
		if calls != 1 {
			return nil
		}
		return fn()
	}
}

// VerifyFile is Verify for a state that OpenSnapshot has streamed into a file. It changes nothing.
func VerifyFile(ctx context.Context, path string, store, incarnation uint64) error {
	db, err := openBolt(path, &bolt.Options{ReadOnly: true})
	if err != nil {
		return err
	}
	defer db.Close()
	if err := verify(db, new(sync.Mutex), seldom(ctx.Err)); err != nil {
		return err
	}
	return within(db, false, func(tx *bolt.Tx) error { return check(tx, store, incarnation) })
}

// beginChecked begins a read transaction, and checks its pages. bbolt would follow a cycle of pointers until the stack
// overflows. Holding writers prevents new commits.
func beginChecked(db *bolt.DB, writers *sync.Mutex, check func(*boltfile.Pages) error) (*bolt.Tx, error) {
	var pages *boltfile.Pages
	writers.Lock()
	tx, err := begin(db, false)
	if err != nil {
		writers.Unlock()
		return nil, err
	}
	err = guard(func() (err error) {
		pages, err = boltfile.PagesOf(tx)
		return err
	})
	writers.Unlock()
	if err == nil {
		err = guard(func() error { return check(pages) })
	}
	if errors.Is(err, boltfile.ErrPages) {
		err = fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if err != nil {
		tx.Rollback()
		return nil, err
	}
	return tx, nil
}

// verify checks the last commit.
func verify(db *bolt.DB, writers *sync.Mutex, stop func() error) error {
	tx, err := beginChecked(db, writers, func(p *boltfile.Pages) error { return p.Check(stop) })
	if err != nil {
		return err
	}
	defer tx.Rollback()
	return guard(func() error {
		d, err := openDisk(tx)
		if err != nil {
			return err
		}
		return d.verify(stop)
	})
}

func (d *disk) verify(stop func() error) error {
	heads, err := d.verifyEvents(stop)
	if err != nil {
		return err
	}
	for _, step := range []func() error{
		func() error { return d.verifyStreams(heads, stop) },
		func() error { return (&readTx{st: d.st, disk: d}).verifyGone(heads) },
		func() error { return d.verifyTerms(stop) },
		func() error { return d.verifyBodies(stop) },
		d.verifyTimes, d.verifyKeys, d.verifySeals,
		func() error { return d.verifyRuns(heads, stop) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// verifySeals checks the checksums in the buckets of which the other steps read only a part. A checksum
// covers the key, so this also finds an optional key whose name is corrupted.
func (d *disk) verifySeals() error {
	unsealed := map[string]bool{string(keyFormat): true, string(keyStore): true, string(keyIncarnation): true}
	for _, name := range [][]byte{bucketMeta, bucketSwept, bucketTimes} {
		if b := d.tx.Bucket(name); b != nil {
			err := b.ForEach(func(key, sealed []byte) (err error) {
				if !slices.Equal(name, bucketMeta) || !unsealed[string(key)] {
					_, err = unseal(key, sealed)
				}
				return err
			})
			if err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return nil
}

// verifyEvents checks events, and that ids lead to them. It returns the heads of all streams, by
// number from 1.
func (d *disk) verifyEvents(stop func() error) ([]head, error) {
	heads := make([]head, 1)
	position := uint64(0)
	err := d.events.ForEach(func(k, value []byte) error {
		if err := stop(); err != nil {
			return err
		}
		position++
		if parseU64(k) != position {
			return fmt.Errorf("%w: events: wanted position %d, found %d", ErrDamaged, position, parseU64(k))
		}
		rec, front, err := decodeWithFront(position, d.packed.recordOf(position, value))
		if err != nil {
			return err
		}
		if rec.stream == uint64(len(heads)) {
			heads = append(heads, head{number: rec.stream})
		}
		if rec.stream == 0 || rec.stream > uint64(len(heads)) {
			return fmt.Errorf("%w: event %d: stream number %d, and there are %d so far",
				ErrDamaged, position, rec.stream, len(heads)-1)
		}
		h := &heads[rec.stream]
		if rec.version != h.count {
			return fmt.Errorf("%w: event %d: wanted version %d, found %d", ErrDamaged, position, h.count, rec.version)
		}
		if n := pointers(rec.version); !slices.Equal(front.back[:n], h.path[:n]) {
			return fmt.Errorf("%w: event %d: wanted pointers to %d, found %d",
				ErrDamaged, position, h.path[:n], front.back[:n])
		}
		h.push(position)
		found, is := 0, rec.identity()
		err = d.candidates(is.hash(), func(p uint64) (bool, error) {
			if p == position {
				found++
			}
			return true, nil
		})
		if err == nil && found != 1 {
			err = fmt.Errorf("%w: ids: event %d is found %d times by its id", ErrDamaged, position, found)
		}
		return err
	})
	if err == nil && (position != d.st.position || uint64(len(heads)) != d.st.streams+1) {
		err = fmt.Errorf("%w: wanted %d events in %d streams, found %d in %d",
			ErrDamaged, d.st.position, d.st.streams, position, len(heads)-1)
	}
	return heads, err
}

// verifyStreams checks that names lead to the heads computed from the events, and that all are listed.
func (d *disk) verifyStreams(heads []head, stop func() error) error {
	listed := 0 // streams that are listed or erased
	for _, want := range heads[1:] {
		name, err := d.name(want.number)
		if err = cmp.Or(err, stop()); err != nil {
			return err
		}
		if isAlias(name) {
			listed++
		}
		got, err := d.head(name)
		if err != nil {
			return err
		}
		if got.number != want.number || got.count != want.count || !slices.Equal(got.path, want.path) {
			return fmt.Errorf("%w: head of stream %q: wanted %+v, found %+v", ErrDamaged, name, want, got)
		}
	}
	if n := d.names.Stats().KeyN; n != len(heads)-1 {
		return fmt.Errorf("%w: names: wanted %d, found %d", ErrDamaged, len(heads)-1, n)
	}
	l, err := d.list("")
	if err != nil {
		return err
	}
	for it := l.first(); it != nil; it = l.first() {
		listed++
		number, _ := binary.Uvarint(it.Value)
		if name, err := d.name(number); err != nil || name != string(it.Key) {
			return fmt.Errorf("%w: list: %q has number %d, which is %q: %w", ErrDamaged, it.Key, number, name, err)
		}
		if err := it.Next(); err != nil {
			return err
		}
	}
	if listed != len(heads)-1 {
		return fmt.Errorf("%w: list: wanted %d streams, found %d", ErrDamaged, len(heads)-1, listed)
	}
	return nil
}

// verifyRuns checks that runs hold what the manifest says and no dangling entries.
func (d *disk) verifyRuns(heads []head, stop func() error) error {
	var ids uint64
	err := d.runs.Verify(func(r *runs.Run, key, value []byte) error {
		if r.Tree == runs.IDs {
			ids++
		}
		if r.Tree != runs.Heads {
			return stop()
		}
		number := binary.BigEndian.Uint64(key[8:])
		h, err := decodeHead(number, value)
		if err == nil && (number == 0 || number >= uint64(len(heads)) || h.count > heads[number].count) {
			err = fmt.Errorf("%w: run %d: head of stream number %d with %d events", ErrDamaged, r.ID, number, h.count)
		}
		return err
	})
	if err == nil && ids != d.st.position {
		err = fmt.Errorf("%w: ids: wanted %d, found %d", ErrDamaged, d.st.position, ids)
	}
	return err
}

// postingSum is a count and a sum over postings that does not depend on their order, so that two sets of
// them can be compared without storing them.
type postingSum struct{ n, sum uint64 }

func (s *postingSum) add(hash, position uint64) {
	x := (hash ^ position*0x9E3779B97F4A7C15) * 0xC2B2AE3D27D4EB4F
	s.n, s.sum = s.n+1, s.sum+(x^x>>29)
}

// verifyTerms checks that the index of types and tags holds what the events have and nothing else, and that
// runs cover consecutive ranges.
func (d *disk) verifyTerms(stop func() error) error {
	var want, got postingSum
	types := make(map[string]bool)
	var hashes []uint64
	stubs := make([]uint64, d.st.position/64+1) // one bit per position; a stub's postings cannot be checked
	stub := func(position uint64) bool { return stubs[position/64]&(1<<(position%64)) != 0 }
	some := false
	for position := uint64(1); position <= d.st.position; position++ {
		value, err := d.record(position)
		if err = cmp.Or(err, stop()); err != nil {
			return err
		}
		rec, err := decodeRecord(position, value)
		if err != nil {
			return err
		}
		if rec.stub {
			stubs[position/64] |= 1 << (position % 64)
			some = true
			continue
		}
		types[rec.event.Type] = true
		hashes = append(hashes[:0], hashTag(kindType, rec.event.Type))
		for _, tag := range rec.event.Tags {
			hashes = append(hashes, hashTag(kindTag, tag))
		}
		slices.Sort(hashes)
		for _, h := range slices.Compact(hashes) {
			want.add(h, position)
		}
	}
	after := uint64(0)
	for _, r := range slices.Backward(d.runs.Of(runs.Tags)) { // the oldest first
		if r.Last <= after || r.Last > d.st.position {
			return fmt.Errorf("%w: terms: run %d ends at position %d; "+
				"the one before it ends at %d, the last event is %d", ErrDamaged, r.ID, r.Last, after, d.st.position)
		}
		it, err := d.runs.Iterate(r, nil)
		var positions []uint64
		for ; err == nil && it.OK; err = it.Next() {
			var hash uint64
			if hash, positions, err = decodeChunk(it.Key, it.Value, positions); err != nil {
				return err
			}
			for i, p := range positions {
				if p <= after || p > r.Last || i > 0 && p <= positions[i-1] {
					return fmt.Errorf("%w: terms: run %d is about positions %d to %d and holds %d",
						ErrDamaged, r.ID, after+1, r.Last, p)
				}
				if !stub(p) {
					got.add(hash, p)
				}
			}
			if ok, err := d.runs.MayHold(r, hash); err != nil || !ok {
				return fmt.Errorf("%w: terms: the filter of run %d hides the hash %x: %w", ErrDamaged, r.ID, hash, err)
			}
		}
		if err != nil {
			return err
		}
		after = r.Last
	}
	if want != got {
		return fmt.Errorf("%w: terms: wanted %d postings (%x), found %d (%x)",
			ErrDamaged, want.n, want.sum, got.n, got.sum)
	}
	listed := make(map[string]bool)
	for _, r := range d.runs.Of(runs.Types) {
		it, err := d.runs.Iterate(r, nil)
		for ; err == nil && it.OK; err = it.Next() {
			listed[string(it.Key)] = true
		}
		if err != nil {
			return err
		}
	}
	if some { // a listed type may have been used only by scavenged events
		maps.DeleteFunc(listed, func(typ string, _ bool) bool { return !types[typ] })
	}
	if !maps.Equal(types, listed) {
		return fmt.Errorf("%w: types: wanted %d, found %d or others", ErrDamaged, len(types), len(listed))
	}
	return nil
}
