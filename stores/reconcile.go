package stores

import (
	"maps"
	"slices"

	"github.com/quorate/quorate/api"
)

// Reconcile has the node keep its part of all data stores: what is no longer named, or is named with
// another incarnation, is closed and its files are moved aside; then what is missing here is opened,
// or comes from other nodes; a bounded number at once. A replica that other nodes are to have goes
// when they have it. The config store is left alone.
func (m *Manager) Reconcile(want []Spec) {
	m.opening.Lock()
	defer m.opening.Unlock()
	gone := make(map[string]bool)
	m.mu.Lock()
	first := m.known == nil
	if first {
		m.known = make(map[string]Spec, len(want))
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
func (m *Manager) Follow(changed []Spec, gone []string) {
	m.opening.Lock()
	defer m.opening.Unlock()
	m.follow(changed, gone, false)
}

// follow needs opening. With strays, replicas that are on the disk are opened also where none is to
// be: they may have a vote.
func (m *Manager) follow(changed []Spec, gone []string, strays bool) {
	wg := newPool()
	drop := func(s *Store) {
		wg.Go(func() { m.Remove(s) }) // ends when the store is closed
	}
	m.mu.Lock() // first, see catchUp
	for _, name := range gone {
		m.knowLocked(name, nil)
	}
	for _, spec := range changed {
		m.knowLocked(spec.Name, &spec)
	}
	m.announceLocked()
	m.mu.Unlock()
	for _, name := range gone {
		if s := m.any(name); s != nil {
			drop(s)
		}
	}
	for _, spec := range changed {
		s := m.any(spec.Name)
		switch {
		case s == nil:
		case spec.group() != s.spec.group():
			drop(s)
		default:
			s.SetLimits(spec.Limits)
			m.place(s, spec)
		}
	}
	wg.Wait() // a store is closed before another one of its name opens, so that no majority has both
	for _, name := range gone {
		m.forgetUnless(name, nil)
	}
	for _, spec := range changed {
		m.forgetUnless(spec.Name, &spec)
	}
	here := slices.DeleteFunc(slices.Clone(changed), func(spec Spec) bool { return !m.here(spec) && !(strays && exists(m.dir(spec))) })
	m.openAll(here)
}

// knowLocked notes a store's spec, or that there is none any more.
func (m *Manager) knowLocked(name string, spec *Spec) {
	if old, known := m.known[name]; known && m.here(old) {
		m.wanted--
	}
	delete(m.known, name)
	if spec != nil {
		m.known[name] = *spec
		if m.here(*spec) {
			m.wanted++
		}
	}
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

// forgetUnless forgets a replica that is not open, unless it is the spec's.
func (m *Manager) forgetUnless(name string, spec *Spec) {
	m.mu.Lock()
	f, failed := m.failed[name]
	if a, ok := m.arriving[name]; !failed && ok && a.store == nil {
		f, failed = Failure{Spec: a.spec}, true
	}
	m.mu.Unlock()
	if failed && (spec == nil || spec.group() != f.Spec.group()) {
		m.forget(f)
	}
}

// place has a replica that is here follow its store's record.
func (m *Manager) place(s *Store, spec Spec) {
	same := s.placed().samePlaces(spec)
	s.Place(spec)
	switch {
	case !m.here(spec):
		m.leave(s)
	case !same || spec.mayHaveLeft(s.self): // the places may have changed twice since this node heard of them last
		m.stay(s)
	}
}

// catchUp gives a replica that was opened in the background the newest place. Its store's record may
// have changed before the replica was listed.
func (m *Manager) catchUp(s *Store) {
	for {
		m.mu.Lock()
		record, known := m.known[s.Name()]
		m.mu.Unlock()
		if !known || record.group() != s.spec.group() || record.samePlaces(s.placed()) {
			return
		}
		s.Place(record)
	}
}

// openAll opens those of the stores that are not open, a bounded number at once.
func (m *Manager) openAll(specs []Spec) {
	wg := newPool()
	for _, spec := range specs {
		if m.opened(spec) != nil {
			continue
		}
		if m.ctx.Err() != nil { // the manager closes
			break
		}
		wg.Go(func() { // ends when the store is open or has failed
			if m.joins(spec) {
				m.join(spec)
				return
			}
			switch s, err := m.Open(spec); {
			case err != nil || !spec.mayHaveLeft(s.self):
			case m.here(spec):
				m.stay(s) // the replicas may have been elsewhere while the node was stopped
			default:
				m.leave(s)
			}
		})
	}
	wg.Wait()
}
