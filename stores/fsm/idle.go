package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	berrors "go.etcd.io/bbolt/errors"
)

// A machine that is not used rests: its file is closed, and with it go a file descriptor, the
// mapped pages and bbolt's own memory. What it has applied, and how many events and streams there
// are, stays in memory. The first who needs the file opens it again.

// ErrClosed is what a machine answers after Close.
var ErrClosed = berrors.ErrDatabaseNotOpen

// idleInfo is what Info and Backlogs say of a machine that rests, beside what is in memory anyway:
// while the file is closed it does not change.
type idleInfo struct {
	bytes     int64
	restoring bool
	err       error // it could not be told
	backlogs  []Backlog
}

// acquire locks the file for a reader or an applier, and opens it when the machine rests. Unless it
// fails, release ends the use. After Close it is ErrClosed.
func (f *FSM) acquire() (release func(), err error) {
	f.use()
	for {
		f.file.RLock()
		if f.db != nil {
			return f.release, nil
		}
		f.file.RUnlock()
		if err := f.wake(); err != nil {
			return nil, err
		}
	}
}

// acquireOpen is acquire for a flush. It returns nil when the file is closed: then everything that was
// applied before is in it, for neither Rest nor Close closes it otherwise.
func (f *FSM) acquireOpen() (release func()) {
	f.use()
	f.file.RLock()
	if f.db == nil {
		f.file.RUnlock()
		return nil
	}
	return f.release
}

// use notes that the file is needed.
func (f *FSM) use() {
	f.uses.Add(1)
	if s := f.cfg.Shared; s != nil {
		f.lastUse.Store(s.opens.Load())
	}
}

// release ends a use.
func (f *FSM) release() {
	f.file.RUnlock()
	f.cfg.Shared.notifyUnused()
}

// wake opens the file of a machine that rests. Where too many files are open, others rest first.
func (f *FSM) wake() error {
	f.waking.Lock() // so only a closed file is locked: a snapshot stream may hold an open one for long
	defer f.waking.Unlock()
	if !f.Resting() {
		return nil
	}
	defer f.acquirePlace()()
	return sparing(f.cfg.Shared.spare, f.openAgain)
}

// openAgain opens the file that Rest closed.
func (f *FSM) openAgain() error {
	f.file.Lock()
	defer f.file.Unlock()
	if f.closing() {
		return fmt.Errorf("state machine %s: %w", f.cfg.Path, ErrClosed)
	}
	file, err := openFile(f.cfg.Path, f.cfg)
	if err != nil {
		return err
	}
	f.mu.RLock()
	st := f.state
	f.mu.RUnlock()
	if file.st != st { // it was closed with all that is applied in it
		file.db.Close()
		return fmt.Errorf("%w: %s was at entry %d with %d events when it was closed, and is at entry %d with %d", ErrDamaged, f.cfg.Path,
			st.applied, st.position, file.st.applied, file.st.position)
	}
	f.db, f.reserved = file.db, file.reserved
	return nil
}

// Uses counts how often the file was needed. Whoever rests machines compares it with what it was
// some time ago.
func (f *FSM) Uses() uint64 { return f.uses.Load() }

// Resting reports whether the file is closed.
func (f *FSM) Resting() bool {
	f.file.RLock()
	defer f.release() // acquirePlace may have found the machine in use
	return f.db == nil
}

// Rest closes the file when nothing in memory is ahead of it and nobody reads it, and reports
// whether it is closed. It does not wait for those who use it.
func (f *FSM) Rest() (bool, error) {
	rests, _, err := f.rest()
	return rests, err
}

// rest is Rest that also reports whether the file was closed just now.
func (f *FSM) rest() (rests, closed bool, err error) {
	if !f.file.TryLock() {
		return false, false, nil
	}
	defer f.file.Unlock()
	f.mu.RLock()
	busy := f.dirty || f.frozen != nil || f.failed != nil || f.closed
	f.mu.RUnlock()
	if busy || f.db == nil {
		return f.db == nil, false, nil
	}
	f.applying.Lock()
	defer f.applying.Unlock()
	f.dropReader()
	f.rested.bytes, f.rested.restoring, f.rested.err = f.measure()
	f.rested.backlogs = nil
	if f.MayHaveSubscriptions() {
		f.rested.backlogs, _, _ = f.backlogs() // what cannot be read is told of when it is needed
	}
	db := f.db
	f.db = nil
	defer f.cfg.Shared.setPlace(f, false)
	if err := guard(db.Close); err != nil {
		return true, true, fmt.Errorf("close the state file %s: %w", f.cfg.Path, err)
	}
	return true, true, nil
}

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
