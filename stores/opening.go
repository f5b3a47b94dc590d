package stores

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"

	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// Open opens one store. A store that cannot be opened is listed by Failures; the others go on. It
// is tried again, unless that is of no use.
func (m *Manager) Open(spec replica.Spec) (*Store, error) {
	defer m.alone(spec)()
	return m.openAlone(spec, false)
}

// openAlone needs alone. With doze it does not wake a store that sleeps.
func (m *Manager) openAlone(spec replica.Spec, doze bool) (*Store, error) {
	if s := m.opened(spec); s != nil {
		return s, nil
	}
	if m.isComing(spec) {
		return nil, ErrElsewhere
	}
	if f, ok := m.failure(spec); ok && f.Lasts() { // also when the damage could not be written down
		return nil, f.Err
	}
	dir := m.dir(spec)
	err := m.makeFolder(dir)
	var s *Store
	if err == nil {
		s, err = openStore(m, spec, dir, doze)
	}
	return m.list(spec, s, err)
}

// opened returns the store if it is open. Then it has not failed, whoever could not open it once more.
func (m *Manager) opened(spec replica.Spec) *Store {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.stores[spec.Name]
	if s == nil || s.Spec().Group() != spec.Group() {
		return nil
	}
	if f, ok := m.failed[spec.Name]; ok && f.Spec.Group() == spec.Group() && !f.Lasts() {
		delete(m.failed, spec.Name)
		m.announceLocked()
	}
	return s
}

// isComing reports whether the replica is open and has not had all of the store's state yet.
func (m *Manager) isComing(spec replica.Spec) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.arriving[spec.Name]
	return a.store != nil && a.spec.Group() == spec.Group()
}

// alone returns when nobody else opens the store or puts it to sleep, and keeps others from it until
// done is called.
func (m *Manager) alone(spec replica.Spec) (done func()) {
	for {
		mine := make(chan struct{})
		other, busy := m.busy.LoadOrStore(spec.Group(), mine)
		if !busy {
			return func() {
				m.busy.Delete(spec.Group())
				close(mine)
			}
		}
		<-other.(chan struct{})
	}
}

// makeFolder makes a store's folder if it is not there, durably. At a start thousands are there, and
// one sync does for them: an earlier process may have ended before its own.
func (m *Manager) makeFolder(dir string) error {
	if _, err := os.Stat(dir); err == nil && m.foldersSynced.Load() {
		return nil
	}
	err := os.MkdirAll(dir, 0o750)
	if err == nil {
		_, err = m.folderSyncs.Await(context.Background(), func() (struct{}, error) { return struct{}{}, disk.SyncDir(filepath.Dir(dir)) })
	}
	m.foldersSynced.Store(err == nil)
	return err
}

// list takes in a store that was opened, or says why it was not.
func (m *Manager) list(spec replica.Spec, s *Store, err error) (*Store, error) {
	m.mu.Lock()
	closed := m.closed
	if err == nil && s.Damage() != nil { // it was met by the first entries
		err = s.Damage()
	}
	switch {
	case err != nil:
		m.failedLocked(spec, err)
	case !closed:
		delete(m.failed, spec.Name)
		m.stores[spec.Name] = s
		if s.woke && !s.Asleep() {
			m.stats.Wakes++
		}
	}
	if delete(m.dormant, spec.ID); err != nil || !s.Asleep() {
		m.endSleepLocked(spec)
	}
	m.announceLocked()
	m.mu.Unlock()
	if err != nil {
		m.cfg.Logger.Error("store is not open on this node", "store", spec.Name, "error", err)
		defer m.repairAll()
		if s != nil {
			m.closing(s, false) // whoever was told of its leadership
			err = errors.Join(err, s.close(true))
		}
		return nil, err
	}
	if closed {
		m.closing(s, false)
		return nil, errors.Join(raftnode.ErrClosed, s.close(true))
	}
	m.scrubIfDue(s)
	return s, nil
}

// pool works on a number of stores at once.
type pool struct {
	sync.WaitGroup
	slots chan struct{}
}

func newPool(size int) *pool { return &pool{slots: make(chan struct{}, size)} }

// Go waits for a slot, and runs do in the background.
func (p *pool) Go(do func()) {
	p.slots <- struct{}{}
	p.WaitGroup.Go(func() { // ends with do
		defer func() { <-p.slots }()
		do()
	})
}
