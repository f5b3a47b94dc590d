package stores

import "context"

// Resync brings every replica of this node up to date with its store's leader. It is for a disk that was
// reverted to an older state: its sleep records are outdated, and no other node knows that the disk lacks
// anything. It returns when all replicas have caught up, or with ctx's error. It calls left with the number
// that remain.
//
// The stores are those of the last Reconcile and Follow. A store without a leader is retried.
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

// catchUp is the step that waits until the replica has every write that was acknowledged before the step
// began.
func (m *Manager) catchUp(ctx context.Context, s *Store) {
	ctx, cancel := context.WithTimeout(ctx, askWait)
	defer cancel()
	if s.Group.LinearizableRead(ctx) != nil {
		return
	}
	m.mu.Lock()
	m.caughtUpLocked(s.slot)
	m.mu.Unlock()
	if s.usage.background.Load() { // the store was woken only to catch up, so it may sleep again
		s.usage.request(inTheWayAfter)
		s.Group.RequestSleep(0)
	}
}
