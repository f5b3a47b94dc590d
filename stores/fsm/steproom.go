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
	// ErrNoRoom means that scavenging waits. The FSM keeps running.
	ErrNoRoom       = errors.New("the disk is too full to remove deleted events; free some space on it")
	errStepTooLarge = fmt.Errorf("%w", ErrNoRoom) // a step with fewer events may fit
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
	need, most := pages+8*(stats.FreePageN+stats.PendingPageN), free/4 // each commit writes the free list
	for _, c := range cuts {
		need += len(c.stub)
	}
	if len(cuts) == 1 { // no step is smaller
		most = free / 4 * 3
	}
	switch pinned := stats.PendingPageN * f.db.Info().PageSize; {
	case total == 0:
	case free < tightDisk && uint64(pinned) > free:
		return fmt.Errorf("%w, or wait for a long read to end", ErrNoRoom)
	case uint64(need) > most:
		return errStepTooLarge
	}
	return nil
}

// mayGrow reports whether the disk has room for stubs that are longer than their events. The log needs the rest.
func (s *sweep) mayGrow() bool {
	free, total := s.space()
	return free >= min(16<<20, total/12)
}

func grow(cuts []cut) bool {
	growth := 0
	for _, c := range cuts {
		growth += c.growth
	}
	return growth > 0
}

// growthOf estimates by how much a stub grows the file. It is longer than a reference, and a hole among the bodies may
// free no page.
func growthOf(position uint64, stored, stub []byte) int {
	ref, _ := referenceOf(position, stored)
	return len(stub) - len(stored) - int(ref.length/2)
}

// isUnwritten reports whether the error has left the file as it was.
func isUnwritten(err error) bool { return errors.Is(err, errLeftAlone) || errors.Is(err, ErrNoRoom) }
