package stores

import (
	"context"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/watch"
)

const (
	resyncWait  = 10 * time.Second // for one replica, in one round
	resyncAgain = time.Second      // between two rounds, doubled up to reopenAtMost
)

// stale are the replicas that Resync has yet to bring up to date.
type stale struct {
	mu    sync.Mutex
	names map[string]bool
}

func (s *stale) set(names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.names = make(map[string]bool, len(names))
	for _, name := range names {
		s.names[name] = true
	}
}

// remove tells left how many remain.
func (s *stale) remove(name string, left func(int)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.names, name)
	left(len(s.names))
}

// some returns limit of them at most.
func (s *stale) some(limit int) (names []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.names {
		if names = append(names, name); len(names) == limit {
			break
		}
	}
	return names
}

// Resync brings every replica of this node up to date with its store's leader. It is for a disk that
// has gone back in time: its notes say that stores sleep which were written to since, and no other
// node knows that it lacks anything. It returns when all have caught up, or with ctx's error. left
// is told how many have not.
//
// The stores are those of the last Reconcile and Follow. One without a leader is tried again.
func (m *Manager) Resync(ctx context.Context, left func(int)) error {
	m.mu.Lock()
	var names []string
	for name, spec := range m.known {
		if m.here(spec) {
			names = append(names, name)
		}
	}
	m.mu.Unlock()
	m.stale.set(names)
	left(len(names))
	for pause := resyncAgain; ; pause = min(2*pause, reopenAtMost) {
		round := newPool(wakesAtOnce)
		for _, name := range names {
			if err := m.awaitFewChores(ctx); err != nil {
				break
			}
			round.Go(func() { // ends after resyncWait
				if m.resync(ctx, name) {
					m.stale.remove(name, left)
				}
			})
		}
		round.Wait()
		if names = m.stale.some(len(names)); len(names) == 0 {
			return nil
		}
		if err := watch.Pause(ctx, pause); err != nil {
			return err
		}
	}
}

// awaitFewChores waits until another store may be woken for no request, chorePause at most.
func (m *Manager) awaitFewChores(ctx context.Context) error {
	wait, cancel := context.WithTimeout(ctx, chorePause)
	defer cancel()
	watch.Poll(wait, chorePause/10, func() bool { return m.chores() < maxChores })
	return ctx.Err()
}

// resync reports whether the replica has all that was acknowledged before the call, or is to be on
// this node no more.
func (m *Manager) resync(ctx context.Context, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, resyncWait)
	defer cancel()
	woke := m.wakeForChore(ctx, name)
	m.mu.Lock()
	s := m.stores[name]
	spec, known := m.known[name]
	m.mu.Unlock()
	if s == nil {
		return !known || !m.here(spec)
	}
	done := s.KeepAwake()
	err := s.Group.LinearizableRead(ctx)
	done()
	if woke && err == nil { // it need not stay awake for this
		s.usage.tired.Store(true)
		s.Group.Tire()
	}
	return err == nil && !s.Asleep()
}
