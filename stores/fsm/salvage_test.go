package fsm

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
)

// salvageOf closes the FSM and opens its file for salvage. At the end of the test, the file must be unchanged.
func salvageOf(t *testing.T, f *FSM) *Salvage {
	t.Helper()
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	before, err := os.ReadFile(f.cfg.Path)
	if err != nil {
		t.Fatal(err)
	}
	s, err := OpenSalvage(f.cfg.Path, testStore, testIncarnation)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		err := s.Close()
		if after, _ := os.ReadFile(f.cfg.Path); err != nil || !bytes.Equal(before, after) {
			t.Errorf("Close failed, or the file has changed: %v", err)
		}
	})
	return s
}

// salvaged returns the ids of the events after the position, and "?" with the position of each damaged one.
func salvaged(t *testing.T, s *Salvage, after uint64) string {
	t.Helper()
	var ids []string
	for e, err := range s.Events(after, testTime) {
		if err != nil {
			wantDamaged(t, "Events", err)
			e.ID = fmt.Sprint("?", e.Position)
		}
		ids = append(ids, e.ID)
	}
	return strings.Join(ids, " ")
}

func TestSalvageStopsAtTheEntryThatMeetsDamage(t *testing.T) {
	f := damaged(t, del(bucketEvents, u64(3)))
	applied, _ := f.Applied()
	s := salvageOf(t, f)
	s.ApplyBatch([]*raft.Log{
		entry(applied, cmd("c", -2, "applied already")),
		entry(applied+1, cmd("c", -2, "c1")),
		entry(applied+2, cmd("c", -2, "undone"), cmd("a", -2, "a2")),
		{Index: applied + 3, Type: raft.LogNoop},
		entry(applied+4, cmd("c", -2, "later")),
	})
	if entries, why := s.Unapplied(); entries != 2 || !errors.Is(why, ErrDamaged) {
		t.Errorf("%d entries are not applied: %v", entries, why)
	}
	for after, want := range map[uint64]string{0: "a1 x1 ?3 b1 c1", 3: "b1 c1", 5: "", math.MaxUint64: ""} {
		if got := salvaged(t, s, after); got != want {
			t.Errorf("after %d: %q, want %q", after, got, want)
		}
	}
}

// An FSM would have to flush these entries, and would stop if that met damage.
func TestSalvageAppliesMoreThanAMemtableHolds(t *testing.T) {
	s := salvageOf(t, openAt(t, filepath.Join(t.TempDir(), "state.db")))
	const entries = maxMemtable>>20 + 2
	for i := range uint64(entries) {
		c := cmd("s", -2, fmt.Sprint(i))
		c.Events[0].JSON, c.Events[0].Data = false, make([]byte, 1<<20)
		s.ApplyBatch([]*raft.Log{entry(i+1, c)})
	}
	if got := salvaged(t, s, entries-2); got != fmt.Sprint(entries-2, entries-1) {
		t.Errorf("the last events are %q", got)
	}
}

// Each page of a file is destroyed in turn. Every event is then returned as it was written, or reported as damaged.
func TestSalvageWithEachPageDestroyed(t *testing.T) {
	f := openAt(t, filepath.Join(t.TempDir(), "state.db"))
	random := rand.NewChaCha8([32]byte{})
	for i := range 60 {
		c := cmd(fmt.Sprint("s", i%7), -2, fmt.Sprint(i))
		c.Events[0].JSON, c.Events[0].Data = false, make([]byte, 300+i%2*1500) // every other one is packed
		random.Read(c.Events[0].Data)
		mustApply(t, f, c)
	}
	want := readAll(t, f)
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	whole, err := os.ReadFile(f.cfg.Path)
	if err != nil {
		t.Fatal(err)
	}
	size, partial := os.Getpagesize(), 0
	// bbolt takes a destroyed meta page for an unfinished commit
	for at := 2 * size; at < len(bytes.TrimRight(whole, "\x00")); at += size {
		file := slices.Clone(whole)
		clear(file[at : at+size])
		if err := os.WriteFile(f.cfg.Path, file, 0o600); err != nil {
			t.Fatal(err)
		}
		s, err := OpenSalvage(f.cfg.Path, testStore, testIncarnation)
		if err != nil {
			wantDamaged(t, fmt.Sprint("page ", at/size), err)
			continue
		}
		var got []api.Event
		lost := 0
		for e, err := range s.Events(0, testTime) {
			if errors.Is(err, ErrDamaged) {
				e, lost = want[e.Position-1], lost+1
			}
			got = append(got, e)
		}
		if err := s.Close(); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("page %d: %d events, of which some differ or are missing; Close: %v", at/size, len(got), err)
		}
		if lost > 0 && lost < len(want) {
			partial++
		}
	}
	if partial == 0 {
		t.Error("no page has cost only a part of the events")
	}
}
