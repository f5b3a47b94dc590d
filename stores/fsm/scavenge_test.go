package fsm

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
)

// changeStream applies a change, which must not be refused.
func changeStream(t testing.TB, f *FSM, c *StreamChange) StreamResult {
	t.Helper()
	applied, _ := f.Applied()
	r := f.Apply(&raft.Log{
		Index: applied + 1, Term: 1 + (applied+1)/5, Type: raft.LogCommand, Data: EncodeBodies([]Body{ChangeBody(c)}),
	}).(Result).Append[0]
	if r.Err != nil {
		t.Fatal(r.Err)
	}
	return r.Value.(StreamResult)
}

func truncate(t testing.TB, f *FSM, stream string, before uint64) {
	t.Helper()
	changeStream(t, f, &StreamChange{Op: StreamTruncate, Stream: stream, Expected: api.ExpectAny, Before: before})
}

// scavenge runs all steps, and returns how many records were replaced and how many bytes were given back.
func scavenge(t testing.TB, f *FSM) (events int, given int64) {
	t.Helper()
	for more := true; more; {
		did, err := f.Scavenge()
		if err != nil {
			t.Fatal(err)
		}
		events, more = events+did.Events, did.More
	}
	for more := true; more; {
		n, again, err := f.GiveBack()
		if err != nil {
			t.Fatal(err)
		}
		given, more = given+n, again
	}
	return events, given
}

func bigEvents(stream string, from, n, size int) Append {
	c := Append{Time: testTime, Stream: stream, Expected: api.ExpectAny}
	for i := from; i < from+n; i++ {
		data := make([]byte, size) // random, so that packing does not shrink it
		rand.NewChaCha8([32]byte{byte(i)}).Read(data)
		c.Events = append(c.Events,
			EventRecord{ID: fmt.Sprint(stream, "-", i), Type: "Big", Tags: []string{"big"}, Data: data})
	}
	return c
}

func readStream(t testing.TB, f *FSM, stream string) []api.Event {
	t.Helper()
	page, err := f.ReadStream(stream, StreamQuery{Limit: noLimit, MaxBytes: noLimit})
	if err != nil || !page.End {
		t.Fatalf("read %s: end %v, %v", stream, page.End, err)
	}
	return page.Events
}

// TestCrashInScavenge: wherever the power is cut, the state is unchanged, and the next scavenging
// finishes the work.
func TestCrashInScavenge(t *testing.T) {
	for _, at := range []string{"swept", "swept and committed", "punch", "punched"} {
		for nth := range 4 {
			t.Run(fmt.Sprint(at, nth), func(t *testing.T) {
				path := filepath.Join(t.TempDir(), "state.db")
				open := func() *FSM {
					cfg := testConfig(path)
					cfg.OnFatal = func(err error) {
						if !errors.Is(err, errCrash) {
							t.Errorf("OnFatal: %v", err)
						}
					}
					f, err := Open(cfg)
					if err != nil {
						t.Fatal(err)
					}
					f.sweep.limit, f.sweep.least = 100, 0
					return f
				}
				f := open()
				for i := range 20 {
					mustApply(t, f, bigEvents("a", 20*i, 20, 1500), bigEvents(fmt.Sprint("b", i), 0, 20, 300))
				}
				truncate(t, f, "a", 390)
				for i := range 15 {
					changeStream(t, f, &StreamChange{
						Op: StreamTombstone, Stream: fmt.Sprint("b", i), Expected: api.ExpectAny,
					})
				}
				hash, left := hashOf(t, f), nth
				f.hookStep = func(step string) error {
					if step == at {
						left--
						if left < 0 {
							return errCrash
						}
					}
					return nil
				}
				var err error
				for more := true; more && err == nil; {
					var did Scavenged
					did, err = f.Scavenge()
					more = did.More
				}
				for more := true; more && err == nil; {
					_, more, err = f.GiveBack()
				}
				if !errors.Is(err, errCrash) {
					t.Skipf("there are only %d such steps: %v", nth, err)
				}
				crash(t, f)
				f = open()
				defer func() { f.Close() }()
				for round := range 2 {
					if err := f.Verify(context.Background()); err != nil {
						t.Fatalf("round %d: %v", round, err)
					}
					if hashOf(t, f) != hash {
						t.Fatalf("round %d: the state is another", round)
					}
					scavenge(t, f)
				}
				if err := f.read(func(v *readTx) error {
					rec, err := v.record(1)
					if r, derr := peekRecord(1, rec); err == nil && (derr != nil || !r.stub) {
						t.Errorf("event 1 is %+v, %v; want a stub", r, derr)
					}
					return err
				}); err != nil {
					t.Fatal(err)
				}
				mustApply(t, f, bigEvents("a", 400, 3, 1500))
				if got := readStream(t, f, "a"); len(got) != 13 || got[0].Version != 390 {
					t.Errorf("%d events are left, the first is %+v", len(got), got[0])
				}
			})
		}
	}
}

// TestScavengedOrNotAnswersTheSame: what a replica has scavenged must affect neither its answers nor the
// point at which a condition exceeds its work limit.
func TestScavengedOrNotAnswersTheSame(t *testing.T) {
	early, late := openNew(t), openNew(t)
	both := func(cmds ...Append) []string {
		t.Helper()
		var out []string
		for i, r := range apply(t, early, cmds...) {
			other := apply(t, late, cmds...)[i]
			a, b := fmt.Sprintf("%+v", r), fmt.Sprintf("%+v", other)
			if r.Err != nil && other.Err != nil {
				a, b = r.Err.Error(), other.Err.Error()
			}
			if a != b {
				t.Fatalf("scavenged: %s; not: %s", a, b)
			}
			out = append(out, describe(r))
		}
		return out
	}
	for i := range 5 {
		both(bigEvents("a", 10*i, 10, 500_000))
	}
	both(cmd("b", -1, "b0", "b1"))
	for _, f := range []*FSM{early, late} {
		truncate(t, f, "a", 50)
		truncate(t, f, "b", 1)
	}
	if n, _ := scavenge(t, early); n != 51 {
		t.Fatalf("%d records were scavenged, want 51", n)
	}
	// 50 events of 123 steps each, in seven conditions, would exceed the limit if deleted events were counted
	// by their size.
	c := cmd("c", -1, "c0")
	for range 7 {
		c.Conditions = append(c.Conditions,
			api.Condition{Query: &api.Query{Items: []api.QueryItem{{Types: []string{"Big"}, Tags: []string{"big"}}}}})
	}
	if got := both(c)[0]; got != "0-0 at 53-53" {
		t.Errorf("a condition on what is gone: %s", got)
	}
	retry, other := bigEvents("a", 3, 1, 500_000), bigEvents("a", 3, 1, 500_000)
	other.Events[0].Data[7]++
	typed := cmd("b", -2, "b0")
	typed.Events[0].Type = "other"
	for i, got := range []string{
		both(retry)[0], both(other)[0], both(typed)[0], both(cmd("b", -2, "b0", "b1"))[0], both(cmd("a", -2, "b0"))[0],
	} {
		if want := []string{
			"3-3 at 4-4 duplicate", "event_id_conflict", "event_id_conflict",
			"0-1 at 51-52 duplicate", "event_id_conflict",
		}[i]; got != want {
			t.Errorf("retry %d of what is gone: %s, want %s", i, got, want)
		}
	}
	if hashOf(t, early) != hashOf(t, late) {
		t.Error("the states differ")
	}
}

// TestDamagedStub: a stub is protected against damage like an event, and a stub in the wrong place is reported.
func TestDamagedStub(t *testing.T) {
	swept := func() *FSM {
		f := openAt(t, filepath.Join(t.TempDir(), "state.db"))
		t.Cleanup(func() { f.Close() })
		mustApply(t, f, cmd("a", -1, "a0", "a1", "a2", "a3"), cmd("b", -1, "b0"))
		truncate(t, f, "a", 2)
		if n, _ := scavenge(t, f); n != 2 {
			t.Fatalf("%d records were scavenged", n)
		}
		if err := f.Verify(context.Background()); err != nil {
			t.Fatal(err)
		}
		return f
	}
	f := swept()
	damage(t, f, bucketEvents, u64(1))
	wantDamaged(t, "Verify", f.Verify(context.Background()))
	_, err := f.ReadAll(AllQuery{Limit: 9, MaxBytes: noLimit})
	wantDamaged(t, "ReadAll", err)
	_, err = f.Hash()
	wantDamaged(t, "Hash", err)

	for name, alter := range map[string]func(*bolt.Tx) error{
		"a stub of what is not gone": func(tx *bolt.Tx) error {
			b := tx.Bucket(bucketEvents)
			stub, err := appendStub(nil, 5, b.Get(u64(5)))
			if err != nil {
				return err
			}
			return b.Put(u64(5), stub)
		},
		"a mark that is too high": put(bucketSwept, []byte("a"), seal([]byte("a"), []byte{3})),
		"a mark that is flipped":  put(bucketSwept, []byte("a"), []byte{2, 0, 0, 0, 0}),
		"a state behind the end": put(bucketKeys, []byte("sa"),
			seal([]byte("sa"), (&streamState{first: 5}).encode(nil))),
		"a state of another flag": put(bucketKeys, []byte("sa"), seal([]byte("sa"), []byte{4, 2, 0, 0, 0})),
		"a state that is not said": put(bucketKeys, []byte("sb"),
			seal([]byte("sb"), (&streamState{maxAge: 5}).encode(nil))),
	} {
		f := swept()
		if err := f.db.Update(alter); err != nil {
			t.Fatal(err)
		}
		if name == "a state that is not said" {
			f.state.keys, f.state.trimmed = 2, 1
		}
		wantDamaged(t, name, f.Verify(context.Background()))
	}
}

// TestScavengeWaitsForReaders: while a reader sees the old state, the file is left unchanged. Afterwards its
// space is given back.
func TestScavengeWaitsForReaders(t *testing.T) {
	f := openNew(t)
	mustApply(t, f, bigEvents("a", 0, 1000, 4000))
	truncate(t, f, "a", 1000)
	_, _, _, rc, err := f.OpenSnapshot()
	if err != nil {
		t.Fatal(err)
	}
	if n, given := scavenge(t, f); n != 0 || given != 0 {
		t.Errorf("%d records were scavenged and %d bytes given back while a snapshot was read", n, given)
	}
	if err := rc.Close(); err != nil {
		t.Fatal(err)
	}
	if err := f.read(func(v *readTx) error { // holds a transaction from before the scavenging
		did, err := f.Scavenge()
		if err != nil || did.Events != 1000 {
			t.Errorf("scavenging under a reader: %+v, %v", did, err)
		}
		if n, more, err := f.GiveBack(); n != 0 || more || err != nil {
			t.Errorf("%d bytes were given back under a reader: %v, %v", n, more, err)
		}
		rec, err := v.record(500)
		if err == nil {
			_, err = decodeRecord(500, rec)
		}
		return err
	}); err != nil {
		t.Error(err)
	}
	if _, given := scavenge(t, f); given < 3<<20 {
		t.Errorf("%d bytes were given back when the reader was gone", given)
	}
}

// TestScavengeUnderLoad: appends, flushes, reads and scavenging at the same time.
func TestScavengeUnderLoad(t *testing.T) {
	f := openLazy(t, filepath.Join(t.TempDir(), "state.db"))
	defer f.Close()
	f.sweep.limit, f.sweep.least = 200, 64<<10
	changeStream(t, f, &StreamChange{Op: StreamMetadata, Stream: "counted", Expected: api.ExpectAny, MaxCount: 50})
	stop := make(chan struct{})
	var wg sync.WaitGroup
	var swept int
	var given int64
	run := func(fn func() error) {
		wg.Go(func() { // ends when everything is applied, or with an error
			for {
				select {
				case <-stop:
					return
				default:
				}
				if err := fn(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	run(func() error {
		did, err := f.Scavenge()
		swept += did.Events
		if err == nil {
			var n int64
			n, _, err = f.GiveBack()
			given += n
		}
		return err
	})
	run(f.Flush)
	run(func() error {
		page, err := f.ReadStream("counted", StreamQuery{Limit: 100, MaxBytes: noLimit})
		if errors.Is(err, api.ErrStreamNotFound) {
			return nil
		}
		if err == nil && (len(page.Events) > 50 || len(page.Events) < 50 && page.LastVersion > 50) {
			return fmt.Errorf("%d events at version %d", len(page.Events), page.LastVersion)
		}
		for i := range page.Events {
			if page.Events[i].Version != page.Events[0].Version+uint64(i) {
				return fmt.Errorf("version %d at %d", page.Events[i].Version, i)
			}
		}
		if err != nil {
			return err
		}
		all, err := f.ReadAll(AllQuery{Limit: 500, MaxBytes: noLimit, Query: &api.Query{Items: []api.QueryItem{{
			Tags: []string{"big"}, StreamPrefixes: []string{"c"},
		}}}})
		if err == nil && len(all.Events) > 50 {
			err = fmt.Errorf("a query found %d events", len(all.Events))
		}
		return err
	})
	for i := range 1500 {
		mustApply(t, f, bigEvents("counted", 3*i, 3, 700), bigEvents("other", i, 1, 100))
	}
	close(stop)
	wg.Wait()
	// With overlapping readers there may never be a moment without one, and space is given back only at
	// such a moment.
	_, rest := scavenge(t, f)
	if swept == 0 || given+rest == 0 {
		t.Errorf("%d records were scavenged under load, %d bytes given back under it and %d behind it",
			swept, given, rest)
	}
	if err := f.Verify(context.Background()); err != nil {
		t.Error(err)
	}
	if got := readStream(t, f, "other"); len(got) != 1500 {
		t.Errorf("%d events of the other stream are left", len(got))
	}
}
