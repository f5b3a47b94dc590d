package stores

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// Salvage is what can be read of a replica on a stopped node's disk: its state, and the entries of its log, committed
// or not.
type Salvage struct {
	*fsm.Salvage
	// Lacks says why the last writes may be missing. It is nil if the whole log was applied.
	Lacks error
	// Marked says why the node has set the replica aside, if it has.
	Marked string
	// Differs is set if other replicas may have had other data, so that even sound events may be wrong.
	Differs bool
}

// SalvageOnDisk opens a replica, even if its node has set it aside, and changes nothing. The error is fs.ErrNotExist if
// the replica has no state file.
func SalvageOnDisk(dir string, log wal.Log, id wal.GroupID) (*Salvage, error) {
	found, err := ReadOnDisk(dir, log, id)
	if err != nil {
		return nil, err
	}
	folder := folderOnDisk(dir, id)
	state, err := fsm.OpenSalvage(filepath.Join(folder, replica.StateFile), id.Store, id.Incarnation)
	if err != nil {
		return nil, err
	}
	s := &Salvage{Salvage: state, Marked: found.Marked, Differs: hasDiffered(folder) || isDoubted(dir, id)}
	if found.Broken != "" { // there may be a gap between the state and the log
		s.Lacks = fmt.Errorf("its log was left out (%s)", found.Broken)
		return s, nil
	}
	err = raftnode.ReplayOnDisk(log, id, folder, state)
	switch entries, why := state.Unapplied(); {
	case why != nil:
		s.Lacks = fmt.Errorf("at least %s in its log could not be applied (%w)", english.Count(entries, "write"), why)
	case err != nil:
		s.Lacks = fmt.Errorf("its log was not applied to the end (%w)", err)
	case found.Joining:
		s.Lacks = errors.New("it was still being copied to this node")
	case state.MayBeHalfRestored():
		s.Lacks = errors.New("damage hides whether a restore of it was finished")
	}
	return s, nil
}

// isDoubted reports whether a comparison may have found that the replicas differ, without a majority.
func isDoubted(dir string, id wal.GroupID) bool {
	found, err := findingsIn(dir).read(id)
	return found.Doubt || err != nil && !errors.Is(err, fs.ErrNotExist)
}
