package stores

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

// This file reads and changes the replicas of a stopped node.

// ReplicaOnDisk is a store's replica in the data directory of a stopped node.
type ReplicaOnDisk struct {
	raftnode.ReplicaOnDisk
	Marked   string     // why the node has marked it as damaged, or empty
	Broken   string     // why it cannot be opened, or empty
	Unmarked bool       // a recovery has removed such a mark
	Suspect  bool       // it stays open although it may be damaged
	Joining  bool       // it was being copied to the node
	State    fsm.Extent // zero if the state cannot be read
}

// FoldersOnDisk lists the groups that have a folder in the data directory.
func FoldersOnDisk(dir string) (ids []wal.GroupID, err error) {
	entries, err := os.ReadDir(filepath.Join(dir, "stores"))
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		var id wal.GroupID
		if id.UnmarshalText([]byte(e.Name())) == nil {
			ids = append(ids, id)
		}
	}
	return ids, err
}

func folderOnDisk(dir string, id wal.GroupID) string {
	return filepath.Join(dir, "stores", id.String())
}

// ReadOnDisk reads what the disk has of a store. It changes nothing.
func ReadOnDisk(dir string, log wal.Log, id wal.GroupID) (*ReplicaOnDisk, error) {
	folder := folderOnDisk(dir, id)
	r := &ReplicaOnDisk{
		Unmarked: exists(filepath.Join(folder, "was-"+replica.DamagedFile)),
		Joining:  exists(filepath.Join(folder, joinFile)),
		Suspect:  exists(findingsIn(dir).path(id)),
	}
	reason, err := os.ReadFile(filepath.Join(folder, replica.DamagedFile))
	if err == nil {
		r.Marked = strings.TrimSpace(string(reason))
		if r.Marked == "" {
			r.Marked = "it does not say why"
		}
	} else if !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	state, err := fsm.ExtentOnDisk(filepath.Join(folder, replica.StateFile), id.Store, id.Incarnation)
	if err == nil {
		var found *raftnode.ReplicaOnDisk
		if found, err = raftnode.ReadOnDisk(log, id, folder, state.Applied); err == nil {
			r.ReplicaOnDisk, r.State = *found, state
		}
	}
	if !lasts(err) {
		return r, err
	}
	r.Broken = err.Error()
	found, err := raftnode.ReadLogOnDisk(log, id, folder)
	if err == nil {
		r.ReplicaOnDisk = *found
	} else if !lasts(err) {
		return nil, err
	}
	return r, nil
}

// RebuildOnDisk moves the state of a replica with a whole log to removed/, so that its node applies the log
// from the beginning. After a crash it must be repeated.
func RebuildOnDisk(dir string, id wal.GroupID) error {
	f := &folders{data: dir, now: time.Now}
	from, to := f.of(id), f.asidePath(id.String())
	if state := filepath.Join(from, replica.StateFile); exists(state) {
		if err := os.MkdirAll(to, 0o750); err != nil {
			return err
		}
		if err := os.WriteFile(filepath.Join(to, replica.DamagedFile),
			[]byte("a recovery has rebuilt it\n"), 0o640); err != nil {
			return err
		}
		if err := os.Rename(state, filepath.Join(to, replica.StateFile)); err != nil {
			return err
		}
		if err := errors.Join(disk.SyncDir(to), disk.SyncDir(filepath.Dir(to)), disk.SyncDir(from)); err != nil {
			return err
		}
	}
	for _, mark := range []string{findingsIn(dir).path(id), filepath.Join(from, replica.DamagedFile)} {
		if err := os.Remove(mark); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return raftnode.ForgetSnapshotOnDisk(from)
}

// UnmarkOnDisk lets a node open a replica that it has marked as damaged.
func UnmarkOnDisk(dir string, id wal.GroupID) error {
	folder := folderOnDisk(dir, id)
	err := os.Rename(filepath.Join(folder, replica.DamagedFile), filepath.Join(folder, "was-"+replica.DamagedFile))
	if errors.Is(err, os.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return disk.SyncDir(folder)
}

// RecoverOnDisk is raftnode.RecoverOnDisk for a store.
func RecoverOnDisk(
	dir string, log wal.Log, id wal.GroupID, self string, entry raftnode.EntryID, voters, learners []string,
) error {
	folder := folderOnDisk(dir, id)
	if err := raftnode.RecoverOnDisk(log, id, folder, self, entry, voters, learners); err != nil {
		return err
	}
	if !exists(filepath.Join(folder, joinFile)) {
		return nil
	}
	return endJoin(folder) // the recovered store keeps what was copied so far
}

// MovedOnDisk is a replica that has moved away from a stopped node.
type MovedOnDisk struct {
	scrub.Moved
	Last     raftnode.EntryID // its last entry, which was committed
	Position uint64           // of its last event
	Written  int64            // when that event was accepted, in Unix microseconds; 0 if it is unknown
	Damaged  bool             // it opens, but fails verification
}

// ListMovedOnDisk returns the replicas that have moved away, except those that are empty or cannot be
// opened. It verifies each one, and changes nothing.
func ListMovedOnDisk(dir string) (all []MovedOnDisk, _ error) {
	moved, err := scrub.ListMoved(dir)
	if err != nil {
		return nil, err
	}
	for _, m := range moved {
		found, err := readMoved(dir, m)
		if err != nil && !lasts(err) {
			return nil, err
		}
		if err == nil && found != nil {
			all = append(all, *found)
		}
	}
	return all, nil
}

// readMoved returns nil if the replica is empty.
func readMoved(dir string, m scrub.Moved) (*MovedOnDisk, error) {
	folder := filepath.Join(dir, m.Folder)
	path := filepath.Join(folder, replica.StateFile)
	state, err := fsm.ExtentOnDisk(path, m.Group.Store, m.Group.Incarnation)
	if err != nil || state.Applied == 0 {
		return nil, err
	}
	found := &MovedOnDisk{Moved: m, Position: state.Position}
	if state.Readable == state.Position {
		found.Written = state.Written
	}
	if found.Last, err = raftnode.EndOnDisk(folder,
		raftnode.EntryID{Index: state.Applied, Term: state.Term}); err != nil {
		return nil, err
	}
	if err := fsm.VerifyFile(context.Background(), path, m.Group.Store, m.Group.Incarnation); lasts(err) {
		found.Damaged = true
	} else if err != nil {
		return nil, err
	}
	return found, nil
}

// DisownMovedOnDisk keeps the replicas of stores with an id above last from counting as moved ones. The
// configuration has forgotten those stores, so new stores will get their ids. Nothing is deleted.
func DisownMovedOnDisk(dir string, last uint64) error {
	moved, err := scrub.ListMoved(dir)
	for _, m := range moved {
		if path := filepath.Join(dir, m.Folder); m.Group.Store > last {
			err = errors.Join(err, os.Rename(path, strings.TrimSuffix(path, scrub.MovedSuffix)),
				disk.SyncDir(filepath.Dir(path)))
		}
	}
	return err
}

// ForgetOnDisk moves the replica of a store that the configuration has forgotten to removed/, and forgets its
// log. A new store will get its id. After a crash it must be repeated.
func ForgetOnDisk(dir string, log wal.Log, id wal.GroupID) error {
	if err := os.Remove(findingsIn(dir).path(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f := &folders{data: dir, now: time.Now, onAside: func() {}}
	if err := f.setAside(id.String()); err != nil {
		return err
	}
	return log.Remove(id)
}

// SetAsideOnDisk moves a replica to removed/ and forgets its log, so that the node gets a new one from the
// others. After a crash it must be repeated.
//
// The folder stays, and is first marked as joining. Without a folder, one of the store's first members would
// create an empty store.
func SetAsideOnDisk(dir string, log wal.Log, id wal.GroupID) error {
	f := &folders{data: dir, now: time.Now}
	if err := f.beginJoin(replica.Spec{ID: id.Store, Incarnation: id.Incarnation}); err != nil {
		return err
	}
	if err := log.Remove(id); err != nil {
		return err
	}
	if err := os.Remove(findingsIn(dir).path(id)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	from, to := f.of(id), f.asidePath(id.String())
	files, err := os.ReadDir(from)
	if err != nil || len(files) == 1 {
		return err
	}
	if err := os.MkdirAll(to, 0o750); err != nil {
		return err
	}
	move := func(name string) error { return os.Rename(filepath.Join(from, name), filepath.Join(to, name)) }
	for _, file := range files {
		if name := file.Name(); name != joinFile && name != replica.DamagedFile {
			if err := move(name); err != nil {
				return err
			}
		}
	}
	// last, since it marks the other files as damaged
	if err := move(replica.DamagedFile); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(disk.SyncDir(to), disk.SyncDir(filepath.Dir(to)), disk.SyncDir(from))
}

// BringBackOnDisk is like RecoverOnDisk, but for a replica that has moved away, which becomes the node's
// replica again. moved is its folder within dir, and is renamed last. Call SetAsideOnDisk first, also when
// repeating after a crash.
func BringBackOnDisk(
	dir string, log wal.Log, id wal.GroupID, moved, self string, entry raftnode.EntryID, voters, learners []string,
) error {
	from, to := filepath.Join(dir, moved), folderOnDisk(dir, id)
	state, err := fsm.ExtentOnDisk(filepath.Join(from, replica.StateFile), id.Store, id.Incarnation)
	if err != nil {
		return err
	}
	for _, step := range []func() error{
		func() error { return errors.Join(os.RemoveAll(to), endJoin(from)) },
		func() error {
			return raftnode.MarkOnDisk(from, raftnode.EntryID{Index: state.Applied, Term: state.Term}, voters, learners)
		},
		func() error { return raftnode.RecoverOnDisk(log, id, from, self, entry, voters, learners) },
		func() error { return os.Rename(from, to) },
	} {
		if err := step(); err != nil {
			return err
		}
	}
	return errors.Join(disk.SyncDir(filepath.Dir(to)), disk.SyncDir(filepath.Dir(from)))
}

// ConfigOnDisk returns the events of the config store on a stopped node's disk, committed or not. It works on a
// copy of the state file. With fromLog it ignores that file, and needs a whole log.
func ConfigOnDisk(dir string, log wal.Log, fromLog bool) (events []api.Event, err error) {
	id := wal.GroupID{Store: 0, Incarnation: 1}
	folder := folderOnDisk(dir, id)
	copied, err := os.MkdirTemp("", "quorate-config-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(copied)
	path := filepath.Join(copied, replica.StateFile)
	if fromLog {
		folder = copied // the temporary folder has no snapshot marker
	} else if err := copyFile(path, filepath.Join(folder, replica.StateFile)); err != nil &&
		!errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	var failed error
	machine, err := fsm.Open(fsm.Config{
		Path:        path,
		Store:       id.Store,
		Incarnation: id.Incarnation,
		OnFatal:     func(err error) { failed = err },
		OnDirty:     func() {},
	})
	if err != nil {
		return nil, err
	}
	defer machine.Close()
	if err := errors.Join(raftnode.ReplayOnDisk(log, id, folder, machine), failed); err != nil {
		return nil, err
	}
	for after := uint64(0); ; {
		page, err := machine.ReadAll(fsm.AllQuery{After: after, Limit: 1000, MaxBytes: api.MaxPageBytes})
		if err != nil {
			return nil, err
		}
		events, after = append(events, page.Events...), page.Next
		if page.End {
			return events, nil
		}
	}
}

func copyFile(to, from string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}
