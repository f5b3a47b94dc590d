package stores

import (
	"context"
	"errors"
	"slices"

	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

// Reconcile makes the node's replicas match want, which lists all data stores. A store that is missing from
// want, or has another incarnation there, is closed and its files are moved aside. Then each missing replica
// is opened (unless its store sleeps) or copied from other nodes. A replica that is placed on other nodes is
// removed once they have it. The config store is left alone.
func (m *Manager) Reconcile(want []replica.Spec) {
	m.following.Lock()
	defer m.following.Unlock()
	named := make(map[string]bool, len(want))
	for i := range want {
		named[want[i].Name] = true
	}
	var gone []string
	m.mu.Lock()
	for name, sl := range m.slots {
		if !named[name] && !sl.isConfig() {
			gone = append(gone, name)
		}
	}
	m.mu.Unlock()
	if m.reconciled {
		m.follow(want, gone, nil)
		return
	}
	m.reconciled = true
	names, err := m.folders.names() // one directory listing for all stores
	m.follow(want, gone, func(id wal.GroupID) bool {
		return names[id.String()] || err != nil && exists(m.folders.of(id))
	})
	m.scrubber.LookAside() // streams may have been erased while this node was down
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.closed() {
		m.wg.Go(func() { m.Patrol.run(m.ctx) }) // ends with Close
	}
}

// Follow is an incremental Reconcile: changed and gone are the only differences since the last call.
func (m *Manager) Follow(changed []replica.Spec, gone []string) {
	m.following.Lock()
	defer m.following.Unlock()
	m.follow(changed, gone, nil)
}

// follow implements Reconcile and Follow. The caller must hold m.following. onDisk is non-nil only at
// startup. The replicas that it reports may sleep, and are opened even if the record places none here, since
// they may still vote.
//
// Only follow changes a slot's spec, so it reads specs without mu.
func (m *Manager) follow(changed []replica.Spec, gone []string, onDisk func(wal.GroupID) bool) {
	var drops, moved, claimed []*slot
	m.mu.Lock()
	for _, name := range gone {
		if sl := m.slots[name]; sl != nil {
			m.dropLocked(sl)
			drops = append(drops, sl)
		}
	}
	for _, spec := range changed {
		sl := m.slots[spec.Name]
		if sl != nil && sl.spec.Group() != spec.Group() {
			m.dropLocked(sl)
			drops, sl = append(drops, sl), nil
		}
		if sl == nil {
			sl = m.addLocked(spec)
		}
		samePlaces := sl.spec.SamePlaces(spec)
		sl.spec, sl.here = spec, sl.isConfig() || slices.Contains(spec.Holders(), m.cfg.Node.ServerID())
		switch {
		case sl.phase == absent && (sl.here || onDisk != nil) && m.claimLocked(sl, locate):
			claimed = append(claimed, sl)
		case sl.phase.serves() || sl.phase == joining:
			m.placeLocked(sl)
		case sl.phase.sleeps() && !samePlaces:
			moved = append(moved, sl)
		}
		m.planLocked(sl)
		if !samePlaces {
			sl.notify()
		}
	}
	m.countStoresLocked()
	m.recorded.Notify()
	for _, sl := range drops { // before another store of its name opens, so that no majority has both
		m.awaitLocked(context.Background(), sl, func() bool { return sl.phase == absent && !sl.busy })
	}
	m.mu.Unlock()
	for _, sl := range moved {
		m.sleepRecords.setAlarms(sl, sl.spec, m.sleepRecords.read(sl.spec))
	}
	m.locateAll(claimed, onDisk)
	m.raiseHeads(changed, drops)
}

// countStoresLocked wakes all stores once the cluster has so few stores that none should sleep.
func (m *Manager) countStoresLocked() {
	many := len(m.byID) > fewStores
	if m.many.Swap(many) && m.sleepRecords.policy().keepsAwake() {
		for _, sl := range m.byID {
			if sl.sleeps() {
				m.wantLocked(sl, wakeLater)
			}
		}
	}
}

// openAtOnce is how many replicas Follow waits for. The others are opened in the background, or when
// they are needed.
const openAtOnce = 64

// locateAll runs the locate step for slots that follow has claimed, and releases them.
func (m *Manager) locateAll(claimed []*slot, onDisk func(wal.GroupID) bool) {
	var toOpen []*slot
	var asleep []unchecked
	for _, sl := range claimed {
		var n *sleepRecord
		found := onDisk != nil && onDisk(sl.spec.Group())
		if found && sl.here && !m.sleepRecords.policy().keepsAwake() {
			n = m.sleepRecords.read(sl.spec)
		}
		if (sl.here || found) && !m.closed() {
			m.locate(sl, sl.spec, n)
			if n == nil {
				toOpen = append(toOpen, sl)
				continue
			}
			asleep = append(asleep, unchecked{sl, sl.spec.Group(), n.files})
		}
		m.mu.Lock()
		m.releaseLocked(sl)
		m.mu.Unlock()
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	first := toOpen[:min(len(toOpen), openAtOnce)]
	if len(toOpen)+m.queue.background(m.loadLocked()) > maxBackground || !m.hasFilesLocked(len(first)) {
		first = nil
	}
	for _, sl := range first {
		m.hurryLocked(sl)
	}
	for _, sl := range toOpen {
		m.releaseLocked(sl)
	}
	if len(asleep) > 0 && !m.closed() {
		m.wg.Go(func() { m.sleepRecords.checkFiles(asleep) }) // ends with the last replica, or with Close
	}
	for _, sl := range first {
		m.awaitLocked(context.Background(), sl, func() bool { return !sl.wants.has(wakeForRecord) })
	}
}

// locate moves an absent replica to the phase closed, or to expected if it has to be copied from other nodes.
// A replica without a sleep record opens when the node has time.
func (m *Manager) locate(sl *slot, spec replica.Spec, n *sleepRecord) {
	p := closed
	if n == nil && m.folders.joins(spec, m.cfg.Node.ServerID()) {
		p = expected
	}
	m.mu.Lock()
	m.enterLocked(sl, p)
	m.mu.Unlock()
	m.sleepRecords.setAlarms(sl, spec, n)
}

// locateLate runs the locate step for a slot whose replica was still leaving when its new record arrived.
func (m *Manager) locateLate(t task) {
	m.locate(t.slot, t.spec, nil)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.hurryLocked(t.slot)
}

// hurryLocked lets a replica that was just located open without waiting in the backlog.
func (m *Manager) hurryLocked(sl *slot) {
	if sl.phase == expected {
		m.wantLocked(sl, admitted)
	} else {
		m.wantLocked(sl, wakeForRecord)
	}
}

// drop removes this node's replica of a deleted store.
func (m *Manager) drop(t task) {
	m.mu.Lock()
	t.slot.open = nil
	m.enterLocked(t.slot, absent)
	m.mu.Unlock()
	m.remove(t.spec, t.store, replica.Dropped)
}

// remove closes the replica unless s is nil, moves its files aside, and has the log forget the group. Nothing
// is deleted: the state file holds every event. An open replica of a store that still exists is marked for
// the scrubber to delete.
func (m *Manager) remove(spec replica.Spec, s *Store, why replica.CloseReason) {
	var err error
	suffix := ""
	if s != nil {
		m.beginClose(s, why)
		err = s.close(true)
		if why != replica.Dropped && s.Damage() == nil {
			suffix = scrub.MovedSuffix
		}
	}
	if why != replica.Dropped || m.mayForgetLog(spec.Group()) {
		err = errors.Join(err, m.folders.setAsideAs(spec.Group().String(), suffix), m.cfg.Node.RemoveLog(spec.Group()))
	}
	m.findings.forget(spec.Group())
	if why != replica.Dropped {
		m.Heads.Withdraw(spec.Name, spec.Incarnation)
	}
	if err != nil {
		m.cfg.Logger.Error("a replica is removed, but not cleanly", "store", spec.Name, "error", err)
	}
}

// mayForgetLog notes the erasures that only the log of a deleted store has. If it cannot, the log and the folder must
// stay until the next start.
func (m *Manager) mayForgetLog(id wal.GroupID) bool {
	err := scrub.NoteLogged(m.cfg.Node, id, m.folders.of(id))
	if err != nil {
		m.cfg.Logger.Error("a deleted store's files are not moved aside until the node restarts",
			"folder", id.String(), "error", err)
	}
	return err == nil
}

// SetAsideUnknown moves every folder that belongs to none of the specs out of stores/, and makes the log
// forget those groups. It may be called only with specs that are as new as the config store's leader: any
// store that they omit is removed from the node.
func (m *Manager) SetAsideUnknown(known []replica.Spec) error {
	m.following.Lock()
	defer m.following.Unlock()
	keep := map[string]bool{}
	for _, spec := range known {
		keep[spec.Group().String()] = true
	}
	m.mu.Lock()
	for _, sl := range m.slots { // known replicas are removed only when their store's record is deleted
		if sl.phase != absent || sl.busy {
			keep[sl.spec.Group().String()] = true
		}
	}
	m.mu.Unlock()
	for _, id := range m.findings.groups() {
		if !keep[id.String()] {
			m.findings.forget(id)
		}
	}
	names, err := m.folders.names()
	if names == nil || err != nil {
		return err
	}
	for name := range names {
		if keep[name] {
			continue
		}
		if id := new(wal.GroupID); id.UnmarshalText([]byte(name)) == nil && !m.mayForgetLog(*id) {
			keep[name] = true
			continue
		}
		m.cfg.Logger.Warn("a folder that no store's record names is moved aside", "folder", name)
		if err := m.folders.setAside(name); err != nil {
			return err
		}
	}
	groups, err := m.cfg.Node.LoggedGroups()
	if err != nil {
		return err
	}
	for _, id := range groups {
		if !keep[id.String()] {
			if err := m.cfg.Node.RemoveLog(id); err != nil {
				return err
			}
		}
	}
	return nil
}
