package replica

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// Damage is seldom isolated, so any sign of it triggers an examination of the whole replica. See
// stores/DESIGN.md, "A damaged replica is recopied".
const (
	FewEvents     = 8    // up to this many damaged events are patched individually; a replica with more is recopied
	patchAtOnce   = 1024 // batch size for patching while no replica is sound
	examineAgain  = time.Second
	examineAtMost = 30 * time.Second // the longest pause between two attempts
	examineLasts  = 4                // failed attempts after which the damage is reported as persistent
)

// Verifier returns the verifier for the store's own state and for copies that arrive.
func Verifier(spec Spec, machine *fsm.FSM) raftnode.Verifier {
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

// checks are the goroutines that look for damage. The replica waits for them when it closes.
type checks struct {
	mu      sync.Mutex // guards allowed
	allowed bool
	running sync.WaitGroup
}

// start runs the check in the background. It reports false after the replica has begun to close, and while
// it is still opening, in which case the sign of damage will recur.
func (c *checks) start(check func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.allowed {
		c.running.Go(check) // ends when the replica closes, at the latest
	}
	return c.allowed
}

func (c *checks) allow(allowed bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.allowed = allowed
}

// SetAside marks the replica as damaged, on disk too, and calls Config.OnDamage. Only the first call
// has an effect, and others wait for it.
func (s *core) SetAside(reason error) {
	s.damaged.Do(func() {
		s.damage.Store(&reason)
		s.Log.Error("a replica is damaged and set aside", "error", reason)
		s.updateFinding(func(f *Finding) { f.Damage = true })
		if err := os.WriteFile(filepath.Join(s.cfg.Dir, DamagedFile), []byte(reason.Error()), 0o640); err != nil {
			s.Log.Error("the damage is not written down", "error", err)
		}
		s.cfg.OnDamage()
	})
}

// Damage returns why the replica is set aside, or nil.
func (s *core) Damage() error {
	if reason := s.damage.Load(); reason != nil {
		return *reason
	}
	return nil
}

// examiner finds out whether an open replica is sound, and has it repaired if not.
type examiner struct {
	store *core

	mu        sync.Mutex // guards what follows
	running   bool
	again     bool      // there was another sign of damage since the run began
	resumed   bool      // the next run continues one from before the replica was opened
	tries     int       // attempts that found damage and could not repair it
	hindrance error     // why the last attempt could not repair it
	tried     time.Time // when the last attempt began
}

// Examine has the whole replica examined for damage in the background. It does not wait.
func (s *core) Examine() { s.examiner.begin() }

func (e *examiner) begin() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.again = true
	if !e.running {
		done := e.store.KeepAwake()
		// ends when the replica is sound or closed
		e.running = e.store.checks.start(func() { e.run(); done() })
		if !e.running {
			done()
		}
	}
}

// resume examines a replica that had a sign of damage when it was closed. One failed attempt is then enough
// to report the damage as lasting.
func (e *examiner) resume() {
	e.mu.Lock()
	e.resumed = true
	e.mu.Unlock()
	e.begin()
}

func (e *examiner) run() {
	for e.next() {
		e.examine(e.store.life)
	}
}

// next reports whether there is a reason for another examination. If not, the run is over.
func (e *examiner) next() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.running, e.again, e.tries = e.again, false, 0
	if e.resumed {
		e.tries, e.resumed = examineLasts-1, false
	}
	return e.running
}

// examine returns when the replica is sound or set aside, or ctx is done.
func (e *examiner) examine(ctx context.Context) {
	s := e.store
	s.updateFinding(func(f *Finding) { f.Damage = true })
	if damaged, _ := s.Machine.DamagedEvents(ctx, 0, FewEvents+1); len(damaged) <= FewEvents {
		e.patch(ctx, damaged)
	}
	for pause := examineAgain; ctx.Err() == nil; {
		began := time.Now()
		err := s.Group.Verify(ctx)
		if err == nil {
			s.updateFinding(func(f *Finding) { f.Damage = s.Damage() != nil })
			return
		}
		if errors.Is(err, fsm.ErrDamaged) { // any other error means that the replica cannot be read at the moment
			hindrance := e.mayReplace(ctx)
			if hindrance == nil {
				s.SetAside(err)
				return
			}
			if e.patchAll(ctx) {
				continue
			}
			e.failed(began, err, hindrance)
		}
		watch.Pause(ctx, max(pause, 4*time.Since(began))) // a fifth of one core at most
		pause = min(2*pause, examineAtMost)
	}
}

// mayReplace returns nil if the replica can be closed, because a sound copy is available. Otherwise it
// stays open: most of it can be read, and it may hold what the others have lost.
func (e *examiner) mayReplace(ctx context.Context) error {
	if why := e.store.cfg.Irreparable(); why != "" {
		return errors.New(why)
	}
	if _, err := e.store.Group.SoundPeer(ctx); err != nil {
		return err
	}
	if e.store.Leadership().Role != raftnode.Follower { // hand over first, so that writes in flight are answered
		ctx, cancel := context.WithTimeout(ctx, handOverRetry)
		defer cancel()
		_ = e.store.HandOver(ctx, "") // if this fails, closing the replica ends the leadership anyway
	}
	return ctx.Err()
}

// patch replaces the damaged events at the positions with copies from other members, or else from replicas
// that have moved away. It returns how many it replaced.
func (e *examiner) patch(ctx context.Context, positions []uint64) (patched int) {
	s := e.store
	askMoved := s.cfg.MovedItems != nil
	for _, position := range positions {
		healed := s.Group.Comparison().Heal(ctx, position)
		if !healed && askMoved {
			var items [][]byte
			items, askMoved = s.cfg.MovedItems(ctx, position)
			healed = slices.ContainsFunc(items, func(item []byte) bool { return s.Machine.Heal(position, item) == nil })
			if healed {
				s.Log.Warn("a damaged event was taken from a replica that has moved away", "position", position)
			}
		}
		if healed {
			patched++
		}
	}
	return patched
}

// patchAll replaces every damaged event that another replica can read, and reports whether it replaced any.
// It gives up after a batch in which none could be replaced.
func (e *examiner) patchAll(ctx context.Context) (some bool) {
	for after := uint64(0); ; some = true {
		damaged, _ := e.store.Machine.DamagedEvents(ctx, after, patchAtOnce)
		if e.patch(ctx, damaged) == 0 {
			return some
		}
		after = damaged[len(damaged)-1]
	}
}

func (e *examiner) failed(began time.Time, damage, hindrance error) {
	e.mu.Lock()
	e.tries, e.hindrance, e.tried = e.tries+1, hindrance, began
	report := e.tries == examineLasts
	e.mu.Unlock()
	if report {
		e.store.Log.Error("a replica is damaged and cannot be replaced; "+
			"it stays open, and its state is sent to no other node. "+
			"See docs/operations/verifying.md#if-no-replica-is-sound",
			"error", damage, "why", hindrance)
	}
}

// lacksSoundCopy reports whether the replica may be damaged, and no other is known to be able to replace it.
func (e *examiner) lacksSoundCopy() bool {
	e.mu.Lock()
	running, failed := e.running, e.tries > 0
	e.mu.Unlock()
	return running && (failed || e.store.Lone())
}

// meetsDamage refuses an append that would lead the store's last copies to their damage. A replica that cannot apply a
// committed entry stops.
func (s *writer) meetsDamage(a *Append) *api.Error {
	if !s.examiner.lacksSoundCopy() {
		return nil
	}
	switch err := s.Machine.Rehearse(new(s.command(a))); {
	case errors.Is(err, fsm.ErrDamaged):
		return api.ErrInternal.With("store %s has no sound replica, and this append needs a damaged part (%v); "+
			"nothing was written; see docs/operations/verifying.md#if-no-replica-is-sound", s.Name(), err)
	case err != nil:
		return s.APIError(err)
	}
	return nil
}

// state reports whether an examination is running. If the last attempt began after the given time, it also
// returns why the damage cannot be repaired.
func (e *examiner) state(after time.Time) (running bool, hindrance error) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.tries >= examineLasts && e.tried.After(after) {
		hindrance = e.hindrance
	}
	return e.running, hindrance
}
