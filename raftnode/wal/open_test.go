package wal_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/raftnode/wal"
)

func config(dir string) wal.Config {
	return wal.Config{Path: filepath.Join(dir, "raft.db"), NodeID: "disk-1"}
}

func TestTheBoltFileIsRefused(t *testing.T) {
	t.Parallel()
	rows := []struct {
		name    string
		prepare func(t *testing.T, dir string, cfg *wal.Config)
		want    error
	}{
		{"another node's file", func(t *testing.T, dir string, cfg *wal.Config) {
			closeLog(t, openLog(t, *cfg))
			cfg.NodeID = "disk-2"
		}, wal.ErrWrongNode},
		{"a missing file that must exist", func(t *testing.T, dir string, cfg *wal.Config) {
			cfg.MustExist = true
		}, fs.ErrNotExist},
		{"an empty file that must hold a log", func(t *testing.T, dir string, cfg *wal.Config) {
			cfg.MustExist = true
			if err := os.WriteFile(cfg.Path, nil, 0o600); err != nil {
				t.Fatal(err)
			}
		}, wal.ErrCorrupt},
		{"a file in use", func(t *testing.T, dir string, cfg *wal.Config) {
			l := openLog(t, *cfg)
			t.Cleanup(func() { closeLog(t, l) })
		}, wal.ErrLocked},
	}
	for _, row := range rows {
		t.Run(row.name, func(t *testing.T) {
			dir := t.TempDir()
			cfg := config(dir)
			row.prepare(t, dir, &cfg)
			l, err := wal.OpenSegments(cfg)
			if !errors.Is(err, row.want) {
				t.Errorf("got %v, want %v", err, row.want)
			}
			if err == nil {
				closeLog(t, l)
			}
			if errors.Is(row.want, fs.ErrNotExist) {
				if _, err := os.Stat(cfg.Path); !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("the refusal made the file: %v", err)
				}
			}
		})
	}
	for _, cfg := range []wal.Config{{NodeID: "n"}, {Path: "p"}} {
		if _, err := wal.OpenSegments(cfg); err == nil {
			t.Errorf("%+v was accepted", cfg)
		}
	}
}

func TestGarbageFileIsRefused(t *testing.T) {
	cfg := config(t.TempDir())
	if err := os.WriteFile(cfg.Path, make([]byte, 40_000), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := wal.OpenSegments(cfg); err == nil {
		t.Error("a file of zeroes was accepted")
	}
}

func openLog(t *testing.T, cfg wal.Config) *wal.SegmentLog {
	t.Helper()
	l, err := wal.OpenSegments(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

func closeLog(t *testing.T, l wal.Log) {
	t.Helper()
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
}
