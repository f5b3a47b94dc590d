package stores

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/timing"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
)

// A store that nobody uses is closed on all its nodes. Its leader's node decides; wake.go opens it
// again. See DESIGN.md, "Stores that sleep".
const (
	sleepAfter = time.Minute
	// Beyond manyStores it is sleepSooner: Go gives back little of what many open ones have taken.
	manyStores  = 100
	sleepSooner = 10 * time.Second
	dozeFor     = time.Second // after its last read, a replica stays open while its store sleeps
	sweepEvery  = time.Second
	tiredAfter  = 100 * time.Millisecond // see usage.tired

	sleepsAtOnce = 32
)

// usage is what decides when a replica sleeps.
type usage struct {
	last  atomic.Int64 // the timing.Moment of the last use
	holds atomic.Int32 // see Store.KeepAwake
	chore atomic.Bool  // it was opened for no request, and counts in alarms.chores
	tired atomic.Bool  // a member is short of files, or has other chores
	tries atomic.Bool  // to fall asleep; guards again
	again time.Time    // no try before

	position uint64        // when it was opened
	applied  atomic.Uint64 // see noticeWrites
	slept    atomic.Bool   // it is closed for sleep; set before waits.gone is closed
	closed   chan struct{} // closed when that is done
	// leftOut: the store sleeps without this replica, which has no room to catch up. It has no note and
	// sets no alarm. The other members wake the store when there is room.
	leftOut atomic.Bool
}

// Use keeps the store awake for a while, or open for reads if it sleeps.
func (s *Store) Use() { s.usage.last.Store(int64(timing.Now())) }

// KeepAwake is a use that lasts until done is called.
func (s *Store) KeepAwake() (done func()) {
	s.usage.holds.Add(1)
	return func() {
		s.Use()
		s.usage.holds.Add(-1)
	}
}

func (s *Store) unused() time.Duration {
	if s.usage.holds.Load() > 0 {
		return -1
	}
	return timing.Now().Since(timing.Moment(s.usage.last.Load()))
}

// Asleep reports whether the store sleeps: this replica is open for reads only, or was closed.
func (s *Store) Asleep() bool { return s.group.Dozes() || s.usage.slept.Load() }

// Slept reports whether this replica was closed for sleep. Manager.Wait opens it again.
func (s *Store) Slept() bool { return s.usage.slept.Load() }

// SleepStats counts a node's replicas, without that of config.
type SleepStats struct {
	Awake, Asleep int
	Wakes, Sleeps uint64
	WakeTimes     *timing.Histogram // from a request at this node until the store has a leader
}

// Sleep returns how many replicas sleep, and how often they woke.
func (m *Manager) Sleep() SleepStats {
	m.mu.Lock()
	defer m.mu.Unlock()
	st := m.stats
	st.Asleep = len(m.dormant)
	for name, s := range m.stores {
		if s.Asleep() {
			st.Asleep++
		} else if name != api.ConfigStore {
			st.Awake++
		}
	}
	return st
}

// sleepAfter returns how long a store is unused before it sleeps; below 0: it never does.
func (m *Manager) sleepAfter() time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(m.known) > manyStores {
		return cmp.Or(m.cfg.SleepAfter, sleepSooner)
	}
	return cmp.Or(m.cfg.SleepAfter, sleepAfter)
}

func (m *Manager) maySleep() bool {
	return m.cfg.SleepAfter >= 0 && (m.cfg.MaySleep == nil || m.cfg.MaySleep())
}

func (m *Manager) sweepEvery() time.Duration {
	if m.cfg.SleepAfter > 0 {
		return min(sweepEvery, max(m.cfg.SleepAfter/2, 10*time.Millisecond))
	}
	return sweepEvery
}

// sweepAll looks at the open replicas again and again, until the manager closes.
func (m *Manager) sweepAll() {
	every := m.sweepEvery()
	sleeps := newPool(sleepsAtOnce)
	defer sleeps.Wait()
	for pause := every; ; {
		select {
		case <-time.After(pause):
		case <-m.ctx.Done():
			return
		}
		if pause = every; m.sweep(sleeps) {
			pause = min(every, tiredAfter)
		}
	}
}

// sweep has the stores fall asleep whose time it is. It reports whether the node is short of files.
func (m *Manager) sweep(sleeps *pool) (short bool) {
	after, may, queued := m.sleepAfter(), m.maySleep(), m.alarms.queued()
	open := slices.DeleteFunc(m.open(), func(s *Store) bool { return s.Name() == api.ConfigStore })
	for _, s := range open {
		m.noticeWrites(s)
	}
	tooMany := len(open) - int(m.files.Load())/2
	if tooMany > 0 {
		slices.SortFunc(open, func(a, b *Store) int { return cmp.Compare(a.usage.last.Load(), b.usage.last.Load()) })
	}
	for i, s := range open {
		unused := after
		if s.Asleep() {
			unused = dozeFor
		}
		inTheWay := i < tooMany || queued && s.usage.chore.Load() && s.unused() >= sweepEvery
		if s.usage.tired.Swap(false) || inTheWay {
			unused = min(unused, tiredAfter)
		}
		switch {
		case s.unused() < unused || m.ctx.Err() != nil:
		case s.Asleep() || may && s.Leadership().Role == raftnode.Serving:
			if s.usage.tries.CompareAndSwap(false, true) {
				sleeps.Go(func() { m.trySleep(s, unused) }) // ends with the members' answers
			}
		case may && inTheWay:
			s.group.Tire()
		}
	}
	return tooMany > 0 && may
}

// noticeWrites counts what was applied since the last call as a use, and returns how far that is.
func (m *Manager) noticeWrites(s *Store) (applied uint64) {
	if applied = s.Applied(); s.usage.applied.Swap(applied) != applied {
		s.Use()
		if s.machine.LastPosition() != s.usage.position { // a chore has entries of its own
			m.alarms.endChore(s)
		}
	}
	return applied
}

// trySleep tries the more seldom the longer the store has been unused.
func (m *Manager) trySleep(s *Store, unused time.Duration) {
	defer s.usage.tries.Store(false)
	switch {
	case s.Asleep():
		if m.ready(s, unused) == nil {
			m.shelve(s, s.Asleep)
		}
	case time.Now().After(s.usage.again):
		if err := m.putToSleep(s, unused); err != nil {
			s.usage.again = time.Now().Add(min((s.unused()-unused)/2, sleepAfter))
			s.log.Debug("the store stays awake", "why", err)
		}
	}
}

var errUsed = errors.New("it is in use")

// putToSleep closes a store that this node leads, on all its nodes.
func (m *Manager) putToSleep(s *Store, unused time.Duration) error {
	applied := m.noticeWrites(s) // it may have waited long for its turn
	if !s.compareRest() {
		return errors.New("its replicas are being compared")
	}
	if err := m.ready(s, unused); err != nil {
		return err
	}
	sum, err := s.summarize()
	if err != nil {
		return err
	}
	if m.isDue(s.Name(), sum, unused) {
		return errors.New("something is due soon")
	}
	note, err := s.group.AskSleep(m.ctx, unused)
	if err != nil {
		return err
	}
	note.Owner = sum.encode()
	if m.cfg.Withdraw != nil {
		undo, err := m.cfg.Withdraw(s)
		defer undo()
		if err != nil {
			return err
		}
	}
	if !m.shelve(s, func() bool {
		return note.Applied == applied && s.unused() >= unused && s.subscriptions.quiet() && s.group.FallAsleep(note)
	}) {
		return errUsed
	}
	return nil
}

// ready returns nil when the replica has nothing to do, and its state file has all that is applied.
func (m *Manager) ready(s *Store, unused time.Duration) error {
	m.mu.Lock()
	doubted := m.doubts[s.Name()] != nil
	m.mu.Unlock()
	switch {
	case s.unused() < unused || !s.subscriptions.quiet() || s.keySets.any():
		return errUsed
	case doubted || m.errands.has(s.spec.group()):
		return errors.New("its replica is being checked or moved")
	case m.scrubs(s) || !s.Asleep() && !s.machine.Tidy():
		return errors.New("what is gone is being taken out of its files")
	}
	return s.machine.Flush()
}

// shelve closes a replica so that it can be woken, if it still may. may is called with mu held, while
// no entry is begun.
func (m *Manager) shelve(s *Store, may func() bool) bool {
	defer m.alone(s.spec)()
	resume := s.batcher.pause()
	m.mu.Lock()
	ok := m.stores[s.Name()] == s && !m.closed && m.known[s.Name()].ID == s.spec.ID && may()
	if ok {
		if !s.Asleep() {
			m.stats.Sleeps++
		}
		s.usage.slept.Store(true)
		delete(m.stores, s.Name())
		m.dormant[s.spec.ID] = true
		m.unlisted++
		defer m.listedOrClosed()
		m.announceLocked()
	}
	m.mu.Unlock()
	if !ok {
		resume()
		return false
	}
	m.closing(s, false)
	s.group.Close() // first: writes that have come meanwhile are refused, and wake the store
	resume()
	err := s.close()
	if err != nil || s.aside.Load() { // it is opened again, which shows what is wrong
		err = errors.Join(err, m.cfg.Node.ForgetNote(s.spec.group()))
	}
	if err != nil {
		s.log.Error("a replica that falls asleep is not closed cleanly", "error", err)
	}
	m.mu.Lock()
	spec := m.known[s.Name()]
	m.mu.Unlock()
	if !s.usage.leftOut.Load() || err != nil {
		m.sleepsOn(spec, false)
	}
	close(s.usage.closed)
	return true
}

// sleeper is the manager as the Raft node sees it.
type sleeper struct{ *Manager }

var _ raftnode.Sleeper = sleeper{}

// name returns the name of the group's store, or nothing.
func (m sleeper) name(id wal.GroupID) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.names[id.Store]
}

func (m sleeper) store(id wal.GroupID) (*Store, bool) {
	s, ok := m.Get(m.name(id))
	return s, ok && s.spec.group() == id
}

func (m sleeper) Wake(id wal.GroupID) bool { return m.Rouse(m.name(id)) }

// Ready asks for half of the time only: a follower notices a write a moment after its leader.
func (m sleeper) Ready(id wal.GroupID, unused time.Duration) error {
	s, ok := m.store(id)
	if !ok || !m.maySleep() {
		return errors.New("this node keeps the store awake")
	}
	return m.ready(s, unused/2)
}

func (m sleeper) Sleep(id wal.GroupID, note *raftnode.Note) {
	s, ok := m.store(id)
	sum, err := decodeSummary(note.Owner)
	switch {
	case !ok || err != nil || m.ready(s, 0) != nil:
	case slices.Contains(note.Absent, s.self):
		leftOut := m.Spent()
		m.shelve(s, func() bool {
			s.usage.leftOut.Store(leftOut)
			return leftOut
		})
	default:
		sum.Scrub = s.scrubDue()
		s.measure(sum)
		note.Owner = sum.encode()
		m.shelve(s, func() bool { return s.group.FallAsleep(note) })
	}
}

func (m sleeper) Spent() bool { return m.Disk().spent() }

func (m sleeper) Tire(id wal.GroupID) {
	if s, ok := m.store(id); ok {
		s.usage.tired.Store(true)
	}
}

func (m sleeper) MayLead(id wal.GroupID) bool {
	return m.cfg.MayLead == nil || m.cfg.MayLead(m.name(id))
}
