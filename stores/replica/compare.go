package replica

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// The replicas of a store are compared, event by event, by the node that leads it: all events once,
// and then what comes. See raftnode/DESIGN.md, "Replicas are compared".
const (
	compareEvents = 4096            // in a step
	compareEvery  = 5 * time.Minute // a store that is written to all the time
)

// ErrDiffers means that a majority of the store's replicas has something else than this one.
var ErrDiffers = fmt.Errorf("%w: the replica differs from the others", fsm.ErrDamaged)

// comparing is how far the store is with that.
type comparing struct {
	mu   sync.Mutex // held for a step
	last time.Time  // when all was compared last; zero: a member has been away since
	busy bool
}

// compare makes a step of comparing the replicas, if this one leads and the last comparison is so
// long ago.
func (s *Replica) compare(every time.Duration) (more bool) {
	c := &s.comparing
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.busy && !s.Group.Comparison().Uncompared() { // nearly always
		return false
	}
	if s.Leadership().Role != raftnode.Serving || !s.Group.Comparison().Complete() {
		c.last, c.busy = time.Time{}, false
		return false
	}
	if !c.busy && time.Since(c.last) < every {
		return false
	}
	differs, more, err := s.Group.Comparison().Compare(s.life, compareEvents)
	switch {
	case err != nil: // a member is of an earlier build, say
		s.Log.Debug("replicas are not compared", "error", err)
	case differs != nil:
		s.Doubt(*differs)
	}
	c.last, c.busy = time.Now(), more
	return more
}

// CompareRest compares what is left before the store sleeps. If that is much, it reports false, and
// Maintain goes on with it.
func (s *Replica) CompareRest() bool {
	for range 4 {
		if !s.compare(0) {
			return true
		}
	}
	return false
}

// doubts finds out whether the replica differs from the others.
type doubts struct {
	store *core

	mu      sync.Mutex // guards what follows
	running bool
	asked   int       // how often no majority had the same
	askedAt time.Time // when the last of these questions began
}

const (
	doubtWait   = 20 * time.Second // for the members' answers
	doubtAgain  = 5 * time.Second
	doubtLasts  = 3 // times that were asked in vain: a member may just have been restarted
	resignAgain = 50 * time.Millisecond
)

// begin asks the members in the background what they have at the place, until a majority agrees. A
// replica that the majority contradicts is set aside. Without a majority nothing is touched.
func (d *doubts) begin(p raftnode.Place) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.running {
		return
	}
	d.running = d.store.checks.start(func() { // ends with an answer, or when the replica closes
		d.store.note(func(f *Finding) { f.Doubt, f.Place = true, p })
		for !d.resolve(p) && watch.Pause(d.store.life, doubtAgain) == nil {
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		d.running, d.asked = false, 0
	})
}

// resolve reports whether it is known who is right.
func (d *doubts) resolve(p raftnode.Place) bool {
	s, began := d.store, time.Now()
	ctx, cancel := context.WithTimeout(s.life, doubtWait)
	defer cancel()
	verdict, damage := s.Group.Comparison().Judge(ctx, p)
	switch {
	case s.IsClosing():
		return true
	case verdict == raftnode.Sound:
		s.note(func(f *Finding) { f.Doubt, f.Place = false, raftnode.Place{} })
		return true
	case damage != nil && !errors.Is(damage, fsm.ErrDamaged): // it cannot be read now: too many files are open, say
		return true
	case verdict == raftnode.Contradicted && damage != nil:
		s.SetAside(damage)
		return true
	case verdict == raftnode.Contradicted:
		if !d.resign(ctx) {
			return false
		}
		s.SetAside(fmt.Errorf("%w in %v", ErrDiffers, p))
		return true
	}
	if damage != nil {
		s.Examine()
	}
	d.mu.Lock()
	d.asked, d.askedAt = d.asked+1, began
	lasts := d.asked == doubtLasts
	d.mu.Unlock()
	if lasts {
		s.Log.Error("the store's replicas differ, and no majority has the same; nothing is changed. See docs/verifying.md#replicas-that-differ", "place", p, "error", damage)
	}
	return false
}

// resign gives up the replica's vote, and reports whether it is gone. Two of three replicas may each
// be contradicted by the other two. If both closed with their votes, no leader could take them away.
func (d *doubts) resign(ctx context.Context) bool {
	s := d.store
	return watch.Poll(ctx, resignAgain, func() bool {
		if s.Leadership().Role != raftnode.Follower {
			_ = s.HandOver(ctx, "") // a leader keeps its vote, and tries again
		}
		st, err := s.cfg.Ask(ctx, raftnode.Resign)
		return err == nil && !st.Votes
	}) == nil
}

// Doubt has the members asked whether this replica differs from them at the place. It does not wait.
func (s *core) Doubt(p raftnode.Place) { s.doubts.begin(p) }

// InDoubt reports whether the members are being asked if this replica differs from them.
func (s *Replica) InDoubt() bool {
	running, _ := s.doubts.state(time.Time{})
	return running
}

// Differs reports whether the replica differs or is damaged, and no majority can put it right.
func (s *Replica) Differs() bool {
	_, hindrance := s.Repairing(time.Time{})
	return hindrance != nil
}

var errNoMajority = errors.New("no majority of the replicas agrees")

// state reports whether the members are being asked, and errNoMajority if that has long been in vain and
// the last question began after the time.
func (d *doubts) state(after time.Time) (running bool, hindrance error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.asked >= doubtLasts && d.askedAt.After(after) {
		hindrance = errNoMajority
	}
	return d.running, hindrance
}
