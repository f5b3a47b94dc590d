package wal

import (
	"bytes"
	"errors"
	"os"
	"slices"
	"sync"
	"testing"
)

func (l *SegmentLog) inMemory() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.groups)
}

func TestClosedGroupsLeaveMemory(t *testing.T) {
	l, err := OpenSegments(fill(t))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	key := []byte("LastVoteCand")
	check := func(when string, err error, value string, inMemory int) {
		t.Helper()
		ids, lerr := l.Groups()
		if err != nil || lerr != nil {
			t.Fatal(when, err, lerr)
		}
		got, err := l.Value(testID, key)
		if string(got) != value || (err == ErrKeyNotFound) != (value == "") ||
			slices.Contains(ids, testID) != (value != "") {
			t.Fatalf("%s: got %q, %v, groups %v; want %q", when, got, err, ids, value)
		}
		if _, err := l.Value(testID, []byte("other")); err != ErrKeyNotFound {
			t.Fatalf("%s: another key: %v", when, err)
		}
		if n, traces := l.inMemory(), l.Traces(testID); n != inMemory || traces != (value != "" || n > 0) {
			t.Fatalf("%s: %d groups in memory, want %d; traces: %v", when, n, inMemory, traces)
		}
	}
	check("started", nil, "n1", 0)
	s, err := l.Open(testID)
	check("open", err, "n1", 1)
	check("closed unchanged", s.Close(), "n1", 0)
	s, err = l.Open(testID)
	check("open and checkpointed", errors.Join(err, s.Set(key, []byte("n2")), l.Scrub()), "n2", 1)
	check("a deletion in a segment", errors.Join(s.DeleteRange(1, 4), s.Close()), "n2", 1)
	check("checkpointed", l.Scrub(), "n2", 0)
	s, err = l.Open(testID)
	check("open again", err, "n2", 1)
	if first, err := s.FirstIndex(); first != 5 {
		t.Fatalf("the log begins at %d, %v", first, err)
	}
	check("removed", errors.Join(s.Close(), l.Remove(testID)), "", 1)
	check("scrubbed", l.Scrub(), "", 0)
}

func TestGroupsComeAndGoDuringCheckpoints(t *testing.T) {
	l, err := OpenSegments(smallConfig(t))
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var wg sync.WaitGroup
	for n := range uint64(6) {
		wg.Go(func() {
			id, key := GroupID{n + 1, 1}, []byte("note")
			for i := uint64(1); i <= 20; i++ {
				s, err := l.Open(id)
				if err != nil {
					t.Error(err)
					return
				}
				first, _ := s.FirstIndex()
				last, _ := s.LastIndex()
				err = errors.Join(s.Set(key, indexKey(i)), s.DeleteRange(1, i-1), s.Begin(testEntries(i, 1)), s.Close())
				if (i+n)%5 == 0 {
					err = errors.Join(err, l.Scrub())
				}
				if got, verr := l.Value(id, key); err != nil || first != i-1 || last != i-1 ||
					!bytes.Equal(got, indexKey(i)) {
					t.Errorf("group %s, round %d: entries %d to %d, value %x, %v, %v",
						id, i, first, last, got, err, verr)
					return
				}
			}
		})
	}
	wg.Wait()
	if err := l.Scrub(); err != nil || l.inMemory() > 0 {
		t.Errorf("%d groups in memory, %v", l.inMemory(), err)
	}
}

// A group whose name is damaged is not mistaken for a group that never voted, even if the names are still in order.
func TestDamagedName(t *testing.T) {
	for _, wrong := range []GroupID{{7, 0}, {7, 3}} {
		cfg := fill(t)
		file, err := os.ReadFile(cfg.Path)
		if err == nil {
			err = os.WriteFile(cfg.Path, bytes.ReplaceAll(file, testID.bytes(), wrong.bytes()), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
		l, err := OpenSegments(cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		_, open := l.Open(testID)
		_, value := l.Value(testID, []byte("LastVoteCand"))
		for call, err := range map[string]error{"open": open, "value": value, "remove": l.Remove(wrong)} {
			if !errors.Is(err, ErrCorrupt) {
				t.Errorf("named %s: %s: got %v", wrong, call, err)
			}
		}
	}
}
