package testcluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/internal/base/disk"
)

func TestAPowerCutDoesNotFillAFreedDiskAgain(t *testing.T) {
	d := NewDiskOf(t, 32<<20)
	if err := errors.Join(d.Fill(), disk.SyncDir(d.Dir), d.Free(), d.Cut()); err != nil {
		t.Fatal(err)
	}
	d.Restore()
	if err := os.WriteFile(filepath.Join(d.Dir, "file"), make([]byte, 1<<20), 0o600); err != nil {
		t.Error(err)
	}
}
