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

func scrubbed(s replica.Spec) scrub.Store { return scrub.Store{Name: s.Name, Group: s.Group()} }

// scrubIfDue is called when a replica enters service, since it may have an erasure that is not scrubbed yet.
func (m *Manager) scrubIfDue(s *Store) {
	if s.Machine.Gone().Urgent() > s.Machine.Scrubbed().Entry {
		m.scrubber.Look(scrubbed(s.Spec()))
	}
}

// scrubDue returns when the replica's deleted data has to be scrubbed, in Unix microseconds, or 0 if there is
// none. It is needed because the scrubber's periodic passes skip sleeping stores.
func (s *Store) scrubDue() int64 {
	if s.Machine.Gone().Last() <= s.Machine.Scrubbed().Entry {
		s.scrubBy.Store(0)
	} else {
		s.scrubBy.CompareAndSwap(0, time.UnixMicro(s.Stamp()).Add(scrub.PassEvery).UnixMicro())
	}
	return s.scrubBy.Load()
}

// scrubs reports whether the replica is being scrubbed, and starts a scrub if one is due.
func (m *Manager) scrubs(s *Store) bool {
	if due := s.scrubDue(); due != 0 && due <= time.UnixMicro(s.Stamp()).Add(wakeAhead).UnixMicro() {
		s.scrubBy.Store(0)
		m.scrubber.Routine(scrubbed(s.Spec()))
	}
	return m.scrubber.Busy(scrubbed(s.Spec()))
}

// scrubHost adapts the Manager to scrub.Host.
type scrubHost struct{ m *Manager }

var _ scrub.Host = scrubHost{}

func (h scrubHost) Awake() (all []scrub.Store) {
	for _, s := range h.m.All() {
		if s.Name() != api.ConfigStore {
			all = append(all, scrubbed(s.Spec()))
		}
	}
	return all
}

// find returns the group's slot and record. The slot is nil if the store is deleted.
func (h scrubHost) find(id wal.GroupID) (sl *slot, spec replica.Spec, here bool) {
	h.m.mu.Lock()
	defer h.m.mu.Unlock()
	sl = h.m.groupLocked(id)
	if sl == nil {
		return nil, spec, false
	}
	return sl, sl.spec, sl.here
}

func (h scrubHost) Store(id wal.GroupID) (scrub.Store, bool) {
	sl, spec, _ := h.find(id)
	return scrub.Store{Name: spec.Name, Group: id}, sl != nil
}

func (h scrubHost) Replica(store scrub.Store) *scrub.Replica {
	m := h.m
	m.mu.Lock()
	defer m.mu.Unlock()
	sl := m.groupLocked(store.Group)
	if sl == nil {
		return nil
	}
	m.awaitLocked(context.Background(), sl, func() bool {
		isClosed := sl.sleeps() && sl.phase != readOnly
		if isClosed {
			m.wantLocked(sl, readForScrub)
		}
		return !isClosed
	})
	sl.wants &^= readForScrub
	if !sl.phase.serves() {
		return nil
	}
	if sl.phase == readOnly {
		sl.open.Use()
	}
	return sl.open.ForScrubbing(func() { m.wakeAsync(sl) })
}

func (h scrubHost) Elsewhere(store scrub.Store) bool {
	sl, _, here := h.find(store.Group)
	_, err := os.Lstat(h.m.folders.of(store.Group))
	return sl != nil && !here && errors.Is(err, fs.ErrNotExist)
}

func (h scrubHost) Leave(ctx context.Context, store scrub.Store) error {
	err := errors.New("the store's leader has yet to confirm that it needs nothing of this node")
	if sl, spec, _ := h.find(store.Group); sl != nil {
		// Run as a step, so that no replica opens between the leader's answer and the removal of the log.
		h.m.runNow(ctx, sl, forgetLog, func(ctx context.Context) {
			if st, refused := h.m.leaders.ask(ctx, spec, raftnode.Leave); refused == nil && !st.Member &&
				!st.Votes && h.Elsewhere(store) {
				err = h.m.cfg.Node.RemoveLog(store.Group)
			}
		})
	}
	return err
}

func (h scrubHost) Peers() []string {
	return h.m.leaders.peers(replica.Spec{Members: []string{h.m.cfg.Node.ServerID()}})
}

func (h scrubHost) Differed(folder string) bool { return hasDiffered(folder) }

// hasDiffered reports whether the replica may have been set aside because it differs from the others.
func hasDiffered(folder string) bool {
	why, err := os.ReadFile(filepath.Join(folder, replica.DamagedFile))
	unknown := len(why) == 0 && !errors.Is(err, fs.ErrNotExist) // a power cut or a full disk can leave the file empty
	return unknown || strings.Contains(string(why), replica.ErrDiffers.Error())
}

func (h scrubHost) Full() bool { return h.m.DataDisk.Full() }

func (h scrubHost) Disk() (free, reserve uint64) {
	d := h.m.DataDisk.Measure()
	return d.Free, d.Reserve
}

// Short reports whether disk space is low. It does so well before the disk is down to its reserve, where
// stores refuse appends.
func (h scrubHost) Short() bool {
	d := h.m.DataDisk.Now()
	return d.Free < 2*d.Reserve || len(h.m.NoRoom()) > 0
}

func (h scrubHost) Whole(store scrub.Store) bool {
	return h.m.cfg.Whole != nil && h.m.cfg.Whole(store.Name)
}

func (h scrubHost) Verify(ctx context.Context, store scrub.Store) (sound, replicas int) {
	if h.m.cfg.Verify == nil {
		return 0, 0
	}
	all := h.m.cfg.Verify(ctx, store.Name)
	if sl, _, _ := h.find(store.Group); sl == nil { // the result may be for a new store of that name
		return 0, 0
	}
	for _, r := range all {
		if r.Sound() {
			sound++
		}
	}
	return sound, len(all)
}

func (h scrubHost) Cut(id wal.GroupID) (cut, known bool) {
	m := h.m
	m.mu.Lock()
	sl := m.groupLocked(id)
	if sl == nil || !sl.phase.serves() && !sl.phase.sleeps() {
		m.mu.Unlock()
		return false, false
	}
	spec, open := sl.spec, sl.open
	m.mu.Unlock()
	if open != nil {
		return open.Machine.Gone().Last() > 0, true
	}
	if n := m.sleepRecords.read(spec); n != nil && n.Cut != nil {
		return *n.Cut, true
	}
	r := h.Replica(scrubbed(spec))
	return r != nil && r.Machine.Gone().Last() > 0, r != nil
}
