package stores

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// Verifications verifies replicas on request. Unlike the patrol it works at full speed, and waits for repairs
// to finish.
type Verifications struct {
	m     *Manager
	turns chan struct{} // semaphore that limits concurrent checks

	mu   sync.Mutex // guards runs, and their reports
	runs map[runKey]*verification
}

type runKey struct {
	slot *slot
	run  string
}

// verification is one run on one replica.
type verification struct {
	report api.VerifiedReplica
	done   chan struct{}
	forget *time.Timer // timer that ends the run unless the client asks again
}

const (
	checksAtOnce   = 8
	mostRuns       = 20_000           // the most runs that a node remembers
	forgetAfter    = time.Minute      // a run is forgotten after this long without a request
	forgetSound    = 10 * time.Second // shorter for sound results, which are many and safe to repeat
	catchUpWait    = 5 * time.Second
	repairLook     = 50 * time.Millisecond
	maxFailedTries = 6 // failed repairs, copies or checks after which the run gives up
)

// Ask starts the named verification run on this node's replica of a store, unless it has already started. It
// returns the result, or the run's progress when ctx is done. The caller fills in Node.
func (vs *Verifications) Ask(ctx context.Context, store string, id uint64, run string) api.VerifiedReplica {
	sl := vs.await(ctx, store, id)
	if sl == nil {
		return api.VerifiedReplica{
			State: api.ReplicaUnknown, Problem: "the node does not know yet that it has a replica",
		}
	}
	v := vs.begin(runKey{sl, run})
	if v == nil { // the client asks again
		<-ctx.Done()
		return api.VerifiedReplica{State: api.ReplicaVerifying}
	}
	select {
	case <-v.done:
	case <-ctx.Done():
	}
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if v.report.State == api.ReplicaSound {
		v.forget.Reset(forgetSound)
	}
	return v.report
}

// await returns the store's slot once its record puts a replica on this node, or nil.
func (vs *Verifications) await(ctx context.Context, store string, id uint64) *slot {
	m := vs.m
	m.mu.Lock()
	defer m.mu.Unlock()
	for {
		if sl := m.slots[store]; sl != nil && sl.spec.ID == id && sl.here {
			return sl
		}
		if m.waitLocked(ctx, m.recorded.Next()) != nil {
			return nil
		}
	}
}

// begin returns the run, or nil if the node has no room for another one.
func (vs *Verifications) begin(key runKey) *verification {
	vs.mu.Lock()
	defer vs.mu.Unlock()
	if v := vs.runs[key]; v != nil {
		v.forget.Reset(forgetAfter)
		return v
	}
	m := vs.m
	m.mu.Lock()
	defer m.mu.Unlock()
	if len(vs.runs) >= mostRuns || m.closed() {
		return nil
	}
	ctx, cancel := context.WithCancel(m.ctx)
	v := &verification{report: api.VerifiedReplica{State: api.ReplicaVerifying}, done: make(chan struct{})}
	v.forget = time.AfterFunc(forgetAfter, func() {
		cancel()
		vs.mu.Lock()
		defer vs.mu.Unlock()
		if vs.runs[key] == v {
			delete(vs.runs, key)
		}
	})
	vs.runs[key] = v
	m.wg.Go(func() { // ends with ctx at the latest
		defer close(v.done)
		defer cancel()
		publish := func(r api.VerifiedReplica) {
			vs.mu.Lock()
			defer vs.mu.Unlock()
			v.report = r
		}
		publish(vs.verify(ctx, key.slot, publish))
	})
	return v
}

// verify checks the replica until it is sound, or nothing more can be done. It calls repairing before it
// waits for a repair.
func (vs *Verifications) verify(
	ctx context.Context, sl *slot, repairing func(api.VerifiedReplica),
) (r api.VerifiedReplica) {
	var problem error
	var damaged *Store // the replica in which damage was found; nil if it could not be opened
	end := func(why error) api.VerifiedReplica {
		text := strings.ReplaceAll(why.Error(), "\n", "; ") // errors.Join separates errors with newlines
		if r.Problem == "" {
			return api.VerifiedReplica{State: api.ReplicaUnknown, Problem: text}
		}
		return api.VerifiedReplica{State: api.ReplicaDamaged, Problem: r.Problem, Action: "it is not repaired: " + text}
	}
	for tries := 1; ; tries++ {
		s, compared, err := vs.check(ctx, sl)
		switch {
		case err == nil:
			r.State, r.Events, r.Compared = api.ReplicaRepaired, s.Machine.LastPosition(), compared
			switch {
			case s == damaged && errors.Is(problem, replica.ErrDiffers): // the other replicas were wrong
				r.State, r.Problem = api.ReplicaSound, ""
			case s == damaged:
				r.Action = "the damaged events were taken from other replicas"
			case r.Problem != "":
				r.Action = "it was recopied from another node; the damaged files are in removed/"
			case s.rebuilt.Swap(false):
				r.Problem, r.Action = "its files were missing or cut short", "they were rebuilt from the log"
			default:
				r.State = api.ReplicaSound
			}
			return r
		case IsDamage(err) && r.Problem == "":
			r.Problem, problem, damaged = err.Error(), err, s
		}
		if tries == maxFailedTries {
			return end(err)
		}
		if IsDamage(err) || errors.Is(err, ErrElsewhere) {
			repairing(api.VerifiedReplica{State: api.ReplicaRepairing, Problem: r.Problem})
		}
		if err := vs.awaitRepair(ctx, sl); err != nil {
			return end(err)
		}
	}
}

func (vs *Verifications) check(ctx context.Context, sl *slot) (_ *Store, compared int, _ error) {
	select {
	case vs.turns <- struct{}{}:
		defer func() { <-vs.turns }()
	case <-ctx.Done():
		return nil, 0, ctx.Err()
	}
	if err := vs.catchUp(ctx, sl); err != nil {
		return nil, 0, err
	}
	defer vs.m.Patrol.refresh()
	return vs.m.Patrol.check(ctx, sl, func() {})
}

// catchUp fails if the replica lacks writes that its store has acknowledged. A sleeping replica wakes its
// store if it has missed a write. Without a majority, the replica is compared with the other replicas that
// are up; those that are down keep the store as a whole from being reported as sound.
func (vs *Verifications) catchUp(ctx context.Context, sl *slot) error {
	vs.m.mu.Lock()
	s, _ := vs.m.openLocked(ctx, sl) // the check that follows gets the same error
	vs.m.mu.Unlock()
	if s == nil {
		return nil
	}
	defer s.KeepOpen()()
	if s.rebuilt.Load() && !s.Asleep() || !vs.m.cfg.Node.CutOff(s.Members()) {
		wait, cancel := context.WithTimeout(ctx, catchUpWait)
		defer cancel()
		err := s.Group.LinearizableRead(wait)
		if err == nil {
			return nil
		}
		if s.rebuilt.Load() || s.Seen().Leader != "" {
			return fmt.Errorf("it has not caught up with its leader: %w", err)
		}
	}
	for _, id := range s.Members() {
		if !slices.Contains(s.Placed().Holders(), id) { // a replica that is leaving its node is not verified
			return fmt.Errorf("it has no leader, and the replica that is leaving node %s may have more",
				raftnode.ServerName(id))
		}
	}
	if ahead := s.Group.Comparison().Ahead(ctx); ahead != "" {
		return fmt.Errorf("it lacks events that node %s has", raftnode.ServerName(ahead))
	}
	return nil
}

// awaitRepair returns nil when the replica can be checked again, or why it will not be soon.
func (vs *Verifications) awaitRepair(ctx context.Context, sl *slot) error {
	for began := time.Now(); ; {
		if err := watch.Pause(ctx, repairLook); err != nil {
			return err
		}
		s, busy, hindrance := vs.look(sl)
		if s != nil && hindrance == nil {
			busy, hindrance = s.Repairing(began)
			busy = busy || s.Damage() != nil
		}
		if !busy || hindrance != nil {
			return hindrance
		}
	}
}

// look returns the replica if it serves. Otherwise it reports whether the manager is working on it, or
// returns why that work cannot succeed.
func (vs *Verifications) look(sl *slot) (_ *Store, busy bool, hindrance error) {
	vs.m.mu.Lock()
	defer vs.m.mu.Unlock()
	exhausted := sl.repeats >= maxFailedTries
	switch {
	case sl.wants.has(dropped) || !sl.here:
		return nil, false, errors.New("the store was deleted or moved meanwhile")
	case sl.phase.serves():
		return sl.open, false, nil
	case sl.phase == failed:
		return nil, false, sl.failure.Err
	case sl.phase == damaged && (sl.failure.irreparable || exhausted) && sl.failure.Note != "":
		return nil, false, errors.New(sl.failure.Note)
	case sl.arrival != nil && exhausted:
		return nil, false, errors.New("its copy does not arrive; see quorate cluster info and quorate cluster alerts")
	}
	return nil, !sl.phase.sleeps(), nil
}
