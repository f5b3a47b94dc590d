package stores

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// The replicas of a store are compared, event by event, by the node that leads it: all events once,
// and then what comes. See raftnode/DESIGN.md, "Replicas are compared".
const (
	compareEvents = 4096            // in a step
	compareEvery  = 5 * time.Minute // a store that is written to all the time
)

// errDiffers means that a majority of the store's replicas has something else than this one.
var errDiffers = fmt.Errorf("%w: the replica differs from the others", fsm.ErrDamaged)

// comparing is how far the store is with that.
type comparing struct {
	mu   sync.Mutex // held for a step
	last time.Time  // when all was compared last; zero: a member has been away since
	busy bool
}

// compare makes a step of comparing the replicas, if this one leads and the last comparison is so
// long ago.
func (s *Store) compare(every time.Duration) (more bool) {
	c := &s.comparing
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.busy && !s.group.Uncompared() { // nearly always
		return false
	}
	if s.Leadership().Role != raftnode.Serving || !s.group.Complete() {
		c.last, c.busy = time.Time{}, false
		return false
	}
	if !c.busy && time.Since(c.last) < every {
		return false
	}
	differs, more, err := s.group.Compare(context.Background(), compareEvents)
	switch {
	case err != nil: // a member is of an earlier build, say
		s.log.Debug("replicas are not compared", "error", err)
	case differs != nil:
		s.doubt(*differs)
	}
	c.last, c.busy = time.Now(), more
	return more
}

// compareRest compares what is left before the store sleeps. If that is much, it reports false, and
// maintain goes on with it.
func (s *Store) compareRest() bool {
	for range 4 {
		if !s.compare(0) {
			return true
		}
	}
	return false
}

// doubt is that a replica here may differ from the others.
type doubt struct {
	store *Store
	place raftnode.Place
	asked int // how often no majority had the same
}

const (
	doubtWait  = 20 * time.Second // for the members' answers
	doubtAgain = 5 * time.Second
	doubtLasts = 3 // times that were asked in vain: a member may just have been restarted
)

// doubt finds out in the background what the members together say of this replica, until they say
// it. One that a majority contradicts is set aside. Where no majority agrees nothing is touched.
func (m *Manager) doubt(s *Store, p raftnode.Place) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if d := m.doubts[s.Name()]; m.closed || d != nil && d.store == s {
		return
	}
	if m.stores[s.Name()] != s && m.arriving[s.Name()].store != s { // it is being opened, and will be told again, or is closed
		return
	}
	d := &doubt{store: s, place: p}
	m.doubts[s.Name()] = d
	m.wg.Go(func() { // ends with an answer, or when the store is closed
		defer func() {
			m.mu.Lock()
			defer m.mu.Unlock()
			if m.doubts[s.Name()] == d {
				delete(m.doubts, s.Name())
			}
		}()
		for !m.resolve(d) {
			select {
			case <-time.After(doubtAgain):
			case <-s.waits.gone:
				return
			case <-m.ctx.Done():
				return
			}
		}
	})
}

// resolve reports whether it is known who is right.
func (m *Manager) resolve(d *doubt) bool {
	ctx, cancel := context.WithTimeout(m.ctx, doubtWait) // Close waits for this
	defer cancel()
	s := d.store
	verdict, damage := s.group.Judge(ctx, d.place)
	switch {
	case s.IsClosing(), verdict == raftnode.Sound:
		return true
	case damage != nil && !errors.Is(damage, fsm.ErrDamaged): // it cannot be read now: too many files are open, say
		return true
	case verdict == raftnode.Contradicted && damage != nil:
		s.setAside(damage)
		return true
	case verdict == raftnode.Contradicted:
		if !m.resign(ctx, s) {
			return false
		}
		s.setAside(fmt.Errorf("%w in %v", errDiffers, d.place))
		return true
	}
	if damage != nil {
		s.examiner.begin()
	}
	m.mu.Lock()
	d.asked++
	lasts := d.asked == doubtLasts
	m.mu.Unlock()
	if lasts {
		s.log.Error("the store's replicas differ, and no majority has the same; nothing is changed. See docs/failures.md", "place", d.place, "error", damage)
	}
	return false
}

// resign has a replica lose its vote, and reports whether it has. Two of three may each be contradicted
// by the other two: if both closed while they have votes, nobody could lead, nor take them away.
func (m *Manager) resign(ctx context.Context, s *Store) bool {
	for {
		if s.Leadership().Role != raftnode.Follower {
			_ = s.handOver(ctx, "") // nobody takes the vote of who leads; it is tried again
		}
		if st, err := m.ask(ctx, s.placed(), raftnode.Resign); err == nil && !st.Votes {
			return true
		}
		select {
		case <-time.After(errandAgain):
		case <-s.waits.gone:
			return false
		case <-ctx.Done():
			return false
		}
	}
}

// Differing names the stores whose replicas differ or are damaged, where no majority has the same.
func (m *Manager) Differing() (names []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for name, d := range m.doubts {
		if d.asked >= doubtLasts {
			names = append(names, name)
		}
	}
	for name, s := range m.stores {
		if s.examiner.lasts() {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
