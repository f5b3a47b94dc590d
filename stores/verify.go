package stores

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// Damage seldom comes alone, so any sign of it has the whole replica examined. See DESIGN.md, "A
// damaged replica is copied anew".
const (
	fewEvents     = 8    // damaged events are patched one by one; a replica with more is copied
	patchAtOnce   = 1024 // while no replica is sound
	examineAgain  = time.Second
	examineAtMost = 30 * time.Second // between two tries
	examineLasts  = 4                // tries, after which the damage is reported as lasting
)

// verifier returns what verifies the store's state: that of the machine, and copies that arrive.
func verifier(spec Spec, machine *fsm.FSM) raftnode.Verifier {
	asDamage := func(err error) error {
		if errors.Is(err, fsm.ErrDamaged) {
			return stateDamage{err}
		}
		return err
	}
	return raftnode.Verifier{
		Own: func(ctx context.Context) error { return asDamage(machine.Verify(ctx)) },
		File: func(ctx context.Context, path string) error {
			return asDamage(fsm.VerifyFile(ctx, path, spec.ID, spec.Incarnation))
		},
	}
}

// stateDamage is the state machine's damage, which also matches raftnode.ErrDamaged.
type stateDamage struct{ error }

func (d stateDamage) Unwrap() []error { return []error{d.error, raftnode.ErrDamaged} }

// examiner finds out whether an open replica is sound, and has it repaired if not.
type examiner struct {
	manager *Manager
	store   *Store

	mu      sync.Mutex // guards what follows; taken after the manager's
	running bool
	again   bool // there was another sign of damage since the run began
	tries   int  // that found damage and no remedy
}

// begin has the replica examined in the background. It does not wait.
func (e *examiner) begin() {
	m, s := e.manager, e.store
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.closed || m.stores[s.Name()] != s && m.arriving[s.Name()].store != s { // not open yet, or closed
		return
	}
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.again = true; !e.running {
		e.running = true
		m.wg.Go(e.run) // ends when the replica is sound or closed
	}
}

func (e *examiner) run() {
	defer e.store.KeepAwake()()
	ctx, cancel := context.WithCancel(e.manager.ctx)
	defer cancel()
	go func() { // ends with run
		select {
		case <-e.store.waits.gone:
			cancel()
		case <-ctx.Done():
		}
	}()
	for e.next() {
		e.examine(ctx)
	}
}

// next reports whether there is a reason for another examination. If not, the run is over.
func (e *examiner) next() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.running, e.again, e.tries = e.again, false, 0
	return e.running
}

// examine returns when the replica is sound or set aside, or ctx is done.
func (e *examiner) examine(ctx context.Context) {
	s := e.store
	if damaged, _ := s.machine.DamagedEvents(ctx, 0, fewEvents+1); len(damaged) <= fewEvents {
		e.patch(ctx, damaged)
	}
	for pause := examineAgain; ctx.Err() == nil; {
		began := time.Now()
		err := s.group.Verify(ctx)
		if err == nil {
			return
		}
		if errors.Is(err, fsm.ErrDamaged) { // else it cannot be read at the moment
			hindrance := e.mayReplace(ctx)
			if hindrance == nil {
				s.setAside(err)
				return
			}
			if e.patchAll(ctx) {
				continue
			}
			e.failed(err, hindrance)
		}
		watch.Pause(ctx, max(pause, 4*time.Since(began))) // a fifth of one core at most
		pause = min(2*pause, examineAtMost)
	}
}

// mayReplace returns nil if the replica can be closed, because a sound copy is to be had. Otherwise
// it stays open: most of it can be read, and it may hold what the others have lost.
func (e *examiner) mayReplace(ctx context.Context) error {
	if why := e.manager.irreparable(e.store.placed()); why != "" {
		return errors.New(why)
	}
	if _, err := e.store.group.SoundPeer(ctx); err != nil {
		return err
	}
	if e.store.Leadership().Role != raftnode.Follower { // writes under way get their answers
		ctx, cancel := context.WithTimeout(ctx, handOverRetry)
		defer cancel()
		_ = e.store.handOver(ctx, "") // closing it ends the leadership too
	}
	return ctx.Err()
}

// patch takes events from other replicas, and returns how many it got.
func (e *examiner) patch(ctx context.Context, positions []uint64) (patched int) {
	for _, position := range positions {
		if e.store.group.Heal(ctx, position) {
			patched++
		}
	}
	return patched
}

// patchAll takes every damaged event that another replica can read, and reports whether there was
// one. It gives up at a batch of which there is none.
func (e *examiner) patchAll(ctx context.Context) (some bool) {
	for after := uint64(0); ; some = true {
		damaged, _ := e.store.machine.DamagedEvents(ctx, after, patchAtOnce)
		if e.patch(ctx, damaged) == 0 {
			return some
		}
		after = damaged[len(damaged)-1]
	}
}

func (e *examiner) failed(damage, hindrance error) {
	e.mu.Lock()
	e.tries++
	report := e.tries == examineLasts
	e.mu.Unlock()
	if report {
		e.store.log.Error("a replica is damaged and cannot be replaced; it stays open, and is copied to no other node. See docs/failures.md", "error", damage, "why", hindrance)
	}
}

// lasts reports whether the replica is damaged, and no remedy was found.
func (e *examiner) lasts() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.tries >= examineLasts
}
