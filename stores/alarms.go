package stores

import (
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// A sleeping store is also woken without a request: at a set time (slot.alarm), when an absent member
// returns, or when a client starts listening for the store's pushed events.
const (
	wakeAhead   = 2 * sweepEvery // how long before its due time a store is woken
	maxListened = 2000           // stores that one sweep checks for listeners
	maxOwed     = 100            // most stores that Owed lists for each node
)

// wakeConditions indexes the sleeping stores that wait for something other than a time. The table's mu guards
// it.
type wakeConditions struct {
	absent    map[string]map[*slot]bool // by server id: stores that fell asleep without that server
	owed      map[string]map[*slot]bool // the subset of absent whose server is back; a store is removed when it wakes
	listeners map[*slot][]string        // subjects that have events waiting to be pushed
}

func newWakeConditions() wakeConditions {
	return wakeConditions{
		absent:    map[string]map[*slot]bool{},
		owed:      map[string]map[*slot]bool{},
		listeners: map[*slot][]string{},
	}
}

func (w *wakeConditions) set(sl *slot, n *sleepRecord) {
	sl.alarm = sooner(n.Due, n.Scrub)
	for _, id := range n.Absent {
		if w.absent[id] == nil {
			w.absent[id] = make(map[*slot]bool)
		}
		w.absent[id][sl] = true
	}
	if len(n.Pushes) > 0 {
		w.listeners[sl] = n.Pushes
	}
}

func (w *wakeConditions) clear(sl *slot) {
	sl.alarm = 0
	for _, by := range []map[string]map[*slot]bool{w.absent, w.owed} {
		for id, slots := range by {
			delete(slots, sl)
			if len(slots) == 0 {
				delete(by, id)
			}
		}
	}
	delete(w.listeners, sl)
}

// setAlarms caches the conditions under which a sleeping replica must wake. n is the sleep record that read
// returned for spec. A replica that has no sleep record, or is suspected of damage, is woken when the node
// has time.
func (rs sleepRecords) setAlarms(sl *slot, spec replica.Spec, n *sleepRecord) {
	voters := rs.unexpectedAsleep(spec, n)
	if n != nil {
		rs.heads.Raise(n.row())
	}
	rs.mu.Lock()
	defer rs.mu.Unlock()
	// The store woke or was placed elsewhere; follow sets the alarms for a new placement.
	if !sl.phase.sleeps() || !sl.spec.SamePlaces(spec) {
		return
	}
	rs.waking.clear(sl)
	rs.tally.setVoters(sl, voters)
	if n == nil || rs.findings.has(spec.Group()) {
		sl.wants |= wakeLater
	}
	if n == nil {
		rs.tally.noSleepRecord[sl] = true
	} else {
		rs.waking.set(sl, n)
		rs.tally.add(sl, n)
	}
	rs.planLocked(sl)
}

// ringAlarms queues a wake for the stores whose absent member is back, or that have gained a listener.
func (rs sleepRecords) ringAlarms() {
	type listened struct {
		slot     *slot
		store    string
		subjects []string
	}
	var heard []listened
	w := &rs.waking
	rs.mu.Lock()
	for sl, subjects := range w.listeners { // map order varies, so every slot is reached eventually
		heard = append(heard, listened{sl, sl.spec.Name, subjects})
		if len(heard) == maxListened {
			break
		}
	}
	back := slices.Collect(maps.Keys(w.absent))
	rs.mu.Unlock()
	heard = slices.DeleteFunc(heard, func(l listened) bool { return !rs.listens(l.store, l.subjects) })
	back = slices.DeleteFunc(back, func(id string) bool { return !rs.canCatchUp(id) })

	rs.mu.Lock()
	defer rs.mu.Unlock()
	for _, l := range heard {
		if w.listeners[l.slot] != nil {
			delete(w.listeners, l.slot)
			l.slot.alarm = 1 // a time long past, so it is due at once
			rs.planLocked(l.slot)
		}
	}
	for _, id := range back {
		if slots := w.absent[id]; slots != nil {
			for sl := range slots {
				rs.wantLocked(sl, wakeLater)
			}
			maps.Copy(slots, w.owed[id])
			w.owed[id] = slots
			delete(w.absent, id)
		}
	}
}

// Owed returns, by node name, some of the stores that fell asleep while that node was down and that still
// have to wake so that it can catch up.
func (m *Manager) Owed() map[string][]string {
	m.mu.Lock()
	defer m.mu.Unlock()
	owed := make(map[string][]string)
	for id, slots := range m.waking.owed {
		node := raftnode.ServerName(id)
		for sl := range slots {
			owed[node] = append(owed[node], sl.spec.Name)
			if len(owed[node]) == maxOwed {
				break
			}
		}
	}
	return owed
}

func (rs sleepRecords) listens(store string, subjects []string) bool {
	return rs.cfg.Push != nil &&
		slices.ContainsFunc(subjects, func(subject string) bool { return rs.cfg.Push.Wanted(store, subject) })
}

// isDue reports whether the store will have to be awake within the given time.
func (rs sleepRecords) isDue(store string, sum *summary, within time.Duration) bool {
	at := sooner(sum.Due, sum.Scrub)
	return at != 0 && at <= rs.cfg.Stamp().Add(wakeAhead+within).UnixMicro() || rs.listens(store, sum.Pushes)
}

// canCatchUp reports whether another node is reachable, and has disk space for the entries that it missed.
func (rs sleepRecords) canCatchUp(serverID string) bool {
	return rs.cfg.Node.Reaches(serverID) && (rs.cfg.Disk == nil || !rs.cfg.Disk(serverID).Spent())
}

func (rs sleepRecords) policy() sleepPolicy { return sleepPolicy{rs.cfg.SleepAfter, !rs.many.Load()} }

// mustWake reports whether a replica has to wake although its sleep record is valid.
func (rs sleepRecords) mustWake(n *sleepRecord) bool {
	return rs.policy().keepsAwake() || rs.findings.has(n.spec.Group()) ||
		!n.files.areIn(rs.folders.of(n.spec.Group())) || rs.isDue(n.spec.Name, n.summary, 0) ||
		slices.ContainsFunc(n.Absent, rs.canCatchUp)
}
