package stores

import (
	"context"
	"errors"

	"github.com/quorate/quorate/stores/replica"
)

// Open is like Follow for one store, but also wakes the store and returns it. A store that cannot be opened
// is listed by Failures, and is retried unless the failure is permanent. Open returns ErrElsewhere while the
// replica is being copied.
func (m *Manager) Open(spec replica.Spec) (*Store, error) {
	m.Follow([]replica.Spec{spec}, nil)
	m.WakeAsync(spec.Name)
	m.mu.Lock()
	defer m.mu.Unlock()
	sl := m.slots[spec.Name]
	if sl == nil {
		return nil, ErrElsewhere
	}
	switch err := m.awaitLocked(context.Background(), sl, func() bool { return !sl.wants.has(wakeForMember) }); {
	case err != nil:
		return nil, err
	case sl.phase.serves():
		return sl.open, nil
	case sl.phase == failed || sl.phase == damaged:
		return nil, sl.failure.Err
	}
	return nil, ErrElsewhere
}

// OpenOrCopy is Open for the config store, on which all other stores depend. If the replica is damaged or
// missing, OpenOrCopy waits until it has been copied from other nodes.
func (m *Manager) OpenOrCopy(ctx context.Context, spec replica.Spec) (*Store, error) {
	s, err := m.Open(spec)
	if comes := errors.Is(err, ErrElsewhere) || IsDamage(err) && m.repairer.irreparable(spec) == ""; !comes {
		return s, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	sl := m.slots[spec.Name]
	if err := m.awaitLocked(ctx, sl, func() bool { return sl.phase == awake }); err != nil {
		return nil, err
	}
	return sl.open, nil
}

// open opens the slot's replica, and enters the resulting phase. With mayOpenReadOnly it does not wake a
// sleeping store. It returns nil after a failure.
func (m *Manager) open(sl *slot, spec replica.Spec, mayOpenReadOnly bool) *Store {
	s, err := openStore(m, sl, spec, mayOpenReadOnly)
	return m.list(sl, spec, s, err)
}

// list puts the result of openStore into the slot.
func (m *Manager) list(sl *slot, spec replica.Spec, s *Store, err error) *Store {
	m.mu.Lock()
	if err == nil {
		sl.open, err = s, s.Damage() // applying the first entries may have revealed damage
	}
	if err != nil {
		m.mu.Unlock()
		m.fail(sl, spec, err)
		return nil
	}
	sl.failure = nil
	switch {
	case s.silent.Load():
		m.enterLocked(sl, joining)
	case s.Asleep():
		m.enterLocked(sl, readOnly)
	default:
		if s.woke {
			m.stats.Wakes++
		}
		m.enterLocked(sl, awake)
	}
	m.placeLocked(sl) // the record may have changed meanwhile
	m.mu.Unlock()
	if !s.silent.Load() {
		m.scrubIfDue(s)
	}
	return s
}

// placeLocked applies the store's record to its open replica.
func (m *Manager) placeLocked(sl *slot) {
	s, moved := sl.open, false
	if !sl.isConfig() { // the config store has no record; see replica.Replica.Want
		moved = !s.Placed().SamePlaces(sl.spec)
		s.SetLimits(sl.spec.Limits)
		s.Place(sl.spec)
	}
	switch {
	case moved && sl.phase == readOnly:
		m.wantLocked(sl, wakeForMember|unconfirmed)
	case moved, sl.phase == awake && sl.spec.MayHaveLeft(m.cfg.Node.ServerID()):
		// The replica may have moved away and back.
		m.wantLocked(sl, unconfirmed)
	}
}

// reopen opens a replica that has failed or was repaired, or arranges for it to be copied from other nodes.
func (m *Manager) reopen(sl *slot, spec replica.Spec) {
	if !m.folders.joins(spec, m.cfg.Node.ServerID()) {
		m.open(sl, spec, false)
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.enterLocked(sl, expected)
	m.wantLocked(sl, admitted)
}

// fail records that the slot's replica could not be opened.
func (m *Manager) fail(sl *slot, spec replica.Spec, err error) {
	m.cfg.Logger.Error("store is not open on this node", "store", spec.Name, "error", err)
	joins := m.folders.joins(spec, m.cfg.Node.ServerID())
	m.mu.Lock()
	defer m.mu.Unlock()
	m.failLocked(sl, err, joins)
}

// failLocked enters the phase failed or damaged. The more often the replica has failed in a row, the
// longer it is until the next try.
func (m *Manager) failLocked(sl *slot, err error, joins bool) {
	wait := retryAfter
	if sl.failure != nil {
		wait = min(2*sl.failure.wait, retryAtMost)
	}
	sl.failure = &Failure{Err: err, joining: joins, wait: wait}
	if IsDamage(err) || sl.open != nil {
		m.enterLocked(sl, damaged)
	} else {
		m.enterLocked(sl, failed)
	}
}
