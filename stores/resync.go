package stores

import "context"

// Resync brings every replica of this node up to date with its store's leader. It is for a disk that
// has gone back in time: its notes say that stores sleep which were written to since, and no other
// node knows that it lacks anything. It returns when all have caught up, or with ctx's error. left
// is told how many have not.
//
// The stores are those of the last Reconcile and Follow. One without a leader is tried again.
func (m *Manager) Resync(ctx context.Context, left func(int)) error {
	m.mu.Lock()
	for _, sl := range m.byID {
		if sl.here && !sl.wants.has(stale) {
			m.stale[sl] = true
			m.wantLocked(sl, stale)
		}
	}
	m.mu.Unlock()
	return m.caughtUp.Wait(ctx, func() bool {
		m.mu.Lock()
		n := len(m.stale)
		m.mu.Unlock()
		left(n)
		return n == 0
	})
}

// catchUp is the step after which the replica has all that was acknowledged before it.
func (m *Manager) catchUp(ctx context.Context, s *Store) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	if s.Group.LinearizableRead(ctx) != nil {
		return
	}
	m.mu.Lock()
	m.caughtUpLocked(s.slot)
	m.mu.Unlock()
	if s.usage.background.Load() { // it need not stay awake for this
		s.usage.request(inTheWayAfter)
		s.Group.RequestSleep(0)
	}
}
