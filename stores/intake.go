package stores

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// joinFile lies in the folder of a replica that came to this node and has not had all of the
// store's state yet. Such a replica answers nobody, and never writes the store's first members.
const (
	joinFile     = "join.json"
	snapshotFile = "snapshot.json" // raftnode's
)

// ErrElsewhere means that this node has no replica of the store, or one that is still being copied.
var ErrElsewhere = errors.New("other nodes have the store's replicas")

// here reports whether this node is to have a replica. All nodes have one of the config store.
func (m *Manager) here(spec replica.Spec) bool {
	return spec.Name == api.ConfigStore || slices.Contains(spec.Holders(), m.cfg.Node.ServerID())
}

// joins reports whether the replica comes from other nodes, if there is none yet: only the store's
// first members begin with nothing.
func (m *Manager) joins(spec replica.Spec) bool {
	dir := m.dir(spec)
	if exists(filepath.Join(dir, joinFile)) {
		return true
	}
	for _, name := range []string{replica.StateFile, snapshotFile, replica.DamagedFile} { // what a replica has that was whole once
		if exists(filepath.Join(dir, name)) {
			return false
		}
	}
	return spec.Moved || !slices.Contains(spec.Members, m.cfg.Node.ServerID())
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// arrival is a replica that comes to this node.
type arrival struct {
	spec  replica.Spec
	store *Store // nil until it is its turn
	needs uint64 // bytes that must be free for it, as was found last; 0: it was not refused
}

// join has the store's leader let this node in, and lists the replica once it has all.
func (m *Manager) join(spec replica.Spec) {
	m.expect(spec)
	m.begin(spec, m.joining(spec, nil))
}

// expect notes that a replica is to come.
func (m *Manager) expect(spec replica.Spec) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if a, ok := m.arriving[spec.Name]; !ok || a.spec.Group() != spec.Group() {
		m.forgetArrivalLocked(spec.Name)
		m.arriving[spec.Name] = arrival{spec: spec}
		m.endSleepLocked(spec)
	}
}

func (m *Manager) joining(spec replica.Spec, s *Store) step {
	return func(ctx context.Context) (step, bool) {
		if s == nil {
			if !m.hasRoom(ctx, spec) {
				return nil, true
			}
			opened, err := m.openJoining(spec)
			if err != nil {
				m.mu.Lock()
				m.forgetArrivalLocked(spec.Name)
				m.announceLocked()
				m.mu.Unlock()
				if here := m.opened(spec); here != nil {
					return m.staying(here), false
				}
				m.list(spec, nil, err)
				return nil, false
			}
			m.catchUp(opened)
			return m.joining(spec, opened), false
		}
		if s.IsClosing() { // it is dropped, or damaged
			return nil, false
		}
		if !m.here(s.Placed()) {
			return m.leaving(s), false
		}
		if s.Leadership().Role != raftnode.Serving { // it may lead: it has a vote as soon as its leader finds it sound
			if st, err := m.ask(ctx, s.Placed(), raftnode.Join); err != nil || !st.Member {
				return nil, true
			}
			wait, cancel := context.WithTimeout(ctx, errandWait)
			defer cancel()
			if s.Group.LinearizableRead(wait) != nil {
				return nil, true
			}
		}
		if err := m.arrived(s); err != nil {
			m.cfg.Logger.Error("a replica that has come is not listed", "store", s.Name(), "error", err)
			return nil, true
		}
		return nil, false
	}
}

// errOpen says that a replica need not come, since it is here and whole.
var errOpen = errors.New("the store is open")

// openJoining opens an empty replica that waits to be let in.
func (m *Manager) openJoining(spec replica.Spec) (*Store, error) {
	defer m.alone(spec)()
	if m.opened(spec) != nil {
		return nil, errOpen
	}
	dir := m.dir(spec)
	err := os.MkdirAll(dir, 0o750)
	if err == nil {
		err = disk.WriteJSON(filepath.Join(dir, joinFile), struct {
			Format int    `json:"format"`
			Store  string `json:"store"`
		}{1, spec.Name})
	}
	if err == nil {
		err = disk.SyncDir(filepath.Dir(dir))
	}
	if err != nil {
		return nil, err
	}
	s, err := openStore(m, spec, dir, false)
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.arriving[spec.Name] = arrival{spec: spec, store: s}
	m.announceLocked()
	return s, nil
}

// arrived lists a replica that has all.
func (m *Manager) arrived(s *Store) error {
	defer m.alone(s.Spec())() // for a moment it neither joins nor is listed, and would be opened once more
	if err := os.Remove(filepath.Join(s.dir, joinFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := disk.SyncDir(s.dir); err != nil {
		return err
	}
	m.mu.Lock()
	if m.arriving[s.Name()].store != s || m.closed {
		m.mu.Unlock()
		return nil
	}
	m.forgetArrivalLocked(s.Name())
	delete(m.failed, s.Name())
	m.stores[s.Name()] = s
	s.silent.Store(false)
	s.Use()
	m.announceLocked()
	m.mu.Unlock()
	m.cfg.Logger.Info("a replica has come to this node", "store", s.Name())
	m.scrubIfDue(s)
	if m.cfg.OnArrived != nil {
		m.cfg.OnArrived(s)
	}
	return nil
}

// leave closes the replica once the store goes on without it.
func (m *Manager) leave(s *Store) { m.begin(s.Spec(), m.leaving(s)) }

func (m *Manager) leaving(s *Store) step {
	return func(ctx context.Context) (step, bool) {
		if s.IsClosing() {
			return nil, false
		}
		if m.here(s.Placed()) {
			return m.staying(s), false
		}
		if st, err := m.ask(ctx, s.Placed(), raftnode.Leave); err != nil || st.Member || st.Votes {
			return nil, true
		}
		m.cfg.Logger.Info("a replica leaves this node: other nodes have the store", "store", s.Name())
		if err := m.remove(s, false); err != nil {
			return nil, false // remove has said so
		}
		return nil, false
	}
}

// stay makes sure that the store's members count a replica that is here. The store may have been
// elsewhere for a while, and its leader may have taken this one out.
func (m *Manager) stay(s *Store) { m.begin(s.Spec(), m.staying(s)) }

func (m *Manager) staying(s *Store) step {
	return func(ctx context.Context) (step, bool) {
		if s.IsClosing() || s.Leadership().Role == raftnode.Serving {
			return nil, false
		}
		if !m.here(s.Placed()) {
			return m.leaving(s), false
		}
		st, err := m.ask(ctx, s.Placed(), raftnode.Join)
		return nil, err != nil || !st.Member
	}
}

// goingOn decides what is left to do for a replica whose store's record changed while an errand about
// it was under way.
func (m *Manager) goingOn(spec replica.Spec) step {
	return func(context.Context) (step, bool) {
		id := spec.Group()
		m.mu.Lock()
		defer m.mu.Unlock()
		s, a := m.stores[spec.Name], m.arriving[spec.Name]
		f, failed := m.failed[spec.Name]
		record, known := m.known[spec.Name]
		switch {
		case a.spec.Name != "" && a.spec.Group() == id:
			return m.joining(a.spec, a.store), false
		case s != nil && s.Spec().Group() == id && m.here(s.Placed()):
			return m.staying(s), false
		case s != nil && s.Spec().Group() == id:
			return m.leaving(s), false
		case failed && f.Spec.Group() == id && f.isDamage():
			return m.repairing(f.Spec), false
		case m.dormant[spec.ID]: // it has fallen asleep; its note says whether it is in its place
		case !failed && known && record.Group() == id && m.here(record): // it has just left
			m.arriving[spec.Name] = arrival{spec: record}
			m.announceLocked()
			return m.joining(record, nil), false
		}
		return nil, false
	}
}

// arrivingStores lists replicas that are on their way to this node.
func (m *Manager) arrivingStores() []*Store {
	m.mu.Lock()
	defer m.mu.Unlock()
	list := make([]*Store, 0, len(m.arriving))
	for _, a := range m.arriving {
		if a.store != nil {
			list = append(list, a.store)
		}
	}
	return list
}

// Copying names the stores whose replicas are on their way to this node.
func (m *Manager) Copying() []string {
	m.mu.Lock()
	names := slices.Collect(maps.Keys(m.arriving))
	m.mu.Unlock()
	slices.Sort(names)
	return names
}

// Replicas counts the replicas of stores that this node has, and those that are on their way here.
// One that has failed on its way has not arrived.
func (m *Manager) Replicas() (here, copying int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	here, copying = len(m.stores)+len(m.dormant)+len(m.failed), len(m.arriving)
	if _, ok := m.stores[api.ConfigStore]; ok {
		here--
	}
	for _, f := range m.failed {
		if f.joining {
			here, copying = here-1, copying+1
		}
	}
	return here, copying
}

// OpenOrCopy is Open for the config store, without which there is no other. When its replica is
// damaged or not there yet, it returns once other nodes have given it one.
func (m *Manager) OpenOrCopy(ctx context.Context, spec replica.Spec) (*Store, error) {
	if m.joins(spec) {
		m.join(spec)
	} else if s, err := m.Open(spec); err == nil {
		return s, nil
	} else if errors.Is(err, ErrElsewhere) {
		// it is on its way
	} else if f, ok := m.failure(spec); !ok || !f.isDamage() || m.irreparable(spec) != "" {
		return nil, err
	}
	var whole *Store
	ended := m.changed.Wait(ctx, func() (open bool) {
		whole, open = m.Get(spec.Name)
		return open
	})
	return whole, ended
}

// Lagging names the stores whose replicas here have missed entries for a while, and some of those
// that Resync has not reached.
func (m *Manager) Lagging() (names []string) {
	names = m.stale.some(maxOwed)
	stale := len(names)
	for _, s := range m.All() {
		if since := s.Group.MissesSince(); !since.IsZero() && time.Since(since) > laggingAfter && !slices.Contains(names[:stale], s.Name()) {
			names = append(names, s.Name())
		}
	}
	return names
}

// laggingAfter is how long a replica may take to get an entry that its leader has committed.
const laggingAfter = 5 * time.Second

// Space returns how many bytes are free on the data disk, and how many there are; 0 and 0 where that
// is not known.
func (m *Manager) Space() (free, total uint64) { return disk.Space(m.cfg.Dir) }
