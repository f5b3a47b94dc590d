package stores

import (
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

// This file looks at the stores of a node that does not run.

// ReplicaOnDisk is a store's replica in the data directory of a stopped node.
type ReplicaOnDisk struct {
	raftnode.ReplicaOnDisk
	Marked   string // why the node has set it aside; empty: it has not
	Broken   string // why no node could open it; empty: one can
	Unmarked bool   // a recovery has let it open although it was set aside
	Suspect  bool   // it stays open although it may be damaged
	Joining  bool   // it was being copied to the node
	Written  int64  // see fsm.Extent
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
		Unmarked: exists(filepath.Join(folder, "was-"+replica.DamagedFile)), Joining: exists(filepath.Join(folder, joinFile)),
		Suspect: exists(findingsIn(dir).path(id)),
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
			r.ReplicaOnDisk, r.Written = *found, state.Written
		}
	}
	if lasts(err) {
		r.Broken, err = err.Error(), nil
	}
	return r, err
}

// UnmarkOnDisk lets a node open a replica again that it has set aside as damaged.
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
func RecoverOnDisk(dir string, log wal.Log, id wal.GroupID, self string, entry raftnode.EntryID, voters, learners []string) error {
	folder := folderOnDisk(dir, id)
	if err := raftnode.RecoverOnDisk(log, id, folder, self, entry, voters, learners); err != nil {
		return err
	}
	if !exists(filepath.Join(folder, joinFile)) {
		return nil
	}
	return endJoin(folder) // the store continues with what has arrived
}

// MovedOnDisk is a replica that has moved away from a stopped node.
type MovedOnDisk struct {
	scrub.Moved
	Last     raftnode.EntryID // it was committed
	Position uint64           // of its last event
	Written  int64            // see fsm.Extent
}

// ListMovedOnDisk returns the replicas that have moved away, except those that are empty or cannot be
// opened. It changes nothing.
func ListMovedOnDisk(dir string) (all []MovedOnDisk, _ error) {
	moved, err := scrub.ListMoved(dir)
	if err != nil {
		return nil, err
	}
	for _, m := range moved {
		folder, found := filepath.Join(dir, m.Folder), MovedOnDisk{Moved: m}
		state, err := fsm.ExtentOnDisk(filepath.Join(folder, replica.StateFile), m.Group.Store, m.Group.Incarnation)
		if err == nil {
			found.Last, err = raftnode.EndOnDisk(folder, raftnode.EntryID{Index: state.Applied, Term: state.Term})
		}
		if err != nil && !lasts(err) {
			return nil, err
		}
		if err == nil && state.Applied > 0 {
			found.Position, found.Written = state.Position, state.Written
			all = append(all, found)
		}
	}
	return all, nil
}

// SetAsideOnDisk moves a replica to removed/ and forgets its log, so that the node gets a new one from the
// others. After a crash it is to be done again.
//
// The folder stays, and is marked first: a first member without one would begin an empty store.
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
	if err := move(replica.DamagedFile); err != nil && !errors.Is(err, fs.ErrNotExist) { // last: it warns of the others
		return err
	}
	return errors.Join(disk.SyncDir(to), disk.SyncDir(filepath.Dir(to)), disk.SyncDir(from))
}

// BringBackOnDisk is RecoverOnDisk for a replica that has moved away, and makes it the node's own again.
// moved is its folder within dir, which is renamed last. SetAsideOnDisk comes first, also after a crash.
func BringBackOnDisk(dir string, log wal.Log, id wal.GroupID, moved, self string, entry raftnode.EntryID, voters, learners []string) error {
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

// ConfigOnDisk returns the events of the store config that a stopped node's disk has, committed or
// not. It works on a copy of the state file.
func ConfigOnDisk(dir string, log wal.Log) (events []api.Event, err error) {
	id := wal.GroupID{Store: 0, Incarnation: 1}
	folder := folderOnDisk(dir, id)
	copied, err := os.MkdirTemp("", "quorate-config-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(copied)
	path := filepath.Join(copied, replica.StateFile)
	if err := copyFile(path, filepath.Join(folder, replica.StateFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	var failed error
	machine, err := fsm.Open(fsm.Config{Path: path, Store: id.Store, Incarnation: id.Incarnation, OnFatal: func(err error) { failed = err }, OnDirty: func() {}})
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
