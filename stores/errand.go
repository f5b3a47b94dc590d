package stores

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/raftnode/wal"
	"github.com/quorate/quorate/stores/replica"
)

// Replicas come to this node, leave it, and are copied anew when they are damaged. Each is an
// errand: a step that may be repeated, until it says that it is done. A few run at once, and one
// that has to wait for other nodes gives its place to the next. What is on the disk tells after a
// crash where to go on.
const (
	errandsAtOnce = 8
	errandAgain   = 50 * time.Millisecond // before the second step, and twice as long each time …
	errandAtMost  = 3 * time.Second       // … up to this
	errandWait    = 10 * time.Second      // for other nodes, in one step
)

// errands is what the manager has to do.
type errands struct {
	mu      sync.Mutex // guards what follows
	all     map[wal.GroupID]*errand
	running int
	wake    watch.Signal // an errand is added or done
}

// step does a part of an errand. It returns what comes next, or reports that it is to be repeated
// after a pause; with neither the errand is done.
type step func(ctx context.Context) (next step, again bool)

// errand is about one replica.
type errand struct {
	spec  replica.Spec
	step  step
	more  bool // something else was asked for meanwhile
	pause time.Duration
	due   time.Time
	busy  bool
	end   context.CancelFunc // of the step that runs
	over  bool               // it is not wanted any more
}

func newErrands() *errands {
	return &errands{all: make(map[wal.GroupID]*errand)}
}

// begin has an errand carried out in the background. While one about the same replica is under way,
// that one goes on, and what is left to do is decided at its end.
func (m *Manager) begin(spec replica.Spec, first step) {
	e, id := m.errands, spec.Group()
	e.mu.Lock()
	defer e.mu.Unlock()
	if m.ctx.Err() != nil {
		return
	}
	if t := e.all[id]; t != nil {
		t.more = true
		return
	}
	e.all[id] = &errand{spec: spec, step: first}
	e.wake.Notify()
	if e.running < errandsAtOnce {
		e.running++
		m.wg.Go(m.runErrands) // ends when there are none, or with Close
	}
}

// forgo ends an errand: the store is dropped. It returns when no step runs any more.
func (m *Manager) forgo(id wal.GroupID) {
	for {
		e := m.errands
		e.mu.Lock()
		t, wake := e.all[id], e.wake.Next()
		if t == nil {
			e.mu.Unlock()
			return
		}
		if t.over = true; t.end != nil {
			t.end()
		}
		if !t.busy {
			delete(e.all, id)
			e.mu.Unlock()
			return
		}
		e.mu.Unlock()
		select {
		case <-wake:
		case <-m.ctx.Done():
			return
		}
	}
}

func (m *Manager) runErrands() {
	e := m.errands
	for {
		t, wait, wake := e.next(time.Now())
		if t == nil && wait == 0 || m.ctx.Err() != nil {
			return
		}
		if t == nil {
			timer := time.NewTimer(wait)
			select {
			case <-timer.C:
			case <-wake:
			case <-m.ctx.Done():
			}
			timer.Stop()
			continue
		}
		step, end := context.WithCancel(m.ctx)
		e.mu.Lock()
		t.end = end
		e.mu.Unlock()
		next, again := t.step(step)
		end()
		e.ended(t, next, again, m.goingOn(t.spec))
	}
}

// next returns an errand to go on with, or how long to wait for one. With neither there are none,
// or others see to them, and the caller ends.
func (e *errands) next(now time.Time) (t *errand, wait time.Duration, wake <-chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	idle := 0
	for _, c := range e.all {
		if c.busy {
			continue
		}
		idle++
		if left := c.due.Sub(now); left > 0 {
			if wait == 0 || left < wait {
				wait = left
			}
		} else if t == nil || c.due.Before(t.due) {
			t = c
		}
	}
	if t != nil {
		t.busy = true
		return t, 0, nil
	}
	if idle < e.running { // more workers than errands
		e.running--
		return nil, 0, nil
	}
	return nil, wait, e.wake.Next()
}

// ended notes what a step has said. When the errand is done, rest decides whether more is left.
func (e *errands) ended(t *errand, next step, again bool, rest step) {
	e.mu.Lock()
	defer e.mu.Unlock()
	t.busy = false
	if t.more && next == nil && !again {
		t.more, next = false, rest
	}
	if t.over || next == nil && !again {
		delete(e.all, t.spec.Group())
		e.wake.Notify()
		return
	}
	if next != nil {
		t.step, t.pause, t.due = next, 0, time.Time{}
		return
	}
	t.pause = min(max(2*t.pause, errandAgain), errandAtMost)
	t.due = time.Now().Add(t.pause)
}

// peers returns the servers to ask about a store's members: any of them may lead it, whatever its
// record says now.
func (m *Manager) peers(spec replica.Spec) []string {
	all := append(slices.Clone(spec.Wanted), spec.Members...)
	if m.cfg.Peers != nil {
		all = append(all, m.cfg.Peers()...)
	}
	slices.Sort(all)
	all = slices.DeleteFunc(slices.Compact(all), func(id string) bool { return slices.Contains(spec.Readers, id) })
	return append(all, spec.Readers...) // they may be far away
}

// ask tells the store's leader what this node wants.
func (m *Manager) ask(ctx context.Context, spec replica.Spec, wish raftnode.Wish) (raftnode.Standing, error) {
	ctx, cancel := context.WithTimeout(ctx, errandWait)
	defer cancel()
	return m.cfg.Node.Ask(ctx, spec.Group(), m.peers(spec), wish)
}

// has reports whether there is an errand about the replica.
func (e *errands) has(id wal.GroupID) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.all[id] != nil
}

func (e *errands) count() int {
	e.mu.Lock()
	defer e.mu.Unlock()
	return len(e.all)
}
