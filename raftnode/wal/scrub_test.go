package wal

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"
)

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// The power fails at each operation on the segments, in a log that is trimmed and scrubbed repeatedly.
func TestPowerCutInScrub(t *testing.T) {
	t.Parallel()
	var steps []crashStep
	for i, s := range crashScenario()[:48] {
		steps = append(steps, s)
		if i%12 == 11 {
			steps = append(steps, crashStep{
				s.group, func(l *SegmentLog, _ Store) error { return l.Scrub() }, func(*content) {},
			})
		} else {
			steps = append(steps, crashStep{
				s.group, func(l *SegmentLog, _ Store) error { return l.Trim() }, func(*content) {},
			})
		}
	}
	at := 0
	for cut := true; cut; at++ {
		dir := &memFolder{left: at, files: map[string]*memFile{}}
		cfg := Config{
			Path:        filepath.Join(t.TempDir(), "raft.db"),
			NodeID:      "disk",
			SegmentSize: segmentHead + 3000,
			Resting:     1,
			Segments:    dir,
			OnFatal:     func(error) {},
		}
		acked, torn, after := map[GroupID]content{}, GroupID{}, content{}
		if l, err := OpenSegments(cfg); err == nil {
			l.file.failpoint = func() error {
				if dir.isCut() {
					return errCut
				}
				return nil
			}
			acked, torn, after = runCrash(t, l, steps)
			l.Close()
		}
		cut = dir.isCut()
		dir.restart(rand.New(rand.NewPCG(uint64(at), 7)))
		for life := range 2 {
			l, err := OpenSegments(cfg)
			if err != nil {
				t.Fatalf("power cut at operation %d, life %d: %v", at, life, err)
			}
			for id, want := range acked {
				if got := holds(t, l, id); !same(got, want) && !(id == torn && same(got, after)) {
					t.Fatalf("power cut at operation %d, life %d: group %s has %v, wanted %v", at, life, id, got, want)
				}
			}
			succeed(t, l.Scrub())
			succeed(t, l.Close())
		}
	}
	if at < 100 {
		t.Errorf("%d cuts: the test has seen too little", at)
	}
}

// kindsWith records the extensions of the files that contain the text.
func kindsWith(dir, text string, kinds map[string]bool) map[string]bool {
	paths, _ := filepath.Glob(filepath.Join(dir, "*"))
	for _, path := range paths {
		if b, _ := os.ReadFile(path); bytes.Contains(b, []byte(text)) {
			kinds[filepath.Ext(path)] = true
		}
	}
	return kinds
}

func TestTrimFreesTheFileAndMovesNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	cfg := Config{Path: filepath.Join(dir, "raft.db"), NodeID: "n", OnFatal: func(err error) { t.Error(err) }}
	l, err := OpenSegments(cfg)
	succeed(t, err)
	cutID, removedID := GroupID{1, 1}, GroupID{2, 1}
	cut, err := l.Open(cutID)
	succeed(t, err)
	write := func(s Store, index uint64, text string) {
		succeed(t, s.StoreLog(&raft.Log{Index: index, Term: 1, Data: []byte(text)}))
	}
	write(cut, 1, "DELETED")
	write(cut, 2, "older")
	const many = trimGroups + 2
	for i := range uint64(many) {
		s, err := l.Open(GroupID{2 + i, 1})
		succeed(t, err)
		write(s, 1, "DELETED")
		succeed(t, s.Close())
	}
	succeed(t, l.Scrub())
	write(cut, 3, "newest")
	succeed(t, errors.Join(cut.DeleteRange(1, 1), cut.Close()))
	for i := range uint64(many) {
		succeed(t, l.Remove(GroupID{2 + i, 1}))
	}
	inFile := func(text string) bool { return kindsWith(dir, text, map[string]bool{})[".db"] }
	if !inFile("DELETED") {
		t.Fatal("there is nothing to trim")
	}
	succeed(t, l.Trim())
	if inFile("DELETED") || inFile("newest") || !l.Traces(removedID) {
		t.Errorf("deleted entries stay: %v; the newest was moved: %v; traces: %v",
			inFile("DELETED"), inFile("newest"), l.Traces(removedID))
	}
	succeed(t, l.Close())
	l, err = OpenSegments(cfg)
	succeed(t, err)
	defer l.Close()
	for id, want := range map[GroupID]content{
		cutID:     {entries: map[uint64]string{2: "older", 3: "newest"}},
		removedID: {},
	} {
		if got := holds(t, l, id); !same(got, want) {
			t.Errorf("group %s has %v, want %v", id, got, want)
		}
	}
}

// The rounds end at different points of a segment, so the next segment's file is a reused one, a newly
// prepared one, or not there yet.
func TestScrubLeavesNothing(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	l, err := OpenSegments(Config{
		Path:        filepath.Join(dir, "raft.db"),
		NodeID:      "n",
		SegmentSize: segmentHead + 8<<10,
		Resting:     1,
		OnFatal:     func(err error) { t.Error(err) },
	})
	succeed(t, err)
	defer l.Close()
	other, err := l.Open(GroupID{99, 1})
	succeed(t, err)
	want, seen := content{entries: map[uint64]string{}}, map[string]bool{}
	for round := range uint64(8) {
		id := GroupID{round + 1, 1}
		secret, err := l.Open(id)
		succeed(t, err)
		for i := range 40 + round {
			succeed(t, secret.StoreLog(&raft.Log{Index: i + 1, Term: 1, Data: bytes.Repeat([]byte("SECRET"), 150)}))
			next := uint64(len(want.entries) + 1)
			want.entries[next] = fmt.Sprint("other-", next)
			succeed(t, other.StoreLog(&raft.Log{Index: next, Term: 1, Data: []byte(want.entries[next])}))
			l.checkpointedTo(1)
		}
		removed := round%2 == 0
		if removed {
			succeed(t, secret.Close())
			succeed(t, l.Remove(id))
		} else {
			succeed(t, secret.DeleteRange(1, 100))
		}
		kindsWith(dir, "SECRET", seen)
		if !l.Traces(id) {
			t.Errorf("round %d: it says that there is no trace before the scrub", round)
		}
		succeed(t, l.Scrub())
		if left := kindsWith(dir, "SECRET", map[string]bool{}); len(left) > 0 || removed && l.Traces(id) {
			t.Fatalf("round %d: it is left in %v; traces: %v", round, left, l.Traces(id))
		}
	}
	if !seen[".db"] || !seen[segmentSuffix] || !seen[spareSuffix] {
		t.Errorf("before the scrubs it was only in %v", seen)
	}
	succeed(t, other.Close())
	if got := holds(t, l, GroupID{99, 1}); !same(got, want) {
		t.Errorf("another group has %v, wanted %v", got, want)
	}
}

func TestScrubRefusesAWrongFreeList(t *testing.T) {
	t.Parallel()
	cfg := Config{Path: filepath.Join(t.TempDir(), "raft.db"), NodeID: "n", OnFatal: func(err error) { t.Error(err) }}
	l, err := OpenSegments(cfg)
	succeed(t, err)
	s, err := l.Open(GroupID{1, 1})
	succeed(t, err)
	succeed(t, s.StoreLog(&raft.Log{Index: 1, Term: 1, Data: bytes.Repeat([]byte("SECRET"), 5000)}))
	succeed(t, errors.Join(l.Scrub(), s.DeleteRange(1, 1), l.Scrub(), s.Close(), l.Close()))
	file, err := os.ReadFile(cfg.Path)
	succeed(t, err)
	order, size := binary.NativeEndian, os.Getpagesize()
	for _, meta := range []int{0, size} {
		if list := file[size*int(order.Uint64(file[meta+48:])):]; order.Uint16(list[10:]) > 0 {
			order.PutUint16(list[10:], order.Uint16(list[10:])-1) // its count
		}
	}
	succeed(t, os.WriteFile(cfg.Path, file, 0o600))
	l, err = OpenSegments(cfg)
	succeed(t, err)
	defer l.Close()
	if err := l.Scrub(); !errors.Is(err, ErrCorrupt) {
		t.Errorf("the scrub of a file that has lost a page: %v", err)
	}
}

func TestScrubIgnoresADamagedKeyOfOneGroup(t *testing.T) {
	t.Parallel()
	cfg := Config{Path: filepath.Join(t.TempDir(), "raft.db"), NodeID: "n", OnFatal: func(err error) { t.Error(err) }}
	l, err := OpenSegments(cfg)
	succeed(t, err)
	s, err := l.Open(GroupID{1, 1})
	succeed(t, err)
	for i := range uint64(200) {
		succeed(t, s.StoreLog(&raft.Log{Index: 0x7700 + i, Term: 1, Data: bytes.Repeat([]byte("x"), 100)}))
	}
	succeed(t, errors.Join(l.Scrub(), s.Close(), l.Close()))
	file, err := os.ReadFile(cfg.Path)
	succeed(t, err)
	file[bytes.Index(file, binary.BigEndian.AppendUint64(nil, 0x7709))+7] ^= 0x40
	succeed(t, os.WriteFile(cfg.Path, file, 0o600))
	l, err = OpenSegments(cfg)
	succeed(t, err)
	succeed(t, errors.Join(l.Scrub(), l.Close()))
}
