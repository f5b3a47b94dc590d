package backups

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

func TestParts(t *testing.T) {
	s, ctx := newSite(t, "a"), t.Context()
	file, a := filepath.Join(s.dir, "a [1].backup"), s.Client.Store("a")
	s.add("a", 8, 2000)
	for version := range uint64(3) {
		must(a.PutSnapshot(ctx, "x", api.SnapshotPutRequest{Version: 2 * version, DataBase64: noise(pageful)}))
	}
	part := must(s.Full(ctx, "a", Target{Path: file}))
	for i, version := range []uint64{1, 2, 7, 0} { // add, change and remove keys at the start, middle and end
		s.add("a", i, 10)
		must(a.PutSnapshot(ctx, "x", api.SnapshotPutRequest{Version: version, DataBase64: noise(10)}))
		must(a.DeleteSnapshots(ctx, "x", api.SnapshotDeleteRequest{Version: &[]uint64{5, 0, 1, 7}[i]}))
		part = must(s.Continue(ctx, part.File))
		if size := must(os.Stat(part.File)).Size(); size > 2000 || part.Part != i+1 || part.NewEvents != uint64(i) {
			t.Errorf("%+v has %d bytes", part, size)
		}
	}
	b := must(s.open(partName(file, 2), file))
	check(s.Client.Restore(ctx, "copy", b, client.RestoreOptions{}))
	s.wantHeld("a", b.Summary)
	s.wantHeld("copy", b.Summary)
	if err := (Target{file, true}).Check(); err == nil {
		t.Error("a backup with parts may be replaced")
	}

	check(os.Remove(partName(file, 3)))
	_, restoring := s.open(file)
	if _, continuing := s.Continue(ctx, file); !errors.Is(restoring, client.ErrNotBackup) ||
		!errors.Is(continuing, client.ErrNotBackup) {
		t.Errorf("with a part missing: %v, and %v", restoring, continuing)
	}
	if got := must(s.open(partName(file, 2))).Summary.Position; got != 9 {
		t.Errorf("the parts before the gap end at %d", got)
	}
	check(os.Remove(partName(file, 4)))
	must(s.Client.DeleteStore(ctx, "a", api.ConfigDeleteRequest{}))
	must(s.Client.CreateStore(ctx, "a", api.ConfigPutRequest{}))
	if _, err := s.Continue(ctx, file); !errors.Is(err, client.ErrBackupDiverged) {
		t.Errorf("with a store that was recreated: %v", err)
	}
}

// A part of a damaged backup could never be restored, yet would count as the store's last good backup.
func TestADamagedBackupIsNotContinued(t *testing.T) {
	s, ctx := newSite(t, "a"), t.Context()
	for i, row := range []struct {
		parts, damaged int
		advice         string // the advice that a restore gives
	}{{0, 0, ""}, {2, 0, ""}, {2, 1, "move the parts away"}, {2, 2, ".part-0001 to restore up to that part"}} {
		files := []string{filepath.Join(s.dir, fmt.Sprint(i))}
		s.add("a", 1, 20_000)
		must(s.Full(ctx, "a", Target{Path: files[0]}))
		for range row.parts {
			s.add("a", 1, 20_000)
			files = append(files, must(s.Continue(ctx, files[0])).File)
		}
		raw := must(os.ReadFile(files[row.damaged]))
		raw[len(raw)/2] ^= 1
		check(os.WriteFile(files[row.damaged], raw, 0o600))
		_, err := s.Continue(ctx, files[0])
		if bad, _ := errors.AsType[*client.BackupFileError](err); bad == nil || bad.Name != files[row.damaged] ||
			!strings.Contains(err.Error(), "make a full backup") {
			t.Errorf("%+v: %v", row, err)
		}
		if parts := must(Parts(files[0])); len(parts) != row.parts {
			t.Errorf("%+v: the parts are %v", row, parts)
		}
		var r Reader
		if _, err := r.Open(ctx, "a", files[:1], nil); !errors.Is(err, client.ErrNotBackup) ||
			!strings.Contains(err.Error(), row.advice) {
			t.Errorf("%+v: a restore says %v", row, err)
		}
		r.Close()
	}
}

func TestContinueRereadsOnlyWhatMayHaveChanged(t *testing.T) {
	for want, minutes := range [][]int{{4, 2, 3}, {1, 3, 3}, {1, 2, 3}} {
		var chain client.BackupChain
		for _, minute := range minutes {
			path := filepath.Join(t.TempDir(), "file")
			check(os.WriteFile(path, nil, 0o600))
			check(os.Chtimes(path, time.Time{}, time.Date(2026, 1, 1, 0, minute, 0, 0, time.UTC)))
			chain = append(chain, &client.BackupFile{Name: path})
		}
		if got := firstUnchecked(chain); got != want {
			t.Errorf("modified in minutes %v: got %d, want %d", minutes, got, want)
		}
	}
}

func TestDamagedPart(t *testing.T) {
	s := newSite(t, "a")
	full := must(os.ReadFile(must(s.all(t.Context(), Run{}))[0].File))
	s.add("a", 1, 10)
	raw := append(full, must(os.ReadFile(must(s.all(t.Context(), Run{Continue: true}))[0].File))...)
	open := func(raw []byte) error {
		_, err := client.OpenBackup(bytes.NewReader(raw), int64(len(raw)))
		return err
	}
	check(open(raw))
	for i := len(full) + 1; i < len(raw); i++ {
		raw[i] ^= 1
		if open(raw) == nil || open(raw[:i]) == nil {
			t.Errorf("it opens with byte %d changed, or cut there", i)
		}
		raw[i] ^= 1
	}
	if err := open(bytes.Replace(full, []byte(`"format":1`),
		[]byte(`"format":3`), 1)); !strings.Contains(fmt.Sprint(err), "newer") {
		t.Errorf("a later format: %v", err)
	}
}
