package disk_test

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/test/disktest"
)

// As long as nothing fails, the simulated folder for tests behaves like the operating system's.
func TestFolders(t *testing.T) {
	for name, dir := range map[string]disk.Folder{
		"of the operating system": disk.Dir(t.TempDir()), "of the tests": disktest.New(),
	} {
		t.Run(name, func(t *testing.T) {
			put := func(f disk.File, err error, text string) string {
				t.Helper()
				if err != nil {
					t.Fatal(err)
				}
				if _, err := f.Write([]byte(text)); err != nil {
					t.Fatal(err)
				}
				info, err := f.Stat()
				if err := errors.Join(err, f.Sync(), f.Close()); err != nil || info.Size() != int64(len(text)) {
					t.Fatalf("size %v of %d, %v", info, len(text), err)
				}
				return f.Name()[strings.LastIndex(f.Name(), "/")+1:]
			}
			for _, text := range []string{"a long text", "short"} {
				f, err := dir.Create("a")
				put(f, err, text)
			}
			f, err := dir.CreateTemp("in-*.x")
			first := put(f, err, "1")
			f, err = dir.CreateTemp("in-*.x")
			second := put(f, err, "2")
			if first == second || !strings.HasPrefix(first, "in-") || !strings.HasSuffix(second, ".x") {
				t.Errorf("got %s and %s", first, second)
			}
			if err := errors.Join(dir.Rename(first, "b"), dir.Rename("a", "b"),
				dir.Remove(second), dir.Sync()); err != nil {
				t.Fatal(err)
			}
			if raw, err := disk.ReadFile(dir, "b"); err != nil || !bytes.Equal(raw, []byte("short")) {
				t.Errorf("got %q, %v", raw, err)
			}
			if names, err := dir.List(); err != nil || !slices.Equal(names, []string{"b"}) {
				t.Errorf("got %v, %v", names, err)
			}
			_, openErr := dir.Open("a")
			for what, err := range map[string]error{
				"open": openErr, "remove": dir.Remove("a"), "rename": dir.Rename("a", "c"),
			} {
				if !errors.Is(err, fs.ErrNotExist) {
					t.Errorf("%s: got %v, want fs.ErrNotExist", what, err)
				}
			}
		})
	}
}

func TestWriteJSONLeavesNoTemporaryFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "f.json")
	for _, v := range []int{1, 2} {
		if err := disk.WriteJSON(path, v); err != nil {
			t.Fatal(err)
		}
	}
	if raw, _ := os.ReadFile(path); string(raw) != "2\n" {
		t.Fatalf("got %q", raw)
	}
	if err := disk.WriteJSON(path, func() {}); err == nil {
		t.Fatal("a function is JSON")
	}
	entries, _ := os.ReadDir(dir)
	if len(entries) != 1 {
		t.Fatalf("got %v, want only f.json", entries)
	}
}
