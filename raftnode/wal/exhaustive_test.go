//go:build !race

package wal

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

// The power fails at each operation on the segments in turn. Afterwards acknowledged writes are present,
// other writes are complete or absent, and the log still works.
func TestPowerCutAtEveryStep(t *testing.T) {
	t.Parallel()
	steps := crashScenario()
	for _, lossy := range []bool{false, true} {
		checkpointed, cuts := 0, 0
		for at := 0; ; at++ {
			dir := &memFolder{left: at, files: map[string]*memFile{}}
			cfg := Config{
				Path:        filepath.Join(t.TempDir(), "raft.db"),
				NodeID:      "disk",
				SegmentSize: segmentHead + 3000,
				Resting:     2,
				Segments:    dir,
				OnFatal:     func(error) {},
			}
			rng := rand.New(rand.NewPCG(uint64(at), 7))
			acked, torn, after := map[GroupID]content{}, GroupID{}, content{}
			l, err := OpenSegments(cfg)
			if err == nil {
				l.file.failpoint = func() error {
					if dir.isCut() {
						return errCut
					}
					return nil
				}
				acked, torn, after = runCrash(t, l, steps)
				l.Close()
			}
			cut := dir.isCut()
			if lossy {
				dir.restart(rng)
			} else {
				dir.restart(nil)
			}
			l, err = OpenSegments(cfg)
			if err != nil {
				t.Fatalf("power cut at operation %d (lossy: %v): it does not open again: %v", at, lossy, err)
			}
			for id, want := range acked {
				got := holds(t, l, id)
				if !same(got, want) && !(id == torn && same(got, after)) {
					t.Fatalf("power cut at operation %d (lossy: %v): group %s has %v, wanted %v",
						at, lossy, id, got, want)
				}
			}
			s, err := l.Open(GroupID{9, 9})
			if err == nil {
				err = s.StoreLog(&raft.Log{Index: 1, Data: []byte("works on")})
			}
			if err != nil {
				t.Fatalf("power cut at operation %d: it does not work on: %v", at, err)
			}
			if l.Close() != nil {
				t.Fatal(err)
			}
			// Open the log once more, from the files that the second run has left.
			if l, err = OpenSegments(cfg); err != nil {
				t.Fatalf("power cut at operation %d: after the next close: %v", at, err)
			}
			for id, want := range acked {
				if got := holds(t, l, id); !same(got, want) && !(id == torn && same(got, after)) {
					t.Fatalf("power cut at operation %d, second opening: group %s has %v, wanted %v", at, id, got, want)
				}
			}
			l.Close()
			if !cut {
				break
			}
			cuts++
			if dir.files[segmentName(1)] == nil {
				checkpointed++
			}
		}
		if cuts < 150 || checkpointed < 50 {
			t.Errorf("%d cuts, %d of them after a segment was checkpointed: the test has seen too little",
				cuts, checkpointed)
		}
	}
}

// One bit is flipped in each byte of the written part, one at a time. After a clean close, nothing may be
// missing without an error. After a crash the last batch may be, since it looks like an unfinished batch; see
// also TestWhatACrashHides.
func TestFlippedBits(t *testing.T) {
	t.Parallel()
	const n = 6
	for _, clean := range []bool{true, false} {
		cfg := written(t, n, clean)
		file := segmentFile(cfg, 1)
		original, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		meta, err := os.ReadFile(cfg.Path)
		if err != nil {
			t.Fatal(err)
		}
		last := len(original)
		for last > 0 && original[last-1] == 0 {
			last--
		}
		refused, short := 0, 0
		for at := 0; at < last; at++ {
			if at == 64 { // the rest of the head is zeroes that are never read
				at = segmentHead
			}
			damaged := slices.Clone(original)
			damaged[at] ^= 1 << (at % 8)
			dir := t.TempDir()
			again := cfg
			again.Path = filepath.Join(dir, "raft.db")
			if err := errors.Join(os.WriteFile(segmentFile(again, 1), damaged, 0o600),
				os.WriteFile(again.Path, meta, 0o600)); err != nil {
				t.Fatal(err)
			}
			what := fmt.Sprintf("bit of byte %d flipped (clean: %v)", at, clean)
			got, err := survey(t, again, what)
			switch {
			case err != nil && (errors.Is(err, ErrCorrupt) || errors.Is(err, ErrWrongNode)):
				refused++
			case err != nil && at < 8: // magic and format
				refused++
			case err != nil:
				t.Fatalf("%s: %v", what, err)
			case clean && got != n, got < n-1:
				t.Fatalf("%s: %d of %d entries are there, without an error", what, got, n)
			case got == n-1:
				short++
			}
		}
		if refused < 100 || !clean && short < 20 {
			t.Errorf("clean: %v: %d refused, %d short: the test has seen too little", clean, refused, short)
		}
	}
}
