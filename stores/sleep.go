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
	"github.com/quorate/quorate/stores/replica"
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
	chore atomic.Bool // it was opened for no request, and counts in alarms.chores
	tired atomic.Bool // a member is short of files, or has other chores
	tries atomic.Bool // to fall asleep; guards again
	again time.Time   // no try before

	applied atomic.Uint64 // see noticeWrites
	// leftOut: the store sleeps without this replica, which has no room to catch up. It has no note and
	// sets no alarm. The other members wake the store when there is room.
	leftOut atomic.Bool
}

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
		slices.SortFunc(open, func(a, b *Store) int { return cmp.Compare(b.Unused(), a.Unused()) })
	}
	for i, s := range open {
		unused := after
		if s.Asleep() {
			unused = dozeFor
		}
		inTheWay := i < tooMany || queued && s.usage.chore.Load() && s.Unused() >= sweepEvery
		if s.usage.tired.Swap(false) || inTheWay {
			unused = min(unused, tiredAfter)
		}
		switch {
		case s.Unused() < unused || m.ctx.Err() != nil:
		case s.Asleep() || may && s.Leadership().Role == raftnode.Serving:
			if s.usage.tries.CompareAndSwap(false, true) {
				sleeps.Go(func() { m.trySleep(s, unused) }) // ends with the members' answers
			}
		case may && inTheWay:
			s.Group.Tire()
		}
	}
	return tooMany > 0 && may
}

// noticeWrites counts what was applied since the last call as a use, and returns how far that is.
func (m *Manager) noticeWrites(s *Store) (applied uint64) {
	if applied = s.Applied(); s.usage.applied.Swap(applied) != applied {
		s.Use()
		if s.Machine.LastPosition() != s.OpenedAt.Position { // a chore has entries of its own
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
			s.usage.again = time.Now().Add(min((s.Unused()-unused)/2, sleepAfter))
			s.Log.Debug("the store stays awake", "why", err)
		}
	}
}

var errUsed = errors.New("it is in use")

// putToSleep closes a store that this node leads, on all its nodes.
func (m *Manager) putToSleep(s *Store, unused time.Duration) error {
	applied := m.noticeWrites(s) // it may have waited long for its turn
	if !s.CompareRest() {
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
	note, err := s.Group.AskSleep(m.ctx, unused)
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
		return note.Applied == applied && s.Unused() >= unused && s.Quiet() && s.Group.FallAsleep(note)
	}) {
		return errUsed
	}
	return nil
}

// ready returns nil when the replica has nothing to do, and its state file has all that is applied.
func (m *Manager) ready(s *Store, unused time.Duration) error {
	switch {
	case s.Unused() < unused || !s.Quiet() || s.InBackup():
		return errUsed
	case s.InDoubt() || m.errands.has(s.Spec().Group()):
		return errors.New("its replica is being checked or moved")
	case m.scrubs(s) || !s.Asleep() && !s.Machine.Tidy():
		return errors.New("what is gone is being taken out of its files")
	}
	return s.Machine.Flush()
}

// shelve closes a replica so that it can be woken, if it still may. may is called with mu held, while
// no entry is begun.
func (m *Manager) shelve(s *Store, may func() bool) bool {
	defer m.alone(s.Spec())()
	resume := s.PauseWrites()
	m.mu.Lock()
	ok := m.stores[s.Name()] == s && !m.closed && m.known[s.Name()].ID == s.Spec().ID && may()
	if ok {
		if !s.Asleep() {
			m.stats.Sleeps++
		}
		s.BeginClose(replica.Sleeping)
		delete(m.stores, s.Name())
		m.dormant[s.Spec().ID] = true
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
	s.Group.Close() // first: writes that have come meanwhile are refused, and wake the store
	resume()
	err := s.close(true)
	if err != nil || s.Damage() != nil { // it is opened again, which shows what is wrong
		err = errors.Join(err, m.cfg.Node.ForgetNote(s.Spec().Group()))
	}
	if err != nil {
		s.Log.Error("a replica that falls asleep is not closed cleanly", "error", err)
	}
	m.mu.Lock()
	spec := m.known[s.Name()]
	m.mu.Unlock()
	if !s.usage.leftOut.Load() || err != nil {
		m.sleepsOn(spec, false)
	}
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
	return s, ok && s.Spec().Group() == id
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
	case slices.Contains(note.Absent, m.cfg.Node.ServerID()):
		leftOut := m.Spent()
		m.shelve(s, func() bool {
			s.usage.leftOut.Store(leftOut)
			return leftOut
		})
	default:
		sum.Scrub = s.scrubDue()
		s.measure(sum)
		note.Owner = sum.encode()
		m.shelve(s, func() bool { return s.Group.FallAsleep(note) })
	}
}

func (m sleeper) Spent() bool { return m.DataDisk.Now().Spent() }

func (m sleeper) Tire(id wal.GroupID) {
	if s, ok := m.store(id); ok {
		s.usage.tired.Store(true)
	}
}

func (m sleeper) MayLead(id wal.GroupID) bool {
	return m.cfg.MayLead == nil || m.cfg.MayLead(m.name(id))
}
