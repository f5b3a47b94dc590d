package fsm

import (
	"errors"
	"fmt"
)

// A step of scavenging needs room before it frees any: even if it reuses free pages, those may be holes. A commit that
// fails ends the node, so the room is checked first.

// tightDisk is the free space below which freed pages are given back before each step.
const tightDisk = 64 << 20

var (
	errNoRoom       = errors.New("the disk is too full to remove deleted events; free some space on it")
	errStepTooLarge = fmt.Errorf("%w", errNoRoom) // a step with fewer events may fit
)

func (s *sweep) isTight() bool {
	free, total := s.space()
	return total > 0 && free < tightDisk
}

// makeRoom gives back what the earlier steps have freed, if the disk is nearly full. sweep.mu is held.
func (f *FSM) makeRoom() {
	for more := f.sweep.isTight(); more; {
		_, more, _ = f.giveBack() // if it fails, the steps become smaller
	}
}

// checkRoom fails unless the disk has room for the cuts, which rewrite pages of the given size. The file is acquired.
func (f *FSM) checkRoom(cuts []cut, pages int) error {
	free, total := f.sweep.space()
	stats := f.db.Stats()
	need, growth := pages+8*(stats.FreePageN+stats.PendingPageN), 0 // each commit writes the free list
	for _, c := range cuts {
		need, growth = need+len(c.stub), growth+c.growth
	}
	switch pinned := stats.PendingPageN * f.db.Info().PageSize; {
	case total == 0:
	case free < tightDisk && uint64(pinned) > free:
		return fmt.Errorf("%w, or wait for a long read to end", errNoRoom)
	case growth > 0 && free < min(tightDisk, total/8):
		return errNoRoom
	case uint64(need) > free/4:
		return errStepTooLarge
	}
	return nil
}

// growthOf estimates by how much a stub grows the file. It is longer than a reference, and a hole among the bodies may
// free no page.
func growthOf(position uint64, stored, stub []byte) int {
	ref, _ := referenceOf(position, stored)
	return len(stub) - len(stored) - int(ref.length/2)
}

// isUnwritten reports whether the error has left the file as it was.
func isUnwritten(err error) bool { return errors.Is(err, errLeftAlone) || errors.Is(err, errNoRoom) }
