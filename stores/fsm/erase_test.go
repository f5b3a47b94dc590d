package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openOnDisk opens a machine that is flushed only when the test says so.
func openOnDisk(t *testing.T, disk string) *FSM {
	cfg := testConfig(filepath.Join(t.TempDir(), "state.db"))
	cfg.Disk, cfg.OnDirty, cfg.OnFatal = disk, func() {}, func(err error) {
		if !errors.Is(err, errCrash) {
			t.Errorf("OnFatal: %v", err)
		}
	}
	return openAgainWith(t, cfg)
}

func openAgainWith(t *testing.T, cfg Config) *FSM {
	f, err := Open(cfg)
	succeed(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

func carry(t *testing.T, f *FSM, changes ...Change) {
	t.Helper()
	for _, c := range changes {
		if _, err := take(t, f, c); err != nil {
			t.Fatalf("%T: %v", c, err)
		}
	}
}

func eraseOf(stream string) *StreamChange {
	return &StreamChange{Op: StreamErase, Stream: stream, Expected: api.ExpectAny, Time: testTime}
}

func scrubAll(s *Scrub) error {
	for {
		if did, err := s.Step(); err != nil {
			return err
		} else if !did.More {
			return s.Finish(time.UnixMicro(testTime))
		}
	}
}

func secretsIn(t *testing.T, f *FSM) []string {
	b, err := os.ReadFile(f.cfg.Path)
	succeed(t, err)
	return slices.Compact(slices.Sorted(slices.Values(regexp.MustCompile(`SECRET_[a-z]+_`).FindAllString(string(b), -1))))
}

const person = "SECRET_name_"

func personEvents(n int) Append {
	e := EventRecord{ID: fmt.Sprint("SECRET_id_", n), Type: "T", Tags: []string{"SECRET_tag_"}, Data: []byte("SECRET_data_"), Metadata: []byte(`{"m":"SECRET_meta_"}`)}
	sourced := e
	sourced.Metadata, sourced.Sourced = []byte(`{"ce-source":"SECRET_source_"}`), true
	return Append{Time: testTime, Stream: person, Expected: api.ExpectAny, Events: []EventRecord{e, sourced}}
}

// withPerson has a person in every place of the file, and one event of another stream.
func withPerson(t *testing.T) *FSM {
	f := openOnDisk(t, "a")
	mustApply(t, f, cmd("other", api.ExpectAny, "o"), personEvents(1), personEvents(2))
	carry(t, f, &StreamChange{Op: StreamMetadata, Stream: person, Expected: api.ExpectAny, Custom: []byte(`{"c":"SECRET_custom_"}`)},
		&SnapshotChange{Op: SnapshotPut, Stream: person, Version: 3, Data: []byte("SECRET_snapshot_")},
		&SubscriptionCreate{Name: "mail", Config: []byte(`{"ack_wait_ms":30000,"max_in_flight":9,"max_attempts":9,"ack":"explicit"}`)},
		&SubscriptionProgress{Name: "mail", ID: 1, Parked: []Park{{Attempt{1, 1}, "stays"}, {Attempt{3, 1}, "SECRET_reason_"}}, Postponed: []Postponed{{Attempt{5, 1}, testTime}}})
	truncate(t, f, person, 1)
	scavenge(t, f)
	if found := secretsIn(t, f); len(found) != 9 {
		t.Fatalf("the file has only %v", found)
	}
	return f
}

func wantErased(t *testing.T, f *FSM) {
	t.Helper()
	succeed(t, scrubAll(f.Scrub()))
	succeed(t, f.Verify())
	list, last, err := f.Erasures(ErasureQuery{Stream: person})
	if left := secretsIn(t, f); len(left) > 0 || err != nil || last != 1 || len(list) != 1 || list[0].Hash != api.StreamHash(person) {
		t.Errorf("%v are left; the erasures are %v, %v", left, list, err)
	}
	if parked, _, _, err := f.Parked("mail", 0, 9); err != nil || parked[0].Reason != "stays" || len(readAll(t, f)) != 1 {
		t.Errorf("the other stream has suffered: %+v, %v", parked, err)
	}
}

func TestCrashInScrub(t *testing.T) {
	for _, at := range []string{"swept", "swept and committed", "unnamed", "wiped", "scrubbed"} {
		t.Run(at, func(t *testing.T) {
			f := withPerson(t)
			carry(t, f, eraseOf(person))
			hash := hashOf(t, f)
			f.hookStep = func(step string) error { return map[string]error{at: errCrash}[step] }
			if err := scrubAll(f.Scrub()); !errors.Is(err, errCrash) {
				t.Fatal(err)
			}
			crash(t, f)
			if f = openAgainWith(t, f.cfg); f.Scrubbed() != (Scrubbed{}) || f.Gone().Urgent() == 0 {
				t.Fatalf("after the crash it says %+v of %+v", f.Scrubbed(), f.Gone())
			}
			succeed(t, f.Verify())
			wantErased(t, f)
			crash(t, f)
			if f = openAgainWith(t, f.cfg); f.Scrubbed().Entry != f.Gone().Last() || hashOf(t, f) != hash {
				t.Errorf("it says %+v of %+v, or is another state", f.Scrubbed(), f.Gone())
			}
		})
	}
}

// Each of these was under way with the erasure, and brings something back into the log.
func TestScrubbedOrNotAnswersTheSame(t *testing.T) {
	scrubbed, not := withPerson(t), withPerson(t)
	carry(t, scrubbed, eraseOf(person))
	carry(t, not, eraseOf(person))
	wantErased(t, scrubbed)
	retry, plain, sourced, guarded := personEvents(2), personEvents(2), personEvents(2), cmd("x", api.ExpectAny, "new")
	plain.Stream, plain.Events, sourced.Stream, sourced.Events = "x", plain.Events[:1], "x", sourced.Events[1:]
	guarded.Conditions = []api.Condition{{Stream: person, Version: new(int64)}}
	for name, c := range map[string]struct {
		body Body
		want *api.Error
	}{
		"a retry":           {retry.Body(), api.ErrStreamDeleted},
		"its id":            {plain.Body(), api.ErrEventIDConflict},
		"its source and id": {sourced.Body(), api.ErrEventIDConflict},
		"a condition":       {guarded.Body(), api.ErrStreamDeleted},
		"a snapshot":        {ChangeBody(&SnapshotChange{Op: SnapshotDropAll, Stream: person}), api.ErrStreamDeleted},
		"a hard delete":     {ChangeBody(&StreamChange{Op: StreamTombstone, Stream: person, Expected: api.ExpectAny}), api.ErrStreamDeleted},
		"the erasure":       {ChangeBody(eraseOf(person)), nil},
		"a reason":          {ChangeBody(&SubscriptionProgress{Name: "mail", ID: 1, Parked: []Park{{Attempt{5, 1}, "SECRET_late_"}}}), nil},
	} {
		applied, _ := not.Applied()
		l := &raft.Log{Index: applied + 1, Term: 9, Data: EncodeBodies([]Body{c.body})}
		a, b := scrubbed.Apply(l).(Result).Append[0], not.Apply(l).(Result).Append[0]
		if !reflect.DeepEqual(a, b) || (a.Err == nil) != (c.want == nil) || a.Err != nil && !errors.Is(a.Err, c.want) {
			t.Errorf("%s: %+v and %+v, want %v", name, a, b, c.want)
		}
		if scrubbed.Gone().NamedAt != l.Index {
			t.Errorf("%s makes no scrub due", name)
		}
	}
	if hashOf(t, scrubbed) != hashOf(t, not) || !reflect.DeepEqual(backUp(t, scrubbed, "r", 99), backUp(t, not, "r", 99)) {
		t.Error("their states or their backups differ")
	}
	a, _ := scrubbed.Sums(0, 9)
	if b, _ := not.Sums(0, 9); !slices.Equal(a, []uint32{b[0], 0, 0, 0, 0}) {
		t.Errorf("a comparison of replicas sees %v and %v", a, b)
	}
	wantErased(t, scrubbed)
}

// Names are in blocks of the list, in fences, in merges under way and in bbolt's branch pages.
func TestErasedNamesLeaveTheList(t *testing.T) {
	f, rng := openOnDisk(t, "a"), rand.New(rand.NewPCG(1, 2))
	f.bounds.MergeBase, f.bounds.MergeRate, f.bounds.DropBase = 25, 0, 1
	var live []string
	for round := range 24 {
		for range 2 {
			for range 20 {
				name := fmt.Sprintf("%016x%s", rng.Uint64(), strings.Repeat("x", rng.IntN(490)))
				mustApply(t, f, cmd(name, api.ExpectAny, name[:16]))
				live = append(live, name)
			}
			succeed(t, f.Flush())
		}
		slices.Sort(live)
		from := rng.IntN(len(live))
		var erased, kept []string
		for i, name := range live {
			if round == 18 || i >= from && i < from+15 || rng.IntN(40) == 0 {
				carry(t, f, eraseOf(name))
				erased = append(erased, name)
			} else {
				kept = append(kept, name)
			}
		}
		live = kept
		succeed(t, scrubAll(f.Scrub()))
		succeed(t, f.Verify())
		file, err := os.ReadFile(f.cfg.Path)
		succeed(t, err)
		if slices.ContainsFunc(erased, func(name string) bool { return bytes.Contains(file, []byte(name[:16])) }) {
			t.Fatalf("round %d: a name is left", round)
		}
		page, _, _, err := f.Streams("", "", noLimit)
		if err != nil || !slices.EqualFunc(page, live, func(s api.StreamInfo, name string) bool { return s.Name == name }) {
			t.Fatalf("round %d: %d of %d streams are listed, %v", round, len(page), len(live), err)
		}
	}
}

func TestScrubAndStatesThatTravel(t *testing.T) {
	a, b := withPerson(t), openOnDisk(t, "b")
	carry(t, a, eraseOf(person))
	_, _, _, stream, err := a.OpenSnapshot()
	succeed(t, err)
	if err := scrubAll(a.Scrub()); !errors.Is(err, ErrBeingSent) {
		t.Errorf("while the state is sent: %v", err)
	}
	unscrubbed, err := io.ReadAll(stream)
	succeed(t, errors.Join(err, stream.Close()))
	wantErased(t, a)
	_, _, _, stream, err = a.OpenSnapshot()
	succeed(t, err)
	if succeed(t, errors.Join(b.Restore(stream), stream.Close())); b.Scrubbed() != (Scrubbed{}) {
		t.Error("another disk's scrub counts for this one")
	}
	s := a.Scrub()
	succeed(t, scrubAll(s))
	succeed(t, a.Restore(io.NopCloser(bytes.NewReader(unscrubbed))))
	if err := s.Finish(time.UnixMicro(testTime)); !errors.Is(err, ErrReplaced) || a.Scrubbed() != (Scrubbed{}) {
		t.Errorf("the scrub of the old file counts for the new one: %v", err)
	}
	wantErased(t, a)
}

func TestScrubUnderReaders(t *testing.T) {
	f := withPerson(t)
	carry(t, f, eraseOf(person))
	f.hookView = func() { time.Sleep(time.Millisecond) } // so that reads overlap
	var stop atomic.Bool
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop.Store(true)
	for range 8 {
		wg.Go(func() {
			for !stop.Load() {
				if page, err := f.ReadAll(AllQuery{Limit: 9, MaxBytes: noLimit}); err != nil || len(page.Events) != 1 {
					t.Errorf("a reader gets %+v, %v", page, err)
					return
				}
			}
		})
	}
	for range 10 {
		wantErased(t, f)
	}
}

// A backup may have events and keys from before an erasure or after it. Whatever a replica has
// flushed when, it comes to the same state, and the stream is erased.
func TestRestoreAcrossAnErasure(t *testing.T) {
	source := withPerson(t)
	before := backUp(t, source, "r", 1)
	carry(t, source, eraseOf(person))
	after := backUp(t, source, "r", 1)
	for plain := 1; plain <= 5; plain++ { // so many events are from before
		for _, keys := range []backedUp{before, after} {
			end := keys.end
			end.EventsDigest = api.Digest{}
			var onePage api.BackupEvents
			events := slices.Concat(before.events[:plain], after.events[plain:])
			for _, c := range events {
				page, _ := api.DecodeBackupEvents(c.Page)
				end.EventsDigest = new(api.Digester).Event(end.EventsDigest, &page[0])
				onePage.Add(&page[0])
			}
			rest := slices.Clone(keys.keys)
			if plain == 5 {
				rest = append(rest, &RestoreChange{Op: RestoreErased, Restore: "r", Page: after.keys[0].Page})
			}
			rest = append(rest, &end)
			if a, b := restoreErased(t, events, rest, true), restoreErased(t, events, rest, false); a != b {
				t.Errorf("%d events from before: the state depends on flushes", plain)
			}
			restoreErased(t, []*RestoreChange{{Op: RestoreEvents, Restore: "r", Page: onePage.Encode()}}, rest, false)
		}
	}
	f := openOnDisk(t, "b")
	carry(t, f, &RestoreChange{Op: RestoreBegin, Restore: "r"}, after.events[0], after.events[1])
	if _, err := take(t, f, before.events[2]); err == nil {
		t.Error("an erased stream goes on under its name")
	}
}

func restoreErased(t *testing.T, events, rest []*RestoreChange, flush bool) (hash string) {
	t.Helper()
	f := openOnDisk(t, "b")
	defer f.Close()
	for _, c := range slices.Concat([]*RestoreChange{{Op: RestoreBegin, Restore: "r"}}, events, rest) {
		if err := c.Check(); err != nil {
			t.Fatal(err)
		}
		if carry(t, f, c); flush {
			scavenge(t, f)
			succeed(t, f.Flush())
		}
		if c.Op == RestoreEvents { // a client reads them again
			sent, _ := api.DecodeBackupEvents(c.Page)
			if got, err := f.BackupEvents(sent[0].Position-1, noLimit, noLimit); err != nil || !bytes.Equal(got.Page, c.Page) {
				t.Fatalf("event %d is read again as another, %v", sent[0].Position, err)
			}
		}
	}
	if state, _, _, err := f.StreamState(person); err != nil || !state.Erased || state.Version != 3 {
		t.Errorf("the stream is %+v, %v", state, err)
	}
	wantErased(t, f)
	return hashOf(t, f)
}
