package stores

import (
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Reconcile has the node keep its part of all data stores: what is no longer named, or is named with
// another incarnation, is closed and its files are moved aside; then what is missing here is opened
// unless it sleeps, or comes from other nodes. A replica that other nodes are to have goes
// when they have it. The config store is left alone.
func (m *Manager) Reconcile(want []replica.Spec) {
	m.opening.Lock()
	defer m.opening.Unlock()
	gone := make(map[string]bool)
	m.mu.Lock()
	first := m.known == nil
	if first {
		m.known = make(map[string]replica.Spec, len(want))
	}
	for _, names := range [][]string{slices.Collect(maps.Keys(m.known)), slices.Collect(maps.Keys(m.stores)), slices.Collect(maps.Keys(m.arriving)), slices.Collect(maps.Keys(m.failed))} {
		for _, name := range names {
			gone[name] = name != api.ConfigStore
		}
	}
	m.mu.Unlock()
	for _, spec := range want {
		delete(gone, spec.Name)
	}
	delete(gone, api.ConfigStore)
	m.follow(want, slices.Sorted(maps.Keys(gone)), first)
	if first { // streams may have been erased while this node was down
		m.scrubber.LookAside()
	}
}

// Follow is Reconcile when these stores are all that have changed since, and these names are gone.
func (m *Manager) Follow(changed []replica.Spec, gone []string) {
	m.opening.Lock()
	defer m.opening.Unlock()
	m.follow(changed, gone, false)
}

// follow needs opening. With strays, replicas that are on the disk are opened also where none is to
// be: they may have a vote.
func (m *Manager) follow(changed []replica.Spec, gone []string, strays bool) {
	var dropped []replica.Spec
	m.mu.Lock() // first, see catchUp
	for _, name := range gone {
		dropped = m.knowLocked(dropped, name, nil)
	}
	var moved []*replica.Spec // or new, or not asleep
	for i := range changed {
		spec := &changed[i]
		if !m.dormant[spec.ID] || !m.known[spec.Name].SamePlaces(*spec) {
			moved = append(moved, spec)
		}
		dropped = m.knowLocked(dropped, spec.Name, spec)
	}
	m.announceLocked()
	m.mu.Unlock()

	wg := newPool(openParallel)
	for _, spec := range dropped {
		wg.Go(func() { m.drop(spec) }) // ends when the store is closed
	}
	wg.Wait() // a store is closed before another one of its name opens, so that no majority has both

	onDisk := func(spec replica.Spec) bool { return exists(m.dir(spec)) }
	if strays {
		onDisk = m.listFolders()
	}
	var open []replica.Spec
	var found []unchecked
	for _, spec := range moved {
		if s := m.any(spec.Name); s != nil {
			s.SetLimits(spec.Limits)
			m.place(s, *spec)
			continue
		}
		if !m.here(*spec) && !onDisk(*spec) {
			continue
		}
		switch n, sleeps := m.sleepsOn(*spec, strays && onDisk(*spec)); {
		case sleeps && strays && n != nil:
			found = append(found, unchecked{spec, n.files})
		case !sleeps && (m.here(*spec) || strays):
			open = append(open, *spec)
		}
	}
	m.openAll(open)
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(found) > 0 && !m.closed {
		m.wg.Go(func() { m.checkFiles(found) }) // ends with the last one, or with Close
	}
}

// listFolders returns what tells whether a store has a folder, at the cost of one look at the disk.
func (m *Manager) listFolders() func(replica.Spec) bool {
	folders := make(map[string]bool)
	dir, err := os.Open(filepath.Join(m.cfg.Dir, "stores"))
	if err == nil {
		defer dir.Close()
		var names []string
		names, err = dir.Readdirnames(0)
		for _, name := range names {
			folders[name] = true
		}
	}
	return func(spec replica.Spec) bool {
		return folders[spec.Group().String()] || err != nil && exists(m.dir(spec))
	}
}

// sleepsOn sets the alarms of a replica that is dormant, or that a start has found with a note. It
// reports false for any other.
func (m *Manager) sleepsOn(spec replica.Spec, found bool) (n *note, sleeps bool) {
	n = m.readNote(spec)
	m.noteVoters(spec, n)
	m.mu.Lock()
	defer m.mu.Unlock()
	if found && n != nil && m.here(spec) && m.maySleep() {
		m.dormant[spec.ID] = true
	}
	if m.dormant[spec.ID] {
		m.alarms.set(spec.Name, n)
		if n != nil {
			m.tally.add(n)
		}
	}
	return n, m.dormant[spec.ID]
}

// drop takes what this node has of a store away.
func (m *Manager) drop(spec replica.Spec) {
	m.alone(spec)() // it is not known any more, so from here on it is neither woken nor put to sleep
	m.forgo(spec.Group())
	if s := m.any(spec.Name); s != nil {
		m.Remove(s)
	}
	m.mu.Lock()
	f, failed := m.failed[spec.Name]
	_, arrives := m.arriving[spec.Name]
	left := failed || arrives || m.dormant[spec.ID]
	m.mu.Unlock()
	if f.Spec = spec; left {
		m.forget(f)
	}
}

// knowLocked notes a store's spec, or that there is none any more. It appends the store that had the
// name to dropped, if that is another one.
func (m *Manager) knowLocked(dropped []replica.Spec, name string, spec *replica.Spec) []replica.Spec {
	old, had := m.known[name]
	if s := m.stores[name]; s != nil {
		old, had = s.Spec(), true
	} else if f, failed := m.failed[name]; failed {
		old, had = f.Spec, true
	}
	if had && (spec == nil || spec.Group() != old.Group()) {
		dropped = append(dropped, old)
		delete(m.known, name)
		delete(m.names, old.ID)
	}
	if spec != nil {
		m.known[name], m.names[spec.ID] = *spec, name
	}
	return dropped
}

// any returns the replica of a store that is open here, or on its way.
func (m *Manager) any(name string) *Store {
	m.mu.Lock()
	defer m.mu.Unlock()
	if s := m.stores[name]; s != nil {
		return s
	}
	return m.arriving[name].store
}

// place has a replica that is here follow its store's record.
func (m *Manager) place(s *Store, spec replica.Spec) {
	same := s.Placed().SamePlaces(spec)
	s.Place(spec)
	switch {
	case same && s.Asleep():
	case s.Asleep():
		m.Rouse(spec.Name)
	case !m.here(spec):
		m.leave(s)
	case !same || spec.MayHaveLeft(m.cfg.Node.ServerID()): // the places may have changed twice since this node heard of them last
		m.stay(s)
	}
}

// catchUp gives a replica that was opened in the background the newest place and limits. Its store's
// record may have changed before the replica was listed.
func (m *Manager) catchUp(s *Store) {
	for {
		m.mu.Lock()
		record, known := m.known[s.Name()]
		m.mu.Unlock()
		if !known || record.Group() != s.Spec().Group() || record.SamePlaces(s.Placed()) && record.Limits == s.Limits() {
			return
		}
		s.SetLimits(record.Limits)
		s.Place(record)
	}
}

// openAtOnce is how many replicas openAll waits for. The others are opened in the background, or when
// they are needed.
const openAtOnce = 64

// openAll has replicas opened that do not sleep, or brought from other nodes.
func (m *Manager) openAll(specs []replica.Spec) {
	wg := newPool(openParallel)
	room := len(specs)+m.chores() <= maxChores
	m.mu.Lock()
	room = room && m.hasFilesLocked(min(len(specs), openAtOnce))
	m.mu.Unlock()
	for i, spec := range specs {
		if m.ctx.Err() != nil { // the manager closes
			break
		}
		switch {
		case !m.prepare(spec):
		case room && i < openAtOnce:
			wg.Go(func() { // ends when the store is open or has failed
				if _, err := m.openDormant(spec, false); err != nil {
					m.Rouse(spec.Name) // a replica that has yet to come
				}
			})
		default:
			m.alarms.set(spec.Name, nil)
		}
	}
	wg.Wait()
}

// prepare makes a replica dormant, or expects it from other nodes. It reports false for one that is
// open, or stays closed.
func (m *Manager) prepare(spec replica.Spec) bool {
	defer m.alone(spec)()
	if f, failed := m.failure(spec); m.opened(spec) != nil || failed && f.Lasts() {
		return false
	}
	if m.errands.has(spec.Group()) { // it may be leaving
		m.begin(spec, m.goingOn(spec))
		return false
	}
	if m.joins(spec) {
		m.expect(spec)
		return true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.dormant[spec.ID] = true
	m.announceLocked()
	return true
}

// checkMember has a replica that was closed find out whether its store has moved meanwhile.
func (m *Manager) checkMember(s *Store) {
	switch spec := s.Placed(); {
	case !spec.MayHaveLeft(m.cfg.Node.ServerID()):
	case m.here(spec):
		m.stay(s)
	default:
		m.leave(s)
	}
}
