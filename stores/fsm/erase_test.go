//go:build !race

package fsm

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
)

// Each of these commands was in flight during the erasure, and brings erased data back into the log.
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
		"a hard delete": {ChangeBody(&StreamChange{Op: StreamTombstone, Stream: person, Expected: api.ExpectAny}),
			api.ErrStreamDeleted},
		"the erasure": {ChangeBody(eraseOf(person)), nil},
		"a reason": {ChangeBody(&SubscriptionProgress{
			Name: "mail", ID: 1, Parked: []Park{{Attempt{5, 1}, "SECRET_late_"}},
		}), nil},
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
	if hashOf(t, scrubbed) != hashOf(t, not) ||
		!reflect.DeepEqual(backUp(t, scrubbed, "r", 99), backUp(t, not, "r", 99)) {
		t.Error("their states or their backups differ")
	}
	a, _ := scrubbed.Sums(0, 9)
	if b, _ := not.Sums(0, 9); !slices.Equal(a, []uint32{b[0], 0, 0, 0, 0}) {
		t.Errorf("a comparison of replicas sees %v and %v", a, b)
	}
	wantErased(t, scrubbed)
}

// An erased name must disappear from everywhere that the list of streams keeps names: blocks, fences, merges
// in progress and bbolt's branch pages.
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
		succeed(t, f.Verify(context.Background()))
		file, err := os.ReadFile(f.cfg.Path)
		succeed(t, err)
		if slices.ContainsFunc(erased, func(name string) bool { return bytes.Contains(file, []byte(name[:16])) }) {
			t.Fatalf("round %d: a name is left", round)
		}
		page, _, _, err := f.Streams("", "", noLimit)
		if err != nil ||
			!slices.EqualFunc(page, live, func(s api.StreamInfo, name string) bool { return s.Name == name }) {
			t.Fatalf("round %d: %d of %d streams are listed, %v", round, len(page), len(live), err)
		}
	}
}

// A backup may have events and keys from before or after an erasure. Whenever a replica flushes, it reaches
// the same state, and the stream is erased.
func TestRestoreAcrossAnErasure(t *testing.T) {
	source := withPerson(t)
	before := backUp(t, source, "r", 1)
	carry(t, source, eraseOf(person))
	after := backUp(t, source, "r", 1)
	for plain := 1; plain <= 5; plain++ { // the number of events from before the erasure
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
		carry(t, f, c)
		if flush {
			scavenge(t, f)
			succeed(t, f.Flush())
		}
		if c.Op == RestoreEvents { // reading the restored events back must return the same page
			sent, _ := api.DecodeBackupEvents(c.Page)
			if got, err := f.BackupEvents(sent[0].Position-1, noLimit, noLimit); err != nil ||
				!bytes.Equal(got.Page, c.Page) {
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

func TestMissedErasures(t *testing.T) {
	f := withPerson(t)
	missed := []api.Erasure{
		{Number: 1, Hash: api.StreamHash(person)},
		{Number: 2, Hash: api.StreamHash("it came later")},
	}
	succeed(t, f.EraseMissed(missed[:1]))
	wantErased(t, f)
	succeed(t, f.EraseMissed(missed))
	succeed(t, f.Verify(t.Context()))
	if got, last, err := f.Erasures(ErasureQuery{Stream: "it came later"}); err != nil || last != 2 ||
		len(got) != 1 || got[0].Number != 2 {
		t.Errorf("got %+v of %d, %v", got, last, err)
	}
}

// A waiting reader learns of an erasure from the page's count of erasures, so every kind of page must include
// it.
func TestEveryPageCountsErasures(t *testing.T) {
	f := openOnDisk(t, "a")
	mustApply(t, f, cmd("a", api.ExpectAny, "1"))
	mustApply(t, f, cmd("b", api.ExpectAny, "2"))
	carry(t, f, eraseOf("a"))
	for _, since := range []*int64{nil, new(int64(0)), new(int64(math.MaxInt64))} {
		page, err := f.ReadAll(AllQuery{Since: since, Limit: 10, MaxBytes: api.MaxPageBytes})
		if err != nil || page.Erasures != 1 {
			t.Errorf("with a time: %v: %d erasures, %v", since != nil, page.Erasures, err)
		}
	}
}
