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

// The leader compares the replicas of a store event by event: first all existing events, and then new ones.
// See raftnode/DESIGN.md, "Replicas are compared".
const (
	compareEvents = 4096            // events per step
	compareEvery  = 5 * time.Minute // interval for a store that is written to continuously
)

// ErrDiffers means that this replica's data differs from that of a majority of the store's replicas.
var ErrDiffers = fmt.Errorf("%w: the replica differs from the others", fsm.ErrDamaged)

// comparing is the progress of the comparison.
type comparing struct {
	mu   sync.Mutex // held for a step
	last time.Time  // time of the last comparison; zero if a member has been absent since
	busy bool
}

// compare performs one step of comparing the replicas, if this replica leads and the interval every has
// passed since the last comparison.
func (s *Replica) compare(every time.Duration) (more bool) {
	c := &s.comparing
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.busy && !s.Group.Comparison().Uncompared() { // the usual case: nothing is left to compare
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
	case err != nil: // for example, a member runs an earlier build
		s.Log.Debug("replicas are not compared", "error", err)
	case differs != nil:
		s.Doubt(*differs)
	}
	c.last, c.busy = time.Now(), more
	return more
}

// CompareRest compares the remaining events before the store sleeps. If too many remain, it reports false,
// and Maintain continues the comparison.
func (s *Replica) CompareRest() bool {
	for range 4 {
		if !s.compare(0) {
			return true
		}
	}
	return false
}

// doubts asks the other members whether this replica's data differs from theirs.
type doubts struct {
	store *core

	mu      sync.Mutex // guards what follows
	running bool
	asked   int       // attempts in which no majority agreed
	askedAt time.Time // when the last of these attempts began
}

const (
	doubtWait   = 20 * time.Second // for the members' answers
	doubtAgain  = 5 * time.Second
	doubtLasts  = 3 // failed attempts before the doubt is reported; a member may just have restarted
	resignAgain = 50 * time.Millisecond
)

// begin asks the members in the background what data they have at p, until a majority agrees. If the majority
// contradicts this replica, it is set aside. Without a majority nothing is changed.
func (d *doubts) begin(p raftnode.Place) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.running {
		return
	}
	d.running = d.store.checks.start(func() { // ends with an answer, or when the replica closes
		d.store.updateFinding(func(f *Finding) { f.Doubt, f.Place = true, p })
		for !d.resolve(p) && watch.Pause(d.store.life, doubtAgain) == nil {
		}
		d.mu.Lock()
		defer d.mu.Unlock()
		d.running, d.asked = false, 0
	})
}

// resolve asks the members once, and reports whether the doubt is settled.
func (d *doubts) resolve(p raftnode.Place) bool {
	s, began := d.store, time.Now()
	ctx, cancel := context.WithTimeout(s.life, doubtWait)
	defer cancel()
	verdict, damage := s.Group.Comparison().Judge(ctx, p)
	switch {
	case s.IsClosing():
		return true
	case verdict == raftnode.Sound:
		s.updateFinding(func(f *Finding) { f.Doubt, f.Place = false, raftnode.Place{} })
		return true
	// The replica cannot be read at the moment, for example because too many files are open.
	case damage != nil && !errors.Is(damage, fsm.ErrDamaged):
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
		s.Log.Error("the store's replicas differ, and no majority has the same; nothing is changed. "+
			"See docs/operations/verifying.md#replicas-that-differ", "place", p, "error", damage)
	}
	return false
}

// resign gives up the replica's vote, and reports whether it succeeded. Two of three replicas may each be
// contradicted by the other two. If both closed while still voters, no leader could remove their votes.
func (d *doubts) resign(ctx context.Context) bool {
	s := d.store
	return watch.Poll(ctx, resignAgain, func() bool {
		if s.Leadership().Role != raftnode.Follower {
			_ = s.HandOver(ctx, "") // a leader cannot give up its vote, so it hands over and resign is retried
		}
		st, err := s.cfg.Ask(ctx, raftnode.Resign)
		return err == nil && !st.Votes
	}) == nil
}

// Doubt starts asking the members whether this replica's data differs from theirs at p. It does not wait.
func (s *core) Doubt(p raftnode.Place) { s.doubts.begin(p) }

// InDoubt reports whether the members are being asked if this replica differs from them.
func (s *Replica) InDoubt() bool {
	running, _ := s.doubts.state(time.Time{})
	return running
}

// Differs reports whether the replica differs or is damaged, and no majority can repair it.
func (s *Replica) Differs() bool {
	_, hindrance := s.Repairing(time.Time{})
	return hindrance != nil
}

var errNoMajority = errors.New("no majority of the replicas agrees")

// state reports whether the members are being asked. It returns errNoMajority if at least doubtLasts
// attempts have failed and the last one began after the given time.
func (d *doubts) state(after time.Time) (running bool, hindrance error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.asked >= doubtLasts && d.askedAt.After(after) {
		hindrance = errNoMajority
	}
	return d.running, hindrance
}
