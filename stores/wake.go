package stores

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/raftnode"
)

// wakeAtMost is how long a wake counts against the bound of its class.
const wakeAtMost = 2 * time.Second

// Wake queues a wake of the store and waits for it, and reports whether the store was asleep. It does not
// wait for a leader. It returns ErrElsewhere if this node has no replica that could wake.
func (m *Manager) Wake(ctx context.Context, name string) (slept bool, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	sl := m.slots[name]
	slept = sl.sleeps()
	if slept {
		sl.writes++
		m.planLocked(sl)
		err = m.awaitLocked(ctx, sl, func() bool { return !sl.sleeps() })
		sl.writes--
		m.planLocked(sl)
	}
	switch {
	case err != nil && !errors.Is(err, raftnode.ErrClosed):
		return false, err
	case sl == nil || sl.phase != awake || sl.wants.has(dropped):
		return false, ErrElsewhere
	}
	sl.open.Use() // under mu, so that the replica cannot fall asleep meanwhile
	return slept, nil
}

// WakeAsync wakes a replica in the background, without waiting behind client requests, because its store is
// awake elsewhere. It reports whether the replica is awake or will be soon. A read-only replica is awake when
// WakeAsync returns.
func (m *Manager) WakeAsync(name string) bool {
	m.mu.Lock()
	sl := m.slots[name]
	m.mu.Unlock()
	return sl != nil && m.wakeAsync(sl)
}

func (m *Manager) wakeAsync(sl *slot) bool {
	m.mu.Lock()
	p, s := sl.phase, sl.open
	switch p {
	case readOnly:
		s.Group.Wake()
		s.Use()
		m.stats.Wakes++
		m.enterLocked(sl, awake)
		m.placeLocked(sl)
	case closed, opening, closing:
		m.wantLocked(sl, wakeForMember)
	case expected:
		m.wantLocked(sl, admitted)
	}
	m.mu.Unlock()
	if p == readOnly && m.cfg.OnArrived != nil {
		m.cfg.OnArrived(s)
	}
	// A closed manager opens nothing, and the members must not delay their election for it.
	return p == awake || p.sleeps() && !m.closed()
}

// wake runs the wake step. It returns nil if the replica has failed, or need not wake after all.
func (m *Manager) wake(t task) *Store {
	background := t.class == alarms || t.class == backlog
	if background && !t.wants.has(stale) {
		// Another node may already have done the work that this wake was for.
		if n := m.sleepRecords.read(t.spec); n != nil && !m.sleepRecords.mustWake(n) {
			m.mu.Lock()
			if t.slot.phase == opening {
				m.enterLocked(t.slot, closed)
			}
			m.mu.Unlock()
			m.sleepRecords.setAlarms(t.slot, t.spec, n)
			return nil
		}
	}
	s := t.store
	if s == nil {
		s = m.open(t.slot, t.spec, false)
	} else if !m.wakeAsync(t.slot) {
		return nil
	}
	if s != nil && background && !m.sleepRecords.policy().keepsAwake() && !s.usage.background.Swap(true) {
		m.background.Add(1)
	}
	return s
}

// awaitLeader returns when a store that was woken has a leader, or cannot have one soon.
func (m *Manager) awaitLeader(s *Store, since time.Time) {
	ctx, cancel := context.WithTimeout(m.ctx, wakeAtMost)
	defer cancel()
	if view, _ := s.WaitLeadership(ctx, func(l raftnode.Leadership) bool {
		return l.Leader != "" || s.CutOff()
	}); view.Leader != "" {
		m.stats.WakeTimes.Observe(time.Since(since))
	}
}

// endBackground takes the replica out of load.background.
func (m *Manager) endBackground(s *Store) {
	if s.usage.background.Swap(false) {
		m.background.Add(-1)
	}
}
