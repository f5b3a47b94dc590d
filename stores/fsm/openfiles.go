package fsm

import (
	"cmp"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
)

// A machine whose file is open, or about to be, has a place, and there are Bounds.Files of them.

// restAtOnce is the part of all places that is freed when one is needed: to look for them costs a
// look at all machines.
const restAtOnce = 128

// acquirePlace gives the machine a place, unless it has one. If none is left, the least recently used
// machines rest; it waits only while all are in use. Prior gets a place beyond the bound. Call opened
// after the attempt to open the file: it releases the place if the file is closed.
//
// The caller holds no slot, and no lock of the machine but waking: making room may need a flush.
func (f *FSM) acquirePlace() (opened func()) {
	s := f.cfg.Shared
	if s == nil {
		return func() {}
	}
	if !f.cfg.Prior {
		s.granting.Lock()
		for n := max(1, s.bounds.Files/restAtOnce); s.fullWithout(f); {
			if unused := s.unused.Next(); !s.makeRoom(n) && s.fullWithout(f) {
				<-unused
			}
		}
		defer s.granting.Unlock()
	}
	f.lastUse.Store(s.opens.Add(1))
	s.setPlace(f, true)
	return func() {
		f.file.RLock()
		defer f.release()
		s.setPlace(f, f.db != nil)
	}
}

// fullWithout reports whether other machines have all places.
func (s *Shared) fullWithout(f *FSM) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return !s.open[f] && len(s.open) >= s.bounds.Files
}

// setPlace notes whether the machine has a place.
func (s *Shared) setPlace(f *FSM, has bool) {
	if s == nil {
		return
	}
	s.mu.Lock()
	if s.open[f] = true; !has {
		delete(s.open, f)
	}
	s.mu.Unlock()
	s.unused.Notify()
}

// notifyUnused tells acquirePlace that a use of some machine has ended.
func (s *Shared) notifyUnused() {
	if s != nil {
		s.unused.Notify()
	}
}

// makeRoom makes up to n machines rest, and reports whether one did. The caller has no slot, and no
// file is locked.
func (s *Shared) makeRoom(n int) bool { return s.rest(n) > 0 || s.flushAndRest(n) > 0 }

// byUse returns the machines that have a place, those that were used the least recently first.
func (s *Shared) byUse() []*FSM {
	type use struct {
		f    *FSM
		used uint64
	}
	s.mu.Lock()
	all := make([]use, 0, len(s.open))
	for f := range s.open {
		all = append(all, use{f, f.lastUse.Load()})
	}
	s.mu.Unlock()
	slices.SortFunc(all, func(a, b use) int { return cmp.Compare(a.used, b.used) })
	list := make([]*FSM, len(all))
	for i := range all {
		list[i] = all[i].f
	}
	return list
}

// rest makes so many machines rest that have nothing to flush and are not in use, those that were
// used the least recently first, and returns how many it found.
func (s *Shared) rest(n int) (rested int) {
	if s == nil {
		return 0
	}
	for _, f := range s.byUse() {
		if rested == n {
			break
		}
		if f.restNow() {
			rested++
		}
	}
	return rested
}

// flushAndRest makes so many machines rest that are not in use, whether or not they have something
// to flush, those that were used the least recently first, and returns how many it found. It flushes
// as many side by side as may be.
func (s *Shared) flushAndRest(n int) (rested int) {
	if s == nil {
		return 0
	}
	for some := range slices.Chunk(s.byUse(), min(n, s.bounds.Flushes)) {
		var closed atomic.Int64
		var wg sync.WaitGroup
		for _, f := range some {
			wg.Go(func() { // ends with the flush
				if f.Flush() == nil && f.restNow() {
					closed.Add(1)
				}
			})
		}
		wg.Wait()
		if rested += int(closed.Load()); rested >= n {
			break
		}
	}
	return rested
}

// restNow reports whether it closed the machine's file. It does not wait.
func (f *FSM) restNow() bool {
	_, closed, err := f.rest()
	if err != nil {
		f.cfg.Logger.Error("a state file was not closed cleanly", "error", err)
	}
	return closed
}

// sparing opens, and does so again while there is no descriptor left and spare finds one.
func sparing(spare func() bool, open func() error) error {
	err := open()
	for noDescriptor(err) && spare() {
		err = open()
	}
	return err
}

// noDescriptor reports whether a file was not opened because the process, or the system, has too
// many open. Then it helps that another machine rests.
func noDescriptor(err error) bool {
	return errors.Is(err, syscall.EMFILE) || errors.Is(err, syscall.ENFILE)
}

// spare frees a descriptor, and reports whether it could.
func (s *Shared) spare() bool { return s.makeRoom(1) }
