package stores

import (
	"context"
	"time"

	"github.com/quorate/quorate/stores/replica"
)

// task is a step under way, with the slot's state when it began.
type task struct {
	slot  *slot
	spec  replica.Spec
	store *Store // nil unless the replica was open
	wants demand
	here  bool
	step  step
	class class
	since time.Time // when a client asked for the step, or else when the step began
}

// dispatch starts queued steps as they become due, until the manager closes.
func (m *Manager) dispatch() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-m.kick:
		case <-timer.C:
		case <-m.ctx.Done():
			return
		}
		now := clocks{stamp: m.cfg.Stamp()}
		m.mu.Lock()
		for now.uptime = m.uptimeLocked(); !m.closed(); {
			sl := m.queue.take(now, m.loadLocked())
			if sl == nil {
				break
			}
			m.startLocked(sl, now)
		}
		timer.Reset(m.queue.untilDue(now, m.sweepEvery()))
		m.mu.Unlock()
	}
}

// loadLocked returns the load that limits the steps that open replicas. If sleep is off, there is no limit,
// since every replica has to open.
func (m *Manager) loadLocked() load {
	if !m.cfg.maySleep() {
		return load{hasFile: true}
	}
	return load{hasFile: m.hasFilesLocked(1), background: int(m.background.Load())}
}

// hasFilesLocked reports whether this node may open the given number of further replicas on its own
// initiative. Such replicas may use up to three quarters of the file descriptors. Above one half, the least
// recently used ones fall asleep. The rest is for connections, the log, and replicas that other nodes wake.
func (m *Manager) hasFilesLocked(more int) bool {
	return m.countOpenLocked()+more <= m.filesLeft()*3/4 || !m.cfg.maySleep()
}

// filesLeft is Manager.files, or less if three quarters of that are not free.
func (m *Manager) filesLeft() int { return min(int(m.files.Load()), m.cfg.FreeDescriptors()/3*4) }

// MostDescriptors returns how many file descriptors the replicas of this node need. Above one half of the limit, those
// that are not in use fall asleep.
func (m *Manager) MostDescriptors() int {
	here, copying := m.Replicas()
	if !m.cfg.maySleep() {
		return here + copying
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return max(m.countOpenLocked(), min(here+copying, int(m.files.Load())/2))
}

func (m *Manager) countOpenLocked() int {
	return m.count[opening] + m.count[readOnly] + m.count[awake] + m.count[closing]
}

func (m *Manager) startLocked(sl *slot, now clocks) {
	t := task{
		slot: sl, spec: sl.spec, store: sl.open, wants: sl.wants, here: sl.here,
		step: sl.step, class: sl.class, since: time.Now(),
	}
	if t.class == writes || t.class == writesToOpen {
		t.since = t.since.Add(time.Duration(sl.due) - now.uptime)
	}
	ctx, cancel := context.WithCancel(m.ctx)
	sl.busy, sl.cancel = true, cancel
	switch t.step { // a demand that arrives after this point needs another step
	case openReadOnly, wake:
		if t.class == backlog {
			sl.wants &^= wakeLater
		}
		if sl.phase == closed {
			m.enterLocked(sl, opening)
		}
	case sleep:
		sl.wants &^= idle
	case confirm:
		sl.wants &^= unconfirmed
	}
	m.wg.Go(func() { // ends with the step, which ends with ctx
		woken := m.run(ctx, t)
		m.mu.Lock()
		m.releaseLocked(sl)
		m.mu.Unlock()
		if woken != nil && m.queue.bounds[t.class].leader {
			m.awaitLeader(woken, t.since)
		}
		m.mu.Lock()
		m.queue.done(t.class)
		m.mu.Unlock()
		m.look()
	})
}

// run does the step. A step that succeeds changes the slot, so that next stops returning that step. run
// returns the replica if it has woken one.
func (m *Manager) run(ctx context.Context, t task) (woken *Store) {
	switch t.step {
	case locate:
		m.locateLate(t)
	case openReadOnly:
		m.open(t.slot, t.spec, true)
	case wake:
		return m.wake(t)
	case sleep:
		m.sleeper.try(ctx, t.store)
	case admit:
		m.want(t.slot, admitted)
	case receive:
		m.intake.receive(ctx, t)
	case join:
		m.intake.join(ctx, t.store)
	case confirm:
		m.intake.confirm(ctx, t.store)
	case catchUp:
		m.catchUp(ctx, t.store)
	case leave:
		m.intake.leave(ctx, t)
	case retry:
		if !m.intake.leaveClosed(ctx, t) {
			m.reopen(t.slot, t.spec)
		}
	case setAside:
		m.repairer.setAside(t.store)
	case repair:
		if !m.intake.leaveClosed(ctx, t) {
			m.repairer.repair(ctx, t)
		}
	case drop:
		m.drop(t)
	}
	return nil
}

func (m *Manager) want(sl *slot, d demand) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.wantLocked(sl, d)
}

// runNow runs a step in the caller's goroutine, unless another one is under way or the manager has
// closed. It reports whether it did.
func (m *Manager) runNow(ctx context.Context, sl *slot, s step, run func(context.Context)) bool {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed() || !m.claimLocked(sl, s) {
		return false
	}
	sl.cancel = cancel
	m.wg.Add(1)
	defer m.wg.Done()
	m.mu.Unlock()
	run(ctx)
	m.mu.Lock()
	m.releaseLocked(sl)
	m.look() // a file descriptor may have become free
	return true
}
