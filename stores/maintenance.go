package stores

import (
	"context"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/disk"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/scrub"
)

// Streams are tended in the background, one store after the other: the leader proposes expiries of
// events that are too old, and every replica scavenges what is gone and gives the space to the file
// system. What there is to do is done in small steps, with a pause after each as long as the step
// took, so that it takes half of one core and of the disk at most.
const (
	maintainEvery  = 5 * time.Second  // how often the manager looks
	maintainAtMost = 20 * time.Second // at one store, before it is the next one's turn
	expireAtOne    = 16               // streams whose expiries wait together: each reads a thousand events while it is applied
)

// maintain tends all stores now and then, until stop is closed.
func (m *Manager) maintain(stop <-chan struct{}) {
	tick := time.NewTicker(maintainEvery)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			m.wg.Go(m.reopen) // ends when they are open
			for _, s := range m.All() {
				s.maintain(stop)
			}
		case <-stop:
			return
		}
	}
}

// maintain does what there is to do for the store's streams.
func (s *Store) maintain(stop <-chan struct{}) {
	deadline := time.Now().Add(maintainAtMost)
	steps := func(step func() bool) {
		for time.Now().Before(deadline) {
			began := time.Now()
			if !step() { // at nearly all stores, at once
				return
			}
			select {
			case <-time.After(time.Since(began)):
			case <-stop:
				return
			}
		}
	}
	var cut []string
	steps(func() (more bool) {
		cut, more = s.expire(cut, stop)
		return more
	})
	s.subscriptions.sweep()
	steps(s.scavenge)
	steps(s.giveBack)
	steps(func() bool { return s.compare(compareEvery) })
}

// expire makes events that are too old gone for good. cut are the streams of which the last step
// cut something: there may be more in them. more reports whether another step should follow.
func (s *Store) expire(cut []string, stop <-chan struct{}) (_ []string, more bool) {
	if s.Leadership().Role != raftnode.Serving || s.machine.Pressure() > maxPressure/2 {
		return nil, false
	}
	now := s.agedBy()
	more = true // streams were not looked for yet
	if len(cut) < expireAtOne {
		var found []string
		var err error
		if found, more, err = s.machine.Expirable(now, expireAtOne-len(cut)); err != nil {
			s.log.Error("looking for events that are too old failed", "error", err)
			return nil, false
		}
		cut = append(cut, found...)
	}
	results := make(chan string, len(cut)) // each stream is told once: its name when something was cut, else nothing
	for _, stream := range cut {
		c := &fsm.StreamChange{Op: fsm.StreamExpire, Stream: stream, Expected: api.ExpectAny, Time: now}
		if before, err := s.machine.Misdated(stream, now); err == nil && before > 0 {
			c.Op, c.Before = fsm.StreamTruncate, before
		}
		if err := s.change(c, func(v any) any { return v }, func(v any, err *api.Error) {
			if r, ok := v.(fsm.StreamResult); ok && err == nil && r.Changed {
				results <- stream
			} else {
				results <- ""
			}
		}); err != nil {
			results <- ""
		}
	}
	var again []string
	for range cut {
		select {
		case stream := <-results:
			if stream != "" {
				again = append(again, stream)
			}
		case <-stop:
			return nil, false
		}
	}
	return again, more || len(again) > 0
}

// scavenge makes a step of replacing what is gone.
func (s *Store) scavenge() (more bool) {
	did, err := s.machine.Scavenge()
	if errors.Is(err, fsm.ErrDamaged) { // any other error has ended the replica through OnFatal
		s.examiner.begin()
	}
	if err != nil {
		return false
	}
	s.scavenged.Add(uint64(did.Events))
	return did.More
}

// giveBack makes a step of giving what is free to the file system.
func (s *Store) giveBack() (more bool) {
	n, more, err := s.machine.GiveBack()
	s.givenBack.Add(uint64(n))
	switch {
	case errors.Is(err, disk.ErrNoHoles):
		if !s.noHoles.Swap(true) { // once; what is free is used for new events all the same
			s.log.Warn("space of events that are gone is used again, but not given back", "error", err)
		}
	case err != nil:
		s.log.Error("space was not given back", "error", err)
	case n > 0:
		s.log.Info("space of events that are gone was given back", "bytes", n, "in_all", s.givenBack.Load(), "events_scavenged", s.scavenged.Load())
	}
	return more && err == nil
}

// Scavenged returns how many events this replica has scavenged since it was opened, and how many
// bytes it has given back to the file system.
func (s *Store) Scavenged() (events, bytes uint64) { return s.scavenged.Load(), s.givenBack.Load() }

func (s Spec) scrubbed() scrub.Store { return scrub.Store{Name: s.Name, Group: s.group()} }

// scrubIfDue is called when a replica was listed: it may have an erasure from before.
func (m *Manager) scrubIfDue(s *Store) {
	if s.machine.Gone().Urgent() > s.machine.Scrubbed().Entry {
		m.scrubber.Look(s.spec.scrubbed())
	}
}

// scrubDue returns when what is gone from the replica has to be scrubbed, in Unix microseconds; 0:
// nothing is gone. The scrubber's passes do not see a store that sleeps.
func (s *Store) scrubDue() int64 {
	if s.machine.Gone().Last() <= s.machine.Scrubbed().Entry {
		s.scrubBy.Store(0)
	} else {
		s.scrubBy.CompareAndSwap(0, s.agreed().Add(scrub.PassEvery).UnixMicro())
	}
	return s.scrubBy.Load()
}

// scrubs reports whether the replica is being scrubbed, and has that begun if it is due.
func (m *Manager) scrubs(s *Store) bool {
	if due := s.scrubDue(); due != 0 && due <= s.agreed().Add(wakeAhead).UnixMicro() {
		s.scrubBy.Store(0)
		m.scrubber.Routine(s.spec.scrubbed())
	}
	return m.scrubber.Busy(s.spec.scrubbed())
}

// any reports whether a backup is under way.
func (s *keySets) any() bool { return !s.endBefore(math.MaxUint64, false) }

// endBefore implements scrub.Replica.EndBackups.
func (s *keySets) endBefore(entry uint64, force bool) (none bool) {
	s.mu.Lock()
	old := slices.DeleteFunc(slices.Clone(s.sets), func(set *keySet) bool { return set.head.Applied >= entry })
	s.mu.Unlock()
	if force {
		for _, set := range old {
			s.drop(set)
		}
	}
	return force || len(old) == 0
}

// scrubHost is the manager as its scrubber sees it.
type scrubHost struct{ *Manager }

var _ scrub.Host = scrubHost{}

func (m scrubHost) Awake() (all []scrub.Store) {
	for _, s := range m.All() {
		if s.Name() != api.ConfigStore {
			all = append(all, s.spec.scrubbed())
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
	if _, open := m.Get(store.Name); !open && spec.group() == store.Group && !m.Elsewhere(store) {
		m.openDormant(spec, true)
	}
	s, ok := m.Get(store.Name)
	if !ok || s.spec.group() != store.Group {
		return nil
	}
	if s.Asleep() {
		s.Use()
	}
	return &scrub.Replica{Group: s.group, Machine: s.machine, Scavenged: &s.scavenged, EndBackups: s.keySets.endBefore, Wake: func() { m.wakeOpen(s) }}
}

func (m scrubHost) spec(store scrub.Store) Spec {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.known[store.Name]
}

func (m scrubHost) Elsewhere(store scrub.Store) bool {
	spec := m.spec(store)
	_, err := os.Lstat(m.dir(spec))
	return spec.group() == store.Group && !m.here(spec) && errors.Is(err, fs.ErrNotExist)
}

func (m scrubHost) Leave(ctx context.Context, store scrub.Store) error {
	if spec := m.spec(store); spec.group() == store.Group {
		defer m.alone(spec)() // no replica is opened between the answer and the removal
		if st, err := m.ask(ctx, spec, raftnode.Leave); err == nil && !st.Member && !st.Votes && m.Elsewhere(store) {
			return m.cfg.Node.RemoveLog(store.Group)
		}
	}
	return errors.New("the store's leader has yet to confirm that it needs nothing of this node")
}

func (m scrubHost) Peers() []string { return m.peers(Spec{Members: []string{m.cfg.Node.ServerID()}}) }

func (m scrubHost) Differed(folder string) bool {
	why, err := os.ReadFile(filepath.Join(folder, damagedFile))
	unknown := len(why) == 0 && !errors.Is(err, fs.ErrNotExist) // a power cut or a full disk leaves it empty
	return unknown || strings.Contains(string(why), errDiffers.Error())
}
