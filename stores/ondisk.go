package stores

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// This file looks at the stores of a node that does not run.

// ReplicaOnDisk is a store's replica in the data directory of a stopped node.
type ReplicaOnDisk struct {
	raftnode.ReplicaOnDisk
	Marked string // why the node has set it aside; empty: it has not
	Broken string // why no node could open it; empty: one can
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
	r := new(ReplicaOnDisk)
	reason, err := os.ReadFile(filepath.Join(folder, replica.DamagedFile))
	if err == nil {
		r.Marked = strings.TrimSpace(string(reason))
		if r.Marked == "" {
			r.Marked = "it does not say why"
		}
	} else if !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	applied, err := fsm.AppliedOnDisk(filepath.Join(folder, replica.StateFile), id.Store, id.Incarnation)
	if err == nil {
		var found *raftnode.ReplicaOnDisk
		if found, err = raftnode.ReadOnDisk(log, id, folder, applied); err == nil {
			r.ReplicaOnDisk = *found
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
	return raftnode.RecoverOnDisk(log, id, folderOnDisk(dir, id), self, entry, voters, learners)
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
