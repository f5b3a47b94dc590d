package wal

import (
	"errors"
	"os"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// A truncated file is refused with a message that explains the consequences. It holds the votes of all groups.
func TestAShortFileIsRefused(t *testing.T) {
	cfg := smallConfig(t)
	used := fillPages(t, cfg)
	whole, err := os.ReadFile(cfg.Path)
	if err != nil {
		t.Fatal(err)
	}
	cfg.MustExist = true
	for _, n := range []int64{0, 1, 4095, 4096, 5000, 8192, 3 * 4096, used / 2, used - 1} {
		if err := os.WriteFile(cfg.Path, whole[:n], 0o600); err != nil {
			t.Fatal(err)
		}
		for range 2 {
			l, err := OpenSegments(cfg)
			if err == nil {
				l.Close()
			}
			if !errors.Is(err, ErrCorrupt) || n > 0 && !strings.Contains(err.Error(), "lost disk") {
				t.Errorf("%d bytes: %v", n, err)
			}
		}
	}
}

// Truncating a file that is in use fails the log once, with a clear message, and the log can still be closed.
func TestAFileCutShortInUseEndsTheLog(t *testing.T) {
	for _, n := range []int64{0, 3 * 4096} {
		for what, use := range map[string]func(l *SegmentLog, s Store) error{
			"read":  func(_ *SegmentLog, s Store) error { return s.GetLog(150, new(raft.Log)) },
			"write": func(l *SegmentLog, _ Store) error { return l.checkpointNow() },
			"open":  func(l *SegmentLog, _ Store) error { _, err := l.Open(GroupID{9, 9}); return err },
		} {
			told := make(chan error, 10)
			cfg := smallConfig(t)
			cfg.OnFatal = func(err error) { told <- err }
			fillPages(t, cfg)
			l, s := openTest(t, cfg)
			if err := os.Truncate(cfg.Path, n); err != nil {
				t.Fatal(err)
			}
			if err := use(l, s); err == nil && n == 0 {
				t.Errorf("%s, %d bytes: no error", what, n)
			} else if err != nil {
				if err := <-told; !errors.Is(err, ErrCorrupt) || !strings.Contains(err.Error(), "cut short") {
					t.Errorf("%s, %d bytes: the log ends with %v", what, n, err)
				}
				if err := s.Set([]byte("k"), []byte("v")); !errors.Is(err, ErrCorrupt) {
					t.Errorf("%s, %d bytes: a log that has ended writes: %v", what, n, err)
				}
			}
			s.Close()
			l.Close() // must not hang
			if len(told) > 0 {
				t.Errorf("%s, %d bytes: told again: %v", what, n, <-told)
			}
		}
	}
}

// fillPages writes a file of some hundred pages and returns how many bytes of it are in use.
func fillPages(t *testing.T, cfg Config) (used int64) {
	t.Helper()
	l, s := openTest(t, cfg)
	entries := testEntries(1, 200)
	for _, e := range entries {
		e.Data = make([]byte, 2000)
	}
	if err := errors.Join(s.StoreLogs(entries), l.Close()); err != nil {
		t.Fatal(err)
	}
	checkpointAll(t, cfg)
	cfg.ReadOnly, cfg.MustExist = true, true
	l, s = openTest(t, cfg)
	tx, err := l.file.db.Begin(false)
	if err != nil {
		t.Fatal(err)
	}
	used = tx.Size()
	if err := errors.Join(tx.Rollback(), s.Close(), l.Close()); err != nil {
		t.Fatal(err)
	}
	return used
}
