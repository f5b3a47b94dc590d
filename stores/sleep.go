package stores

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/replica"
)

// A store that is not used is closed on all its nodes. Its leader's node decides; wake.go opens it
// again. See DESIGN.md, "Stores that sleep".
const (
	sweepEvery = time.Second
	tryAtLeast = time.Minute // the shortest interval between attempts to put an unused store to sleep
)

// usage holds the inputs, besides replica.Replica.Unused, that decide when a replica sleeps.
type usage struct {
	background atomic.Bool   // the replica was woken without a request, and counts in load.background
	requested  atomic.Int64  // idle time after which another member wants the store to sleep; 0 if none has asked
	applied    atomic.Uint64 // see noticeWrites
	needed     atomic.Int64  // the idle time that the last sweep required
	again      time.Time     // earliest time of the next try; only the sleep step uses it
}

// request records a request to sleep. Of the requests between two sweeps, the most urgent one counts.
func (u *usage) request(unused time.Duration) {
	for {
		was := u.requested.Load()
		if was != 0 && was <= int64(unused) || u.requested.CompareAndSwap(was, int64(unused)) {
			return
		}
	}
}

func (m *Manager) sweepEvery() time.Duration {
	if m.cfg.SleepAfter > 0 {
		return min(sweepEvery, max(m.cfg.SleepAfter/2, 10*time.Millisecond))
	}
	return sweepEvery
}

// sleeper puts the node's stores to sleep. It also implements raftnode.Sleeper for the manager.
type sleeper struct{ m *Manager }

var _ raftnode.Sleeper = sleeper{}

// run periodically checks the open replicas and the alarms, until the manager closes.
func (z sleeper) run() {
	every := z.m.sweepEvery()
	for pause := every; watch.Pause(z.m.ctx, pause) == nil; {
		pause = every
		if z.sweep() {
			pause = min(every, inTheWayAfter)
		}
		z.m.sleepRecords.ringAlarms()
	}
}

// sweep queues the stores that are due to sleep. It reports whether the node is short of files.
func (z sleeper) sweep() (short bool) {
	m, now, policy := z.m, clocks{stamp: z.m.cfg.Stamp()}, z.m.sleepRecords.policy()
	m.mu.Lock()
	now.uptime = m.uptimeLocked()
	crowded := (m.queue.isDue(alarms, now) || m.queue.isDue(backlog, now)) && m.background.Load() >= maxBackground/2
	open := slices.DeleteFunc(m.openInLocked(readOnly, awake), func(s *Store) bool {
		return s.Name() == api.ConfigStore
	})
	surplus := policy.surplus(m.countLocked(awake))
	m.mu.Unlock()
	for _, s := range open {
		z.noticeWrites(s)
	}
	tooMany := len(open) - m.filesLeft()/2
	if tooMany > 0 || surplus > 0 {
		slices.SortFunc(open, func(a, b *Store) int { return cmp.Compare(b.Unused(), a.Unused()) })
	}
	for i, s := range open {
		usual, early := policy.usual(), never // early is set if this node needs the store to sleep sooner
		if s.Asleep() {
			usual = readOnlyFor
		} else {
			surplus--
			if surplus >= 0 {
				early = sleepEarly
			}
		}
		if i < tooMany || crowded && s.usage.background.Load() && s.Unused() >= sweepEvery {
			early = inTheWayAfter
		}
		needed := min(usual, early, cmp.Or(time.Duration(s.usage.requested.Swap(0)), never))
		switch {
		case s.Unused() < needed || m.closed():
		case s.Asleep() || m.cfg.maySleep() && s.Leadership().Role == raftnode.Serving:
			s.usage.needed.Store(int64(needed))
			m.mu.Lock()
			if sl := s.slot; sl.open == s && !sl.busy {
				m.wantLocked(sl, idle)
			}
			m.mu.Unlock()
		case m.cfg.maySleep() && s.Unused() >= early:
			s.Group.RequestSleep(early)
		}
	}
	return tooMany > 0 && m.cfg.maySleep()
}

// noticeWrites counts entries applied since the last call as a use, and returns the applied index.
func (z sleeper) noticeWrites(s *Store) (applied uint64) {
	applied = s.Applied()
	if s.usage.applied.Swap(applied) != applied {
		s.Use()
		if s.Machine.LastPosition() != s.OpenedAt.Position { // background work writes entries, but no events
			z.m.endBackground(s)
		}
	}
	return applied
}

// try runs the sleep step. The longer a store has been unused, the less often the step is retried.
func (z sleeper) try(ctx context.Context, s *Store) {
	needed := time.Duration(s.usage.needed.Load())
	switch {
	case s.Asleep():
		if z.ready(s, needed) == nil {
			z.close(s, false, s.Asleep)
		}
	case time.Now().After(s.usage.again):
		if err := z.putToSleep(ctx, s, needed); err != nil {
			s.usage.again = time.Now().Add(min((s.Unused()-needed)/2, tryAtLeast))
			s.Log.Debug("the store stays awake", "why", err)
		}
	}
}

var errUsed = errors.New("it is in use")

// putToSleep closes a store that this node leads, on all its nodes.
func (z sleeper) putToSleep(ctx context.Context, s *Store, unused time.Duration) error {
	m := z.m
	applied := z.noticeWrites(s) // the step may have waited long in the queue
	if !s.CompareRest() {
		return errors.New("its replicas are being compared")
	}
	if err := z.ready(s, unused); err != nil {
		return err
	}
	sum, err := s.summarize()
	if err != nil {
		return err
	}
	if m.sleepRecords.isDue(s.Name(), sum, unused) {
		return errors.New("something is due soon")
	}
	record, err := s.Group.AskSleep(ctx, unused)
	if err = cmp.Or(err, ctx.Err()); err != nil {
		return err
	}
	record.Owner = sum.encode()
	if m.cfg.Withdraw != nil {
		undo, err := m.cfg.Withdraw(s)
		defer undo()
		if err != nil {
			return err
		}
	}
	if !z.close(s, false, func() bool {
		return record.Applied == applied && s.Unused() >= unused && s.Quiet() && s.Group.FallAsleep(record)
	}) {
		return errUsed
	}
	return nil
}

// ready returns nil if the replica has nothing to do, and has flushed everything that it has applied.
func (z sleeper) ready(s *Store, unused time.Duration) error {
	z.m.mu.Lock()
	unsettled := s.slot.unsettled()
	z.m.mu.Unlock()
	switch {
	case s.Unused() < unused || !s.Quiet() || s.InBackup():
		return errUsed
	case s.InDoubt() || unsettled && !s.Asleep():
		return errors.New("its replica is being checked or moved")
	case z.m.scrubs(s) || !s.Asleep() && !s.Machine.Tidy():
		return errors.New("deleted data is being scrubbed from its files")
	}
	return s.Machine.Flush()
}

// close moves a replica to the phase closed if may returns true, and reports whether it did. may is called
// with mu held and writes paused. The caller must be running the slot's step.
//
// leftOut means that the store sleeps without this replica, which has no room to catch up. It gets no sleep
// record and no alarm. The other members wake the store when there is room.
func (z sleeper) close(s *Store, leftOut bool, may func() bool) bool {
	m, sl := z.m, s.slot
	resume := s.PauseWrites()
	m.mu.Lock()
	ok := sl.open == s && !m.closed() &&
		(sl.phase == readOnly || sl.phase == awake && sl.writes == 0 && !sl.unsettled()) && may()
	if ok {
		if sl.phase == awake {
			m.stats.Sleeps++
		}
		s.BeginClose(replica.Sleeping)
		sl.open = nil
		m.enterLocked(sl, closing)
	}
	m.mu.Unlock()
	if !ok {
		resume()
		return false
	}
	m.beginClose(s, replica.Sleeping)
	s.Group.Close() // first, so that writes that arrived meanwhile are refused and wake the store
	resume()
	completed := m.sleepRecords.completed(s)
	err := s.close(true)
	if err == nil && completed != nil {
		err = m.cfg.Node.AmendSleepRecord(s.Spec().Group(), completed)
	}
	if err != nil || s.Damage() != nil { // without a sleep record it is reopened, which reveals the problem
		err = errors.Join(err, m.cfg.Node.ForgetSleepRecord(s.Spec().Group()))
	}
	if err != nil {
		s.Log.Error("a replica that falls asleep is not closed cleanly", "error", err)
	}
	if !leftOut || err != nil {
		m.mu.Lock()
		spec := sl.spec
		m.mu.Unlock()
		m.sleepRecords.setAlarms(sl, spec, m.sleepRecords.read(spec))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.enterLocked(sl, closed)
	return true
}

// find returns the group's slot and its open replica. Either may be nil.
func (z sleeper) find(id wal.GroupID) (*slot, *Store) {
	z.m.mu.Lock()
	defer z.m.mu.Unlock()
	sl := z.m.groupLocked(id)
	if sl == nil || !sl.phase.serves() {
		return sl, nil
	}
	return sl, sl.open
}

func (z sleeper) Wake(id wal.GroupID) bool {
	sl, _ := z.find(id)
	return sl != nil && z.m.wakeAsync(sl)
}

func (z sleeper) OpenReadOnly(ctx context.Context, id wal.GroupID) (done func()) {
	z.m.mu.Lock()
	defer z.m.mu.Unlock()
	if sl := z.m.groupLocked(id); sl != nil {
		if s, _ := z.m.openLocked(ctx, sl); s != nil && sl.phase == readOnly {
			return s.KeepAwake()
		}
	}
	return func() {}
}

// Ready requires only half of the idle time, because a follower notices a write a moment after its leader.
func (z sleeper) Ready(id wal.GroupID, unused time.Duration) error {
	_, s := z.find(id)
	if s == nil || !z.m.cfg.maySleep() {
		return errors.New("this node keeps the store awake")
	}
	return z.ready(s, unused/2)
}

func (z sleeper) Sleep(id wal.GroupID, record *raftnode.SleepRecord) {
	sl, s := z.find(id)
	sum, err := decodeSummary(record.Owner)
	if s == nil || err != nil {
		return
	}
	z.m.runNow(z.m.ctx, sl, sleep, func(context.Context) {
		switch {
		case z.ready(s, 0) != nil:
		case slices.Contains(record.Absent, z.m.cfg.Node.ServerID()):
			if z.Spent() {
				z.close(s, true, func() bool { return true })
			}
		default:
			sum.Scrub = s.scrubDue()
			s.measure(sum)
			if sum.History == "" { // Compat 0.4.0: leaders of that release send no history
				s.glance(sum)
			}
			record.Owner = sum.encode()
			z.close(s, false, func() bool { return s.Group.FallAsleep(record) })
		}
	})
}

func (z sleeper) Spent() bool { return z.m.DataDisk.Now().Spent() }

func (z sleeper) RequestSleep(id wal.GroupID, unused time.Duration) {
	if _, s := z.find(id); s != nil {
		s.usage.request(max(unused, inTheWayAfter))
	}
}

func (z sleeper) Will(id wal.GroupID) raftnode.Will {
	name := ""
	z.m.mu.Lock()
	if sl := z.m.groupLocked(id); sl != nil {
		name = sl.spec.Name
	}
	z.m.mu.Unlock()
	if z.m.cfg.Will == nil {
		return raftnode.Willing
	}
	return z.m.cfg.Will(name)
}
