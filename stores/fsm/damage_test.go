package fsm

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm/runs"
)

// damaged returns an FSM whose file fn has altered directly. It has the events a1 x1 a2 b1 at positions 1 to
// 4; x1 is in a different stream from a1.
func damaged(t *testing.T, fn func(tx *bolt.Tx) error) *FSM {
	t.Helper()
	f := openAt(t, filepath.Join(t.TempDir(), "state.db"))
	t.Cleanup(func() { f.Close() })
	mustApply(t, f, cmd("a", -1, "a1"), cmd("x", -1, "x1"), cmd("a", -2, "a2"), cmd("b", -1, "b1"))
	if err := f.Verify(context.Background()); err != nil {
		t.Fatal(err)
	}
	if err := f.db.Update(fn); err != nil {
		t.Fatal(err)
	}
	return f
}

func wantDamaged(t *testing.T, what string, err error) {
	t.Helper()
	if !errors.Is(err, ErrDamaged) {
		t.Errorf("%s: %v, want %v", what, err, ErrDamaged)
	}
}

// put and del alter a bucket.
func put(bucket, key, value []byte) func(*bolt.Tx) error {
	return func(tx *bolt.Tx) error { return tx.Bucket(bucket).Put(key, value) }
}

func del(bucket, key []byte) func(*bolt.Tx) error {
	return func(tx *bolt.Tx) error { return tx.Bucket(bucket).Delete(key) }
}

// If any byte of a stored event is flipped, no kind of read returns the event.
func TestFlippedByteOfAnEvent(t *testing.T) {
	f := damaged(t, func(*bolt.Tx) error { return nil })
	var whole []byte
	if err := f.read(func(v *readTx) error {
		rec, err := v.record(3)
		whole = append(whole, rec...)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	for i := range whole {
		b := append([]byte(nil), whole...)
		b[i] ^= 1 << (i % 8)
		if err := f.db.Update(put(bucketEvents, u64(3), b)); err != nil {
			t.Fatal(err)
		}
		for _, backward := range []bool{false, true} {
			page, err := f.ReadStream("a", StreamQuery{FromEnd: true, Backward: backward, Limit: 9, MaxBytes: noLimit})
			wantDamaged(t, fmt.Sprintf("byte %d: ReadStream backward %v", i, backward), err)
			for _, e := range page.Events {
				if e.Position == 3 {
					t.Errorf("byte %d: ReadStream gave out %+v", i, e)
				}
			}
			all, err := f.ReadAll(AllQuery{FromEnd: true, Backward: backward, Limit: 9, MaxBytes: noLimit})
			wantDamaged(t, fmt.Sprintf("byte %d: ReadAll backward %v", i, backward), err)
			for _, e := range all.Events {
				if e.Position == 3 {
					t.Errorf("byte %d: ReadAll gave out %+v", i, e)
				}
			}
		}
		wantDamaged(t, fmt.Sprintf("byte %d: Verify", i), f.Verify(context.Background()))
	}
	if page, err := f.ReadStream("x", StreamQuery{Limit: 9, MaxBytes: noLimit}); err != nil || len(page.Events) != 1 {
		t.Errorf("a stream beside the damage: %+v, %v", page, err)
	}
}

func TestEventUnderAnotherPosition(t *testing.T) {
	f := damaged(t, func(tx *bolt.Tx) error {
		b := tx.Bucket(bucketEvents)
		one, three := append([]byte(nil), b.Get(u64(1))...), append([]byte(nil), b.Get(u64(3))...)
		return errors.Join(b.Put(u64(1), three), b.Put(u64(3), one))
	})
	_, err := f.ReadAll(AllQuery{Limit: 9, MaxBytes: noLimit})
	wantDamaged(t, "ReadAll", err)
	_, err = f.ReadStream("a", StreamQuery{Limit: 9, MaxBytes: noLimit})
	wantDamaged(t, "ReadStream", err)
	wantDamaged(t, "Verify", f.Verify(context.Background()))
}

func TestMissingEvent(t *testing.T) {
	f := damaged(t, del(bucketEvents, u64(3)))
	for _, backward := range []bool{false, true} {
		_, err := f.ReadAll(AllQuery{FromEnd: true, Backward: backward, Limit: 9, MaxBytes: noLimit})
		wantDamaged(t, "ReadAll", err)
		_, err = f.ReadStream("a", StreamQuery{FromEnd: true, Backward: backward, Limit: 9, MaxBytes: noLimit})
		wantDamaged(t, "ReadStream", err)
	}
	wantDamaged(t, "Verify", f.Verify(context.Background()))
}

// putState changes the stored state and gives it a valid checksum, as a buggy program would.
func putState(change func(*state)) func(*bolt.Tx) error {
	return func(tx *bolt.Tx) error {
		var st state
		if err := st.read(tx); err != nil {
			return err
		}
		change(&st)
		return st.write(tx)
	}
}

// putRun replaces the runs of a tree by one run of these entries, in key order.
func putRun(tree uint8, entries ...[2][]byte) func(*bolt.Tx) error {
	return func(tx *bolt.Tx) error {
		d, err := openDisk(tx)
		if err != nil {
			return err
		}
		cat := &d.runs.Manifest
		for i := len(cat.Runs) - 1; i >= 0; i-- {
			if cat.Runs[i].Tree == tree {
				cat.Drops = append(cat.Drops, cat.Runs[i].ID)
				cat.Runs = append(cat.Runs[:i], cat.Runs[i+1:]...)
			}
		}
		err = cat.Add(tx, tree, 4, func(add func(k, v []byte) error) (int, error) {
			for _, e := range entries {
				if add == nil {
					break
				}
				if err := add(e[0], e[1]); err != nil {
					return 0, err
				}
			}
			return len(entries), nil
		})
		return errors.Join(err, writeManifest(tx, cat))
	}
}

func IDsOf(at map[string]uint64) (entries [][2][]byte) {
	var all []idEntry
	for id, p := range at {
		all = append(all, idEntry{hash64(id), p})
	}
	slices.SortFunc(all, func(a, b idEntry) int { return cmp.Compare(a.hash, b.hash) })
	for _, e := range all {
		entries = append(entries, [2][]byte{e.key(), nil})
	}
	return entries
}

func headsOf(of map[string]head) (entries [][2][]byte) {
	for name, h := range of {
		entries = append(entries, [2][]byte{append(u64(hash64(name)), u64(h.number)...), h.encode(nil)})
	}
	slices.SortFunc(entries, func(a, b [2][]byte) int { return bytes.Compare(a[0], b[0]) })
	return entries
}

func listOf(numbers map[string]uint64) (entries [][2][]byte) {
	for name, n := range numbers {
		entries = append(entries, [2][]byte{[]byte(name), binary.AppendUvarint(nil, n)})
	}
	slices.SortFunc(entries, func(a, b [2][]byte) int { return bytes.Compare(a[0], b[0]) })
	return entries
}

// goodHeads writes the heads of the store that damaged builds, as altered by change.
func goodHeads(change func(map[string]head)) func(*bolt.Tx) error {
	heads := map[string]head{"a": {1, 2, []uint64{3, 1}}, "x": {2, 1, []uint64{2}}, "b": {3, 1, []uint64{4}}}
	change(heads)
	return putRun(runs.Heads, headsOf(heads)...)
}

// goodTerms writes the postings of the store that damaged builds, as altered by change.
func goodTerms(change func(map[uint64][]uint64)) func(*bolt.Tx) error {
	postings := map[uint64][]uint64{hashTag(kindType, "t"): {1, 2, 3, 4}}
	change(postings)
	var entries [][2][]byte
	for hash, positions := range postings {
		c := chunk{hash, positions}
		entries = append(entries, [2][]byte{c.key(), c.encode()})
	}
	slices.SortFunc(entries, func(a, b [2][]byte) int { return bytes.Compare(a[0], b[0]) })
	return putRun(runs.Tags, entries...)
}

// Verify finds inconsistencies in the data that is stored beside the events.
func TestVerify(t *testing.T) {
	if err := damaged(t, goodHeads(func(map[string]head) {})).Verify(context.Background()); err != nil {
		t.Errorf("what the rows below alter is not good itself: %v", err)
	}
	if err := damaged(t, goodTerms(func(map[uint64][]uint64) {})).Verify(context.Background()); err != nil {
		t.Errorf("the terms that the rows below alter are not good themselves: %v", err)
	}
	for _, c := range []struct {
		name string
		fn   func(*bolt.Tx) error
	}{
		{"id missing", putRun(runs.IDs, IDsOf(map[string]uint64{"a1": 1, "x1": 2, "b1": 4})...)},
		{"id at another position", putRun(runs.IDs, IDsOf(map[string]uint64{"a1": 1, "x1": 2, "a2": 1, "b1": 4})...)},
		{"id too much", putRun(runs.IDs, IDsOf(map[string]uint64{"a1": 1, "x1": 2, "a2": 3, "b1": 4, "never": 99})...)},
		{"head missing", goodHeads(func(m map[string]head) { delete(m, "a") })},
		{"head with too many events", goodHeads(func(m map[string]head) { m["a"] = head{1, 3, []uint64{3, 1}} })},
		{"head with too few events", goodHeads(func(m map[string]head) { m["a"] = head{1, 1, []uint64{1}} })},
		{"head leads elsewhere", goodHeads(func(m map[string]head) { m["a"] = head{1, 2, []uint64{4, 1}} })},
		{"head with another's number", goodHeads(func(m map[string]head) { m["a"] = head{2, 2, []uint64{3, 1}} })},
		{"head too much", goodHeads(func(m map[string]head) { m["never"] = head{9, 1, []uint64{9}} })},
		{"stream is not listed", putRun(runs.List, listOf(map[string]uint64{"a": 1, "x": 2})...)},
		{"stream is listed as another", putRun(runs.List, listOf(map[string]uint64{"a": 1, "x": 2, "b": 2})...)},
		{"stream is listed that is not there",
			putRun(runs.List, listOf(map[string]uint64{"a": 1, "x": 2, "b": 3, "never": 9})...)},
		{"name missing", del(bucketNames, u64(1))},
		{"name of another stream", put(bucketNames, u64(1), seal(u64(1), []byte("x")))},
		{"name too much", put(bucketNames, u64(9), seal(u64(9), []byte("never")))},
		{"last event missing", del(bucketEvents, u64(4))},
		{"events beyond the position", putState(func(st *state) { st.position = 3 })},
		{"more streams than counted", putState(func(st *state) { st.streams = 2 })},
		{"posting missing", goodTerms(func(p map[uint64][]uint64) { p[hashTag(kindType, "t")] = []uint64{1, 2, 4} })},
		{"posting too much", goodTerms(func(p map[uint64][]uint64) { p[hashTag(kindTag, "never")] = []uint64{4} })},
		{"posting of another term", goodTerms(func(p map[uint64][]uint64) {
			p[hashTag(kindType, "t")], p[hashTag(kindTag, "t")] = []uint64{1, 2, 4}, []uint64{3}
		})},
		{"posting behind the run",
			goodTerms(func(p map[uint64][]uint64) { p[hashTag(kindType, "t")] = []uint64{1, 2, 3, 5} })},
		{"type is not listed", putRun(runs.Types, [2][]byte{[]byte("u"), nil})},
		{"type is listed that is not there",
			putRun(runs.Types, [2][]byte{[]byte("t"), nil}, [2][]byte{[]byte("u"), nil})},
		{"block of no run", put(runs.BucketBlocks, append(u64(999), 1), []byte("x"))},
		{"filter of no run", put(runs.BucketFilters, append(u64(999), u64(0)...), []byte("x"))},
	} {
		t.Run(c.name, func(t *testing.T) { wantDamaged(t, "Verify", damaged(t, c.fn).Verify(context.Background())) })
	}
}

// A flipped bit in any table other than the events causes an error wherever it matters, never a wrong answer
// such as "no such stream" or a known id treated as new.
func TestFlippedBytesBesideTheEvents(t *testing.T) {
	type at struct {
		bucket, key []byte
		size        int
	}
	build := func() *FSM { return damaged(t, func(*bolt.Tx) error { return nil }) }
	f := build()
	var places []at
	if err := f.db.View(func(tx *bolt.Tx) error {
		for _, name := range [][]byte{bucketMeta, bucketNames, runs.BucketBlocks, runs.BucketFilters} {
			err := tx.Bucket(name).ForEach(func(k, v []byte) error {
				if string(k) != string(keyFormat) && string(k) != string(keyStore) &&
					string(k) != string(keyIncarnation) {
					places = append(places, at{name, bytes.Clone(k), len(v)})
				}
				return nil
			})
			if err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	guarded := cmd("a", 2, "a4")
	guarded.Conditions = []api.Condition{
		{Query: &api.Query{Items: []api.QueryItem{{Types: []string{"t"}, StreamPrefixes: []string{"b"}}}}},
		{Query: &api.Query{Items: []api.QueryItem{{TypePrefixes: []string{"t"}}}}, After: 2},
	}
	retry := entry(2, cmd("a", -1, "a1"), cmd("x", -2, "x1"), cmd("a", -2, "a2"), cmd("b", -2, "b1"),
		cmd("a", 1, "a3"), guarded)
	outcome := func(result any) (s string) {
		if r, ok := result.(Result); ok {
			for _, a := range r.Append {
				s += describe(a) + describeRest(&a) + "\n"
			}
		}
		return s
	}
	read := func(f *FSM) string {
		var s string
		for _, name := range []string{"a", "x", "b"} {
			page, err := f.ReadStream(name, StreamQuery{Limit: 9, MaxBytes: noLimit})
			if err != nil && !errors.Is(err, ErrDamaged) {
				t.Errorf("reading %s: %v", name, err)
			}
			s += fmt.Sprint(page.Events)
		}
		for _, backward := range []bool{false, true} {
			page, err := f.ReadAll(AllQuery{
				Limit:    9,
				MaxBytes: noLimit,
				FromEnd:  backward,
				Backward: backward,
				Query:    &api.Query{Items: []api.QueryItem{{Types: []string{"t"}}, {TypePrefixes: []string{"t"}}}},
			})
			if err != nil && !errors.Is(err, ErrDamaged) {
				t.Errorf("query: %v", err)
			}
			if err == nil && len(page.Events) != 4 {
				t.Errorf("query, backward %v: %d events and no error", backward, len(page.Events))
			}
			s += fmt.Sprint(page.Events)
		}
		return s
	}
	wantRead := read(f)
	want := outcome(f.Apply(retry))
	flips, errs := 0, 0
	for _, p := range places {
		first := 0
		if bytes.Equal(p.bucket, runs.BucketBlocks) {
			first = -len(p.key) // the bytes of the key come first
		}
		for i := first; i < p.size; i += 1 + min(max(i, 0), p.size/40) {
			f := build()
			var fatal error
			f.cfg.OnFatal = func(err error) { fatal = err }
			if err := f.db.Update(func(tx *bolt.Tx) error {
				b := tx.Bucket(p.bucket)
				v := bytes.Clone(b.Get(p.key))
				if key := bytes.Clone(p.key); i < 0 {
					key[i-first] ^= 1 << (-i % 8)
					return errors.Join(b.Delete(p.key), b.Put(key, v))
				}
				v[i] ^= 1 << (i % 8)
				return b.Put(p.key, v)
			}); err != nil {
				t.Fatal(err)
			}
			flips++
			if got := read(f); got != wantRead && len(got) > len(wantRead) {
				t.Errorf("%s %x byte %d: read %s", p.bucket, p.key, i, got)
			}
			if got := f.Apply(retry); fatal == nil && outcome(got) != want {
				t.Errorf("%s %x byte %d: applying gave %s, want %s", p.bucket, p.key, i, outcome(got), want)
			} else if fatal != nil {
				errs++
				wantDamaged(t, "OnFatal", fatal)
			}
			f.Close()
		}
	}
	if flips < 200 || errs < flips/3 {
		t.Errorf("%d flips, %d of them noticed; that shows little", flips, errs)
	}
}

// A block that is missing, or that bbolt does not find, is not treated as empty.
func TestMissingBlock(t *testing.T) {
	for _, bucket := range [][]byte{runs.BucketBlocks, runs.BucketFilters} {
		f := damaged(t, func(tx *bolt.Tx) error {
			k, _ := tx.Bucket(bucket).Cursor().First()
			return tx.Bucket(bucket).Delete(k)
		})
		var fatal error
		f.cfg.OnFatal = func(err error) { fatal = err }
		f.Apply(entry(2, cmd("a", api.ExpectAny, "a1", "a2"), cmd("new", api.ExpectAny, "n1")))
		wantDamaged(t, "OnFatal", fatal)
	}
}

// The record that a head or a pointer leads to is checked against that head or pointer.
func TestReadStreamComparesHeadAndRecord(t *testing.T) {
	for _, c := range []struct {
		name string
		fn   func(*bolt.Tx) error
	}{
		{"head leads to another stream's event",
			goodHeads(func(m map[string]head) { m["a"] = head{1, 2, []uint64{2, 1}} })},
		{"head leads to another version", goodHeads(func(m map[string]head) { m["a"] = head{1, 2, []uint64{1, 1}} })},
		{"head has another's number", goodHeads(func(m map[string]head) { m["a"] = head{2, 1, []uint64{2}} })},
	} {
		t.Run(c.name, func(t *testing.T) {
			for _, backward := range []bool{false, true} {
				page, err := damaged(t, c.fn).ReadStream("a",
					StreamQuery{FromEnd: true, Backward: backward, Limit: 9, MaxBytes: noLimit})
				if err == nil || errors.Is(err, api.ErrStreamNotFound) && c.name != "head has another's number" {
					t.Errorf("backward %v: %v, want %v; it gave out %+v", backward, err, ErrDamaged, page.Events)
				}
			}
		})
	}
}

// When the last events are missing, a forward read must not end early without an error, on a page that itself
// says that there are more.
func TestReadAllMissesTheLastEvent(t *testing.T) {
	page, err := damaged(t, del(bucketEvents, u64(4))).ReadAll(AllQuery{Limit: 9, MaxBytes: noLimit})
	if !errors.Is(err, ErrDamaged) {
		t.Errorf("got %d events of %d, %v; want %v", len(page.Events), page.LastPosition, err, ErrDamaged)
	}
}

func TestOpenRefuses(t *testing.T) {
	for _, c := range []struct {
		name  string
		alter func(t *testing.T, path string) Config
	}{
		{"another store", func(_ *testing.T, path string) Config {
			return Config{Path: path, Store: testStore + 1, Incarnation: testIncarnation}
		}},
		{"another incarnation", func(_ *testing.T, path string) Config {
			return Config{Path: path, Store: testStore, Incarnation: testIncarnation + 1}
		}},
		{"newer disk format", func(t *testing.T, path string) Config {
			alterFile(t, path, put(bucketMeta, keyFormat, u64(extendedFormat+1)))
			return testConfig(path)
		}},
		{"older disk format", func(t *testing.T, path string) Config {
			alterFile(t, path, put(bucketMeta, keyFormat, u64(1)))
			return testConfig(path)
		}},
		{"bucket missing", func(t *testing.T, path string) Config {
			alterFile(t, path, func(tx *bolt.Tx) error { return tx.DeleteBucket(runs.BucketBlocks) })
			return testConfig(path)
		}},
		{"no bbolt file", func(t *testing.T, path string) Config {
			if err := os.WriteFile(path, make([]byte, 1<<16), 0o600); err != nil {
				t.Fatal(err)
			}
			return testConfig(path)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "state.db")
			f := openAt(t, path)
			fill(t, f, 0, 3)
			if err := f.Close(); err != nil {
				t.Fatal(err)
			}
			f, err := Open(c.alter(t, path))
			if err == nil {
				f.Close()
			}
			wantDamaged(t, "Open", err)
		})
	}
}

func alterFile(t *testing.T, path string, fn func(*bolt.Tx) error) {
	t.Helper()
	db, err := bolt.Open(path, 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(db.Update(fn), db.Close()); err != nil {
		t.Fatal(err)
	}
}

// A file that another process holds, or that cannot be opened for lack of permissions, must not be reported
// as damaged, or the replica would be set aside.
func TestFileInUseIsNotDamage(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	f := openAt(t, path)
	defer f.Close()
	if g, err := Open(testConfig(path)); err == nil {
		g.Close()
		t.Error("the file was opened twice")
	} else if errors.Is(err, ErrDamaged) {
		t.Errorf("a file in use: %v", err)
	}
	if g, err := Open(testConfig(filepath.Join(t.TempDir(), "missing", "state.db"))); err == nil {
		g.Close()
		t.Error("a file was created in a folder that does not exist")
	} else if errors.Is(err, ErrDamaged) {
		t.Errorf("a folder that does not exist: %v", err)
	}
}

// A duplicate is looked up by its id. If the index of ids leads to a different event, the append must not be
// answered with that event.
func TestIDThatLeadsElsewhere(t *testing.T) {
	f := damaged(t, putRun(runs.IDs, IDsOf(map[string]uint64{"a1": 1, "x1": 2, "a2": 2, "b1": 4})...))
	var fatal error
	f.cfg.OnFatal = func(err error) { fatal = err }
	f.Apply(entry(2, cmd("a", api.ExpectAny, "a2")))
	wantDamaged(t, "OnFatal", fatal)
}

// A flush that began the stretch again would seal a time that hides its earlier events.
func TestAFlushKeepsAMissingStretchOfTimesOpen(t *testing.T) {
	f := damaged(t, del(bucketTimes, u64(0)))
	mustApply(t, f, cmd("a", -2, "a3"))
	if err := errors.Join(f.Flush(), f.db.View(func(tx *bolt.Tx) error {
		latest, _, err := latestOf(tx.Bucket(bucketTimes), 0)
		if latest != math.MaxInt64 {
			t.Errorf("the stretch ends at %d", latest)
		}
		return err
	})); err != nil {
		t.Fatal(err)
	}
}
