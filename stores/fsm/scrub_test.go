package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

func succeed(t testing.TB, err error) {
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
	return slices.Compact(slices.Sorted(slices.Values(regexp.MustCompile(`SECRET_[a-z]+_`).
		FindAllString(string(b), -1))))
}

const person = "SECRET_name_"

func personEvents(n int) Append {
	e := EventRecord{
		ID:       fmt.Sprint("SECRET_id_", n),
		Type:     "T",
		Tags:     []string{"SECRET_tag_"},
		Data:     []byte("SECRET_data_"),
		Metadata: []byte(`{"m":"SECRET_meta_"}`),
	}
	sourced := e
	sourced.Metadata, sourced.Sourced = []byte(`{"ce-source":"SECRET_source_"}`), true
	return Append{Time: testTime, Stream: person, Expected: api.ExpectAny, Events: []EventRecord{e, sourced}}
}

// withPerson returns a machine with a person's data in every part of the file, and one event of another stream.
func withPerson(t *testing.T) *FSM {
	f := openOnDisk(t, "a")
	mustApply(t, f, cmd("other", api.ExpectAny, "o"), personEvents(1), personEvents(2))
	carry(t, f, &StreamChange{
		Op: StreamMetadata, Stream: person, Expected: api.ExpectAny, Custom: []byte(`{"c":"SECRET_custom_"}`),
	},
		&SnapshotChange{Op: SnapshotPut, Stream: person, Version: 3, Data: []byte("SECRET_snapshot_")},
		&SubscriptionCreate{
			Name: "mail", Config: []byte(`{"ack_wait_ms":30000,"max_in_flight":9,"max_attempts":9,"ack":"explicit"}`),
		},
		&SubscriptionProgress{
			Name:      "mail",
			ID:        1,
			Parked:    []Park{{Attempt{1, 1}, "stays"}, {Attempt{3, 1}, "SECRET_reason_"}},
			Postponed: []Postponed{{Attempt{5, 1}, testTime}},
		})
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
	succeed(t, f.Verify(context.Background()))
	list, last, err := f.Erasures(ErasureQuery{Stream: person})
	if left := secretsIn(t, f); len(left) > 0 || err != nil || last != 1 || len(list) != 1 ||
		list[0].Hash != api.StreamHash(person) {
		t.Errorf("%v are left; the erasures are %v, %v", left, list, err)
	}
	if parked, _, _, err := f.Parked("mail", 0, 9); err != nil || parked[0].Reason != "stays" ||
		len(readAll(t, f)) != 1 {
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
			f = openAgainWith(t, f.cfg)
			if f.Scrubbed() != (Scrubbed{}) || f.Gone().Urgent() == 0 {
				t.Fatalf("after the crash it says %+v of %+v", f.Scrubbed(), f.Gone())
			}
			succeed(t, f.Verify(context.Background()))
			wantErased(t, f)
			crash(t, f)
			f = openAgainWith(t, f.cfg)
			if f.Scrubbed().Entry != f.Gone().Last() || hashOf(t, f) != hash {
				t.Errorf("it says %+v of %+v, or is another state", f.Scrubbed(), f.Gone())
			}
		})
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
	succeed(t, errors.Join(b.Restore(stream), stream.Close()))
	if b.Scrubbed() != (Scrubbed{}) {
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
	f.hookRead = func() { time.Sleep(time.Millisecond) } // so that reads overlap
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
