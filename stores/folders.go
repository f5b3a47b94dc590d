package stores

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

// folders is the part of the data directory that holds replicas:
//
//	stores/<group>          a replica
//	copies/<group>          the copy that is to replace a damaged one, while it grows
//	removed/<group>-<time>  what was set aside; the name ends with .moved if other nodes have taken it over
type folders struct {
	data    string
	now     func() time.Time
	started time.Time
	onAside func() // called when a folder has been moved to removed/

	syncs  watch.Round[struct{}] // lets stores that are created together share one fsync
	synced atomic.Bool           // every folder in stores/ is durable
}

const (
	copiesDir = "copies"
	// joinFile is in the folder of a replica that is being copied to this node and has not yet received the
	// store's whole state. Such a replica answers no request, and never bootstraps the group's membership.
	joinFile     = "join.json"
	snapshotFile = "snapshot.json" // raftnode's snapshot marker
)

func (f *folders) of(id wal.GroupID) string     { return folderOnDisk(f.data, id) }
func (f *folders) copyOf(id wal.GroupID) string { return filepath.Join(f.data, copiesDir, id.String()) }

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// create durably creates a store's folder unless it exists. An existing folder needs a sync too, because an
// earlier process may have exited before syncing it. One sync covers the thousands of folders found at
// startup.
func (f *folders) create(dir string) error {
	if _, err := os.Stat(dir); err == nil && f.synced.Load() {
		return nil
	}
	err := os.MkdirAll(dir, 0o750)
	if err == nil {
		_, err = f.syncs.Await(context.Background(), func() (struct{}, error) {
			return struct{}{}, disk.SyncDir(filepath.Dir(dir))
		})
	}
	f.synced.Store(err == nil)
	return err
}

// names lists the folders in stores/.
func (f *folders) names() (map[string]bool, error) {
	dir, err := os.Open(filepath.Join(f.data, "stores"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer dir.Close()
	list, err := dir.Readdirnames(0)
	names := make(map[string]bool, len(list))
	for _, name := range list {
		names[name] = true
	}
	return names, err
}

// joins reports whether the replica has yet to be copied from other nodes. Only the store's first members
// start with an empty state.
func (f *folders) joins(spec replica.Spec, self string) bool {
	dir := f.of(spec.Group())
	if exists(filepath.Join(dir, joinFile)) {
		return true
	}
	// Only a replica that was once complete has any of these files.
	for _, name := range []string{replica.StateFile, snapshotFile, replica.DamagedFile} {
		if exists(filepath.Join(dir, name)) {
			return false
		}
	}
	return !spec.Founds(self)
}

// beginJoin creates the folder of a replica that comes from other nodes.
func (f *folders) beginJoin(spec replica.Spec) error {
	dir := f.of(spec.Group())
	err := os.MkdirAll(dir, 0o750)
	if err == nil {
		err = disk.WriteJSON(filepath.Join(dir, joinFile), struct {
			Format int    `json:"format"`
			Store  string `json:"store"`
		}{1, spec.Name})
	}
	if err == nil {
		err = disk.SyncDir(filepath.Dir(dir))
	}
	return err
}

// endJoin marks the replica in the folder as complete.
func endJoin(dir string) error {
	if err := os.Remove(filepath.Join(dir, joinFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return disk.SyncDir(dir)
}

// setAside moves a folder from stores/ to removed/, if it is there.
func (f *folders) setAside(folder string) error { return f.setAsideAs(folder, "") }

// setAsideAs is like setAside, but appends suffix to the folder's new name.
func (f *folders) setAsideAs(folder, suffix string) error {
	from := filepath.Join(f.data, "stores", folder)
	if _, err := os.Stat(from); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	to := f.asidePath(folder) + suffix
	aside := filepath.Dir(to)
	if err := os.MkdirAll(aside, 0o750); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return err
	}
	if suffix != scrub.MovedSuffix { // the store of a moved replica still exists
		f.onAside()
	}
	if err := disk.SyncDir(aside); err != nil {
		return err
	}
	return disk.SyncDir(filepath.Dir(from))
}

// asidePath returns the path in removed/ for a folder that is set aside at this moment.
func (f *folders) asidePath(folder string) string {
	return filepath.Join(f.data, "removed", folder+"-"+f.now().UTC().Format(scrub.AsideTime))
}

// putInPlace replaces a damaged replica by its copy.
func (f *folders) putInPlace(id wal.GroupID, damage error) error {
	// DamagedFile is missing if the damage was found on opening, or if the whole folder is missing.
	if why := filepath.Join(f.of(id), replica.DamagedFile); !exists(why) {
		if err := errors.Join(os.MkdirAll(f.of(id), 0o750),
			os.WriteFile(why, []byte(damage.Error()), 0o640)); err != nil {
			return err
		}
	}
	if err := f.setAside(id.String()); err != nil {
		return err
	}
	from, to := f.copyOf(id), f.of(id)
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return errors.Join(disk.SyncDir(filepath.Dir(to)), disk.SyncDir(filepath.Dir(from)))
}

// finishCopies completes any putInPlace that a crash interrupted between its two renames, and removes
// incomplete copies.
func (f *folders) finishCopies() error {
	dir := filepath.Join(f.data, copiesDir)
	copies, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	for _, c := range copies {
		from, to := filepath.Join(dir, c.Name()), filepath.Join(f.data, "stores", c.Name())
		whole := exists(filepath.Join(from, snapshotFile)) || exists(filepath.Join(from, joinFile))
		if whole && !exists(to) {
			err = errors.Join(err, os.Rename(from, to), disk.SyncDir(filepath.Dir(to)))
		} else {
			err = errors.Join(err, os.RemoveAll(from))
		}
	}
	return err
}

// repairs counts how often the replica was recopied in the last day, or since the node started if that is
// later. It counts the damaged folders in removed/.
func (f *folders) repairs(id wal.GroupID) (n int, err error) {
	aside, err := os.ReadDir(filepath.Join(f.data, "removed"))
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	since := f.now().Add(-repairsWithin)
	if f.started.After(since) {
		since = f.started
	}
	for _, e := range aside {
		stamp, ok := strings.CutPrefix(e.Name(), id.String()+"-")
		if !ok || !exists(filepath.Join(f.data, "removed", e.Name(), replica.DamagedFile)) {
			continue
		}
		if at, err := time.Parse(scrub.AsideTime, stamp); err == nil && at.After(since) {
			n++
		}
	}
	return n, err
}
