package backups

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/quorate/quorate/client"
)

func TestInterrupted(t *testing.T) {
	s := newSite(t, "a", "b", "c")
	s.add("b", 4, pageful)
	tmp := filepath.Join(s.dir, "b", unfinished)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var left []byte
	s.Progress = func(p client.BackupProgress) {
		if p.Events == 3 {
			left = must(os.ReadFile(tmp))
			interrupt()
		}
	}
	if _, err := s.all(ctx, Run{}); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	must(os.Stat(tmp))
	flipped := slices.Clone(left)
	flipped[len(left)-100] ^= 1
	for _, row := range []struct {
		name string
		left []byte
		want string // the event count at each progress call, then each store with its part number
	}{
		{"whole pages", left, "4 b0 c0 a1 "},
		{"the checksum is cut", left[:len(left)-1], "3 4 a0 b0 c0 "},
		{"a page is damaged", flipped, "3 4 a0 b0 c0 "},
		{"half a header", left[:20], "1 2 3 4 a0 b0 c0 "},
	} {
		check(os.WriteFile(tmp, row.left, 0o600))
		got := ""
		s.Progress = func(p client.BackupProgress) { got += fmt.Sprint(p.Events, " ") }
		for _, w := range must(s.all(t.Context(), Run{})) {
			got += fmt.Sprint(w.Store, w.Part, " ")
			s.wantHeld(w.Store, w.BackupSummary)
		}
		if got != row.want {
			t.Errorf("%s: got %q, want %q", row.name, got, row.want)
		}
	}
}

// holds reports whether an event of the files names the stream.
func (s *site) holds(stream string, paths ...string) bool {
	for _, path := range paths {
		var r Reader
		defer r.Close()
		for e, err := range must(r.read(s.t.Context(), path)).Events() {
			check(err)
			if e.Stream == stream {
				return true
			}
		}
	}
	return false
}

// interrupt begins a run, and ends it when a file has reached the position.
func (s *site) interrupt(run Run, position uint64) {
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	s.Progress = func(p client.BackupProgress) {
		if p.Events >= position {
			cancel()
		}
	}
	if _, err := s.all(ctx, run); !errors.Is(err, context.Canceled) {
		s.t.Fatalf("the run was not interrupted: %v", err)
	}
	s.Progress = nil
}

func TestAResumedBackupLeavesOutWhatWasErasedMeanwhile(t *testing.T) {
	s := newSite(t, "a")
	for i, run := range []Run{{}, {}, {Continue: true}} { // the store's first erasure changes the format of its backups
		person, start := fmt.Sprint("person-", i), uint64(5*i)
		s.add("a", 2, pageful)
		s.register("a", person)
		s.add("a", 2, pageful)
		s.interrupt(run, start+4)
		s.erase("a", person)
		var fetched []uint64
		s.Progress = func(p client.BackupProgress) { fetched = append(fetched, p.Events) }
		written := must(s.all(t.Context(), run))[0]
		if s.holds(person, written.File) || written.Backup.Header.Format != 2 ||
			written.Backup.IsPart() != run.Continue {
			t.Errorf("run %d has written %+v; it has the person: %t", i, written.Backup, s.holds(person, written.File))
		}
		if i > 0 && fetched[0] != start+3 {
			t.Errorf("run %d has fetched pages up to %v, want the person's page first", i, fetched)
		}
		s.wantHeld("a", must(s.open(written.File)).Summary)
	}
}

func TestAResumedRunReplacesABackupFromBeforeAnErasure(t *testing.T) {
	s := newSite(t, "a", "b")
	s.register("a", "person")
	s.add("b", 3, pageful)
	s.interrupt(Run{Keep: 1}, 2)
	s.erase("a", "person")
	must(s.all(t.Context(), Run{Keep: 1}))
	if files := must(filepath.Glob(filepath.Join(s.dir, "a", "*"))); len(files) != 1 || s.holds("person", files...) {
		t.Errorf("there are %q, want one backup without the person", files)
	}
}
