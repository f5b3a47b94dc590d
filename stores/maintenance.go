package stores

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

const maintainEvery = 5 * time.Second

// maintain tends all stores now and then, until stop is closed.
func (m *Manager) maintain(stop <-chan struct{}) {
	tick := time.NewTicker(maintainEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			m.wg.Go(m.reopen) // ends when they are open
			for _, s := range m.All() {
				s.Maintain(stop)
			}
		case <-stop:
			return
		}
	}
}

func scrubbed(s replica.Spec) scrub.Store { return scrub.Store{Name: s.Name, Group: s.Group()} }

// scrubIfDue is called when a replica was listed: it may have an erasure from before.
func (m *Manager) scrubIfDue(s *Store) {
	if s.Machine.Gone().Urgent() > s.Machine.Scrubbed().Entry {
		m.scrubber.Look(scrubbed(s.Spec()))
	}
}

// scrubDue returns when what is gone from the replica has to be scrubbed, in Unix microseconds; 0:
// nothing is gone. The scrubber's passes do not see a store that sleeps.
func (s *Store) scrubDue() int64 {
	if s.Machine.Gone().Last() <= s.Machine.Scrubbed().Entry {
		s.scrubBy.Store(0)
	} else {
		s.scrubBy.CompareAndSwap(0, time.UnixMicro(s.Stamp()).Add(scrub.PassEvery).UnixMicro())
	}
	return s.scrubBy.Load()
}

// scrubs reports whether the replica is being scrubbed, and has that begun if it is due.
func (m *Manager) scrubs(s *Store) bool {
	if due := s.scrubDue(); due != 0 && due <= time.UnixMicro(s.Stamp()).Add(wakeAhead).UnixMicro() {
		s.scrubBy.Store(0)
		m.scrubber.Routine(scrubbed(s.Spec()))
	}
	return m.scrubber.Busy(scrubbed(s.Spec()))
}

// scrubHost is the manager as its scrubber sees it.
type scrubHost struct{ *Manager }

var _ scrub.Host = scrubHost{}

func (m scrubHost) Awake() (all []scrub.Store) {
	for _, s := range m.All() {
		if s.Name() != api.ConfigStore {
			all = append(all, scrubbed(s.Spec()))
		}
	}
	return all
}

func (m scrubHost) Store(id wal.GroupID) (scrub.Store, bool) {
	name := sleeper(m).name(id)
	return scrub.Store{Name: name, Group: id}, name != ""
}

func (m scrubHost) Replica(store scrub.Store) *scrub.Replica {
	spec := m.spec(store)
	if _, open := m.Get(store.Name); !open && spec.Group() == store.Group && !m.Elsewhere(store) {
		m.openDormant(spec, true)
	}
	s, ok := m.Get(store.Name)
	if !ok || s.Spec().Group() != store.Group {
		return nil
	}
	if s.Asleep() {
		s.Use()
	}
	return s.ForScrubbing(func() { m.wakeOpen(s) })
}

func (m scrubHost) spec(store scrub.Store) replica.Spec {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.known[store.Name]
}

func (m scrubHost) Elsewhere(store scrub.Store) bool {
	spec := m.spec(store)
	_, err := os.Lstat(m.dir(spec))
	return spec.Group() == store.Group && !m.here(spec) && errors.Is(err, fs.ErrNotExist)
}

func (m scrubHost) Leave(ctx context.Context, store scrub.Store) error {
	if spec := m.spec(store); spec.Group() == store.Group {
		defer m.alone(spec)() // no replica is opened between the answer and the removal
		if st, err := m.ask(ctx, spec, raftnode.Leave); err == nil && !st.Member && !st.Votes && m.Elsewhere(store) {
			return m.cfg.Node.RemoveLog(store.Group)
		}
	}
	return errors.New("the store's leader has yet to confirm that it needs nothing of this node")
}

func (m scrubHost) Peers() []string {
	return m.peers(replica.Spec{Members: []string{m.cfg.Node.ServerID()}})
}

func (m scrubHost) Differed(folder string) bool {
	why, err := os.ReadFile(filepath.Join(folder, replica.DamagedFile))
	unknown := len(why) == 0 && !errors.Is(err, fs.ErrNotExist) // a power cut or a full disk leaves it empty
	return unknown || strings.Contains(string(why), replica.ErrDiffers.Error())
}

func (m scrubHost) Full() bool { return m.DataDisk.Full() }
