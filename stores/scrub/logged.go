package scrub

import (
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"

	"github.com/quorate/quorate/internal/base/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
)

// loggedFile is in a deleted store's folder if the replica's log had erasures that its state lacked. Those may have
// been acknowledged.
const loggedFile = "logged.json"

type logged struct {
	Format   int    `json:"format"`
	Erasures uint64 `json:"erasures"` // at most, with those of the state
}

const unknownErasures = math.MaxUint64

// NoteLogged must be called before the log of a deleted store is dropped. dir is the folder of its closed replica.
func NoteLogged(node *raftnode.Node, id wal.GroupID, dir string) error {
	state, err := fsm.ScrubStateOnDisk(filepath.Join(dir, stateFile), node.ServerID())
	if err != nil { // no list relies on this folder
		return nil
	}
	most := state.Gone.Erasures
	err = node.EachCommand(id, state.Applied, func(entry []byte) error {
		n, err := fsm.CountErasures(entry)
		most += n
		return err
	})
	if err != nil {
		most = unknownErasures
	} else if most == state.Gone.Erasures {
		return nil
	}
	return disk.WriteJSON(filepath.Join(dir, loggedFile), logged{Format: 1, Erasures: most})
}

// loggedIn returns the number that NoteLogged has left in a folder, or 0.
func (s *Scrubber) loggedIn(folder string) uint64 {
	raw, err := os.ReadFile(filepath.Join(s.Dir, folder, loggedFile))
	var l logged
	if !errors.Is(err, fs.ErrNotExist) && (err != nil || json.Unmarshal(raw, &l) != nil) {
		return unknownErasures
	}
	return l.Erasures
}
