package stores

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// A replica is dormant while it is closed and can be opened at any time. A read opens it, and it
// dozes. A write, another member or an alarm wakes it.
const (
	wakesAtOnce = 24              // for this node's clients, in the order of their requests; fewer with few files
	wakeAtMost  = 2 * time.Second // one that takes longer gives its slot to the next

	// mostFiles bounds Manager.files. A state file reserves 2 GiB of address space, of which there
	// are 128 TiB, and is a map, of which Linux lets a process have 65,530.
	mostFiles = 60_000
	// fewDescriptors is how many a process is taken to have where the system does not say.
	fewDescriptors = 1024
)

// Wake wakes a store when it is its turn, and reports whether it slept. It does not wait for a
// leader. ErrElsewhere: this node has no replica that could wake.
func (m *Manager) Wake(ctx context.Context, name string) (slept bool, err error) {
	m.mu.Lock()
	spec, sleeps := m.sleepsLocked(name)
	s := m.stores[name]
	if s != nil {
		s.Use() // under mu, so that it does not fall asleep now
	}
	m.mu.Unlock()
	if !sleeps {
		if s == nil {
			return false, ErrElsewhere
		}
		return false, nil
	}
	began := time.Now()
	select {
	case m.wakes <- struct{}{}:
	case <-ctx.Done():
		return false, ctx.Err()
	}
	if s, err = m.openInTurn(ctx, spec, false); err != nil {
		<-m.wakes
		return false, err
	}
	go func() { // ends after wakeAtMost
		defer func() { <-m.wakes }()
		ctx, cancel := context.WithTimeout(m.ctx, wakeAtMost)
		defer cancel()
		if view, _ := s.WaitLeadership(ctx, func(l raftnode.Leadership) bool { return l.Leader != "" || s.CutOff() }); view.Leader != "" {
			m.stats.WakeTimes.Observe(time.Since(began))
		}
	}()
	return true, nil
}

// Rouse wakes a replica in the background, out of turn: its store is awake elsewhere. It reports
// whether the replica is awake or will be soon.
func (m *Manager) Rouse(name string) bool {
	m.mu.Lock()
	s, a := m.stores[name], m.arriving[name]
	spec, sleeps := m.sleepsLocked(name)
	if sleeps && s == nil && !m.closed && !m.rousing[spec.ID] {
		m.rousing[spec.ID] = true
		m.wg.Go(func() { // ends when the replica is open
			m.openDormant(spec, false)
			m.mu.Lock()
			defer m.mu.Unlock()
			delete(m.rousing, spec.ID)
		})
	}
	m.mu.Unlock()
	if a.spec.Name != "" && !m.errands.has(a.spec.Group()) {
		m.begin(a.spec, m.goingOn(a.spec))
	}
	if s != nil && !m.wakeOpen(s) {
		return m.Rouse(name) // it was closed this moment
	}
	return sleeps || s != nil
}

// Sleeps reports whether the store's replica is dormant, or dozes.
func (m *Manager) Sleeps(name string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	_, sleeps := m.sleepsLocked(name)
	return sleeps
}

func (m *Manager) sleepsLocked(name string) (replica.Spec, bool) {
	spec, known := m.known[name]
	s := m.stores[name]
	return spec, known && m.dormant[spec.ID] || s != nil && s.Asleep()
}

// openInTurn is openDormant for this node's own requests. It waits while replicas have three quarters
// of the node's files. Beyond a half, those fall asleep that were used longest ago. The rest is for
// connections, the log, and what other nodes wake.
func (m *Manager) openInTurn(ctx context.Context, spec replica.Spec, doze bool) (*Store, error) {
	err := m.changed.Wait(ctx, func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		ok := m.hasFilesLocked(1) || !m.dormant[spec.ID] || m.closed
		if ok {
			m.unlisted++
		}
		return ok
	})
	if err != nil {
		return nil, err
	}
	defer m.listedOrClosed()
	return m.openDormant(spec, doze)
}

// listedOrClosed takes a replica out of Manager.unlisted.
func (m *Manager) listedOrClosed() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.unlisted--
	m.changed.Notify()
}

// hasFilesLocked reports whether so many more replicas may open.
func (m *Manager) hasFilesLocked(more int) bool {
	return len(m.stores)+len(m.rousing)+m.unlisted+more <= int(m.files.Load())*3/4 || !m.maySleep()
}

// openDormant opens a replica if it is dormant, and wakes it unless it may doze.
func (m *Manager) openDormant(spec replica.Spec, doze bool) (*Store, error) {
	defer m.alone(spec)()
	m.mu.Lock()
	now := m.known[spec.Name]
	if spec.Name == api.ConfigStore { // it has no record, and could not be opened before
		now = spec
	}
	dormant := now.Group() == spec.Group() && m.dormant[spec.ID] && !m.closed
	m.mu.Unlock()
	if s := m.opened(spec); s != nil {
		if !doze {
			m.wakeOpen(s)
		}
		return s, nil
	}
	if !dormant {
		return nil, ErrElsewhere
	}
	m.opens <- struct{}{}
	s, err := m.openAlone(now, doze)
	<-m.opens
	if err != nil {
		return nil, errors.Join(ErrElsewhere, err)
	}
	if m.catchUp(s); !s.Placed().SamePlaces(now) {
		m.wakeOpen(s)
	}
	if !s.Asleep() {
		m.checkMember(s)
	}
	return s, nil
}

// wakeOpen wakes a replica if it dozes. It reports false if the replica is closed.
func (m *Manager) wakeOpen(s *Store) bool {
	m.mu.Lock()
	open := m.stores[s.Name()] == s
	woke := open && s.Group.Wake()
	if woke {
		s.Use()
		m.stats.Wakes++
		m.endSleepLocked(s.Spec())
	}
	m.mu.Unlock()
	if woke {
		if m.cfg.OnArrived != nil {
			m.cfg.OnArrived(s)
		}
		m.checkMember(s)
	}
	return open
}

// waiters are the requests that wait at this node until a store wakes.
type waiters struct {
	count int
	woken chan struct{}
}

// endSleepLocked is called when a replica is awake, has failed or is gone.
func (m *Manager) endSleepLocked(spec replica.Spec) {
	delete(m.dormant, spec.ID)
	m.alarms.clear(spec.Name)
	m.tally.remove(spec.ID)
	if w := m.waiters[spec.Name]; w != nil {
		close(w.woken)
		delete(m.waiters, spec.Name)
	}
	m.announceLocked()
}

// AwaitWake returns nil once the store is no longer asleep with the entry as its last applied one,
// or ctx's error.
func (m *Manager) AwaitWake(ctx context.Context, name string, applied uint64) error {
	m.mu.Lock()
	w := m.waiters[name]
	if w == nil {
		w = &waiters{woken: make(chan struct{})}
		m.waiters[name] = w
	}
	w.count++
	m.mu.Unlock()
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		if w.count--; w.count == 0 && m.waiters[name] == w {
			delete(m.waiters, name)
		}
	}()
	if n := m.noteOf(name); n == nil || n.Applied != applied {
		return nil
	}
	select {
	case <-w.woken:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
