package wal

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/hashicorp/raft"
)

// TestReadOnly: a log that was closed, or whose process was killed, can be read together with its
// checkpointed entries, and no file changes.
func TestReadOnly(t *testing.T) {
	const n = 600 // enough that some segments are checkpointed
	for name, clean := range map[string]bool{"closed": true, "killed": false} {
		t.Run(name, func(t *testing.T) {
			cfg := writtenIn(t, segmentHead+8<<10, n, clean)
			dir := filepath.Dir(cfg.Path)
			content := func() map[string]string {
				files := map[string]string{}
				names, err := osFolder(dir).List()
				for _, name := range names {
					raw, rerr := os.ReadFile(filepath.Join(dir, name))
					files[name], err = string(raw), errors.Join(err, rerr)
				}
				if err != nil {
					t.Fatal(err)
				}
				return files
			}
			if err := os.WriteFile(filepath.Join(dir, segmentName(1)+spareSuffix),
				[]byte("left behind"), 0o600); err != nil {
				t.Fatal(err)
			}
			before := content()
			cfg.ReadOnly, cfg.MustExist = true, true
			entries, err := survey(t, cfg, name)
			if err != nil || entries != n {
				t.Fatalf("%d entries were read, wanted %d: %v", entries, n, err)
			}
			l, err := OpenSegments(cfg)
			if err != nil {
				t.Fatal(err)
			}
			s, err := l.Open(GroupID{1, 1})
			if err != nil {
				t.Fatal(err)
			}
			entry := []*raft.Log{{Index: n + 1, Term: 3}}
			for what, err := range map[string]error{
				"StoreLogs": s.StoreLogs(entry), "Begin": s.Begin(entry),
				"DeleteRange": s.DeleteRange(1, 2), "Set": s.Set([]byte("k"), nil),
				"Close": errors.Join(s.Close(), l.Remove(GroupID{1, 1})),
			} {
				if !errors.Is(err, ErrReadOnly) {
					t.Errorf("%s: %v", what, err)
				}
			}
			for range 2 {
				if err := l.Close(); err != nil {
					t.Error(err)
				}
			}
			if _, err := l.Open(GroupID{1, 1}); !errors.Is(err, ErrClosed) {
				t.Errorf("open a group of a closed log: %v", err)
			}
			if after := content(); !reflect.DeepEqual(before, after) {
				t.Error("files were changed")
			}
			cfg.Path = filepath.Join(t.TempDir(), "raft.db")
			if _, err := OpenSegments(cfg); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("a log that is not there: %v", err)
			}
		})
	}
}
