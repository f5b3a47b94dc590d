//go:build !race

package fsm

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	fsys "github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/test/disktest"
)

// mirror is a folder that simulates power cuts. It keeps a real copy of each finished file, for bbolt to map.
type mirror struct {
	*disktest.Folder
	real string
}

func (m mirror) Create(name string) (fsys.File, error) {
	f, err := m.Folder.Create(name)
	return mirrored{f, m}, err
}

func (m mirror) Rename(from, to string) error {
	if err := m.Folder.Rename(from, to); err != nil {
		return err
	}
	return fsys.Dir(m.real).Rename(from, to)
}

func (m mirror) copyOut(name string) error {
	raw, err := fsys.ReadFile(m, name)
	return errors.Join(err, os.WriteFile(filepath.Join(m.real, name), raw, 0o600))
}

type mirrored struct {
	fsys.File
	in mirror
}

func (f mirrored) Close() error { return f.in.copyOut(f.Name()) }

// restoreCut restores a state of twenty entries over a state of five, in a folder in which operation at
// fails, with or without a power cut. It returns any problem that it finds.
func restoreCut(t *testing.T, snapshot []byte, at, deaf int, power bool) (c *disktest.Folder, tried int, wrong error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "state.db")
	f := openAt(t, path)
	fill(t, f, 0, 5)
	if err := f.Flush(); err != nil {
		t.Fatal(err)
	}
	old, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	c = disktest.New()
	file, _ := c.Create("state.db") // nothing fails yet
	file.Write(old)
	file.Sync()
	c.Sync()
	c.Ops, c.Syncs = 0, nil
	c.At, c.Power, c.Deaf = at, power, func(sync int) bool { return sync == deaf }
	f.folder = mirror{c, filepath.Dir(path)}
	done := restore(f, snapshot)
	if power {
		crash(t, f)
	} else {
		defer f.Close()
		if at, _ := f.Applied(); at != 5 && at != 20 || done == nil && at != 20 {
			return c, 0, fmt.Errorf("restored: %v; the machine that lives is at entry %d", done, at)
		}
		if err := f.Verify(context.Background()); err != nil {
			return c, 0, fmt.Errorf("the machine that lives: %w", err)
		}
	}
	for _, fate := range c.Fates() {
		if err := checkImage(c.Restart(fate), snapshot, done == nil); err != nil {
			return c, tried, fmt.Errorf("%s (restored: %v): %w", fate.Name, done, err)
		}
		tried++
	}
	return c, tried, nil
}

// checkImage opens the image as the next process would. The image must hold the complete old state or the
// complete new one, the new one if the restore was acknowledged, and must accept another restore.
func checkImage(image *disktest.Folder, snapshot []byte, acknowledged bool) error {
	dir, err := os.MkdirTemp("", "image")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "state.db")
	names, _ := image.List()
	for _, name := range names {
		if err := (mirror{image, dir}).copyOut(name); err != nil {
			return err
		}
	}
	f, err := Open(testConfig(path))
	if err != nil {
		return err
	}
	defer f.Close()
	if at, _ := f.Applied(); at != 20 && (acknowledged || at != 5) {
		return fmt.Errorf("it is at entry %d", at)
	}
	if err := f.Verify(context.Background()); err != nil {
		return err
	}
	if err := restore(f, snapshot); err != nil {
		return fmt.Errorf("once more: %w", err)
	}
	if at, _ := f.Applied(); at != 20 {
		return fmt.Errorf("restored once more, it is at entry %d", at)
	}
	return f.Verify(context.Background())
}

// At each operation of a restore, either the power fails, or the operation fails and the process survives.
func TestPowerCutsInRestore(t *testing.T) {
	t.Parallel()
	source := openNew(t)
	fill(t, source, 0, 20)
	snapshot := snapshotOf(t, source)
	whole, _, err := restoreCut(t, snapshot, -1, -1, true)
	if err != nil {
		t.Fatal("without a cut:", err)
	}
	images := 0
	for _, power := range []bool{true, false} {
		for at := range whole.Ops {
			_, n, err := restoreCut(t, snapshot, at, -1, power)
			if err != nil {
				t.Errorf("operation %d of %d fails, power goes: %v: %v", at+1, whole.Ops, power, err)
			}
			images += n
		}
	}
	if whole.Ops < 6 || images < 100 {
		t.Errorf("%d operations, %d images: the test has seen too little", whole.Ops, images)
	}
	// Skip each sync in turn, to show that this test detects a missing one.
	for deaf := range len(whole.Syncs) {
		found := false
		for at := -1; at < whole.Ops && !found; at++ {
			_, _, err := restoreCut(t, snapshot, at, deaf, true)
			found = err != nil
		}
		if !found {
			t.Errorf("nothing tells that sync %d of %d does nothing", deaf+1, len(whole.Syncs))
		}
	}
}
