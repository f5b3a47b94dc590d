package client

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Views keeps one read model in step with all stores of a pattern. It is a [View] with a checkpoint
// for each store. Each store's events come in position order.
//
// An error from Apply, Erase or Drop blocks only the store concerned, which is retried. To end Run, cancel
// its context.
//
// Set the fields, and call Run in a goroutine. Load, Apply, ApplyAll, Erase, Drop, Purge and Forget are
// never called at the same time. The methods may be called from any goroutine. A Views must not be copied.
type Views struct {
	// Stores are the stores to read.
	Stores *Across
	// Query selects the events. If it is nil, all events are selected.
	Query *api.Query
	// BatchSize is the maximum number of events in a batch. Default: 1,000. A batch never waits to become full.
	BatchSize int
	// Load returns the progress that Apply and Erase have stored, by store. If Load is nil, the checkpoints
	// are kept in memory, which suits an in-memory model.
	Load func(ctx context.Context) (map[string]Progress, error)
	// Apply updates the model with the batch's events and stores the checkpoint To for the batch's store,
	// atomically. If the stored checkpoint is not From, it should return ErrCheckpointMoved. If it stores
	// only the first events, it should return a *PartlyApplied.
	Apply func(ctx context.Context, b StoreBatch) error
	// ApplyAll is like Apply for batches of several stores, all or none, which saves commits. If it fails or
	// is nil, each batch is passed to Apply.
	ApplyAll func(ctx context.Context, batches []StoreBatch) error
	// Erase is as in View, for one store. Store the mark for Load.
	Erase func(ctx context.Context, store string, erased []api.Erasure, to ErasureMark) error
	// Drop removes a store from the model, and deletes its Progress. It is called when the store was deleted
	// or erased, recreated, or has gone back in time, as when it is restored from an older backup. A new
	// store of the name is then applied from its first event.
	//
	// If Drop is nil, the model keeps the data of a deleted store, and a new store of the name is stuck with
	// ErrStoreRecreated.
	Drop func(ctx context.Context, store string) error
	// Purge removes an erased store from a model that keeps deleted ones. It is called before Drop, and also for
	// a store of which the view has no checkpoint. It must leave the data of later incarnations alone, and
	// needs a Name.
	Purge func(ctx context.Context, e api.StoreErasure) error
	// Forget is called before the erasure of a store is acknowledged, if the view then has no checkpoint of that
	// name. It removes what the model keeps apart from applied events, such as error texts. It needs Drop or Purge.
	Forget func(ctx context.Context, store string) error
	// Mark, if not nil, returns a number that is stored with the model, and grows with each Erase and Drop. If Load
	// finds a lower one than the cluster knows, the model was restored from a backup. Proofs then show the view as
	// unknown wherever it has yet to repeat the erasures. Mark must be fast, and may be called from any goroutine.
	Mark func() uint64
	// Remote is set instead of Load for a destination that cannot keep checkpoints. It needs a Name, Erase and Purge.
	Remote *Remote
	// KeepsErased is as in View. It applies to erased streams, not to erased stores.
	KeepsErased bool
	// Name registers the view with the cluster as a follower of the pattern; see Client.Followers. Every store
	// then lists it, and proofs of erasures wait for it. It reports to a store only when the store changes or has
	// erasures, so that building a model wakes no store.
	Name string
	// Destination tells views of one Name apart, such as by the database that they write to.
	Destination string
	// Parked, if not nil, returns how many events of the store the model has given up on. The number is
	// reported to the store too. Parked must be fast, and may be called from any goroutine.
	Parked func(store string) uint64
	// OnStuck is called when a store gets stuck, and with a nil error when it recovers. It may be called from
	// any goroutine. If OnStuck is nil, these changes are logged with log/slog.
	OnStuck func(store string, err error)

	mu      sync.Mutex // guards what follows
	tracker *tracker
	running bool
	ended   error
	changed watch.Signal
}

// Progress is the progress of a read model with one store.
type Progress struct {
	Checkpoint
	Erased     ErasureMark `json:"erased,omitzero"`
	History    api.History `json:"history,omitempty"`    // of the last Batch; see View.History
	ErasedTime time.Time   `json:"erased_time,omitzero"` // see View.ErasedTime
}

// StoreBatch is a batch of one of the stores.
type StoreBatch struct {
	Store string
	Batch
}

// ErrCheckpointMoved is returned by the callbacks of [Views] when the stored checkpoint is not the expected
// one: another process has moved it, or a commit that seemed to fail has succeeded. All checkpoints are then
// loaded again.
var ErrCheckpointMoved = errors.New("the checkpoint that is kept is another one")

// ErrKept is returned by Erase or Purge if some of the erased data cannot be removed. The work continues, but the
// view acknowledges neither this erasure nor the later ones of that store. Do not store the mark of that call: the
// next run then tries again.
var ErrKept = errors.New("the erased data cannot be removed")

// PartlyApplied is returned by the Apply callback of [Views] when it has stored only the events before one
// that fails. The store is then stuck at the checkpoint To.
type PartlyApplied struct {
	To  Checkpoint
	Err error
}

func (p *PartlyApplied) Error() string { return p.Err.Error() }
func (p *PartlyApplied) Unwrap() error { return p.Err }

// Run applies the existing events of the stores, and then new ones as they arrive. It continues through
// changes of leader and lost connections.
//
// It returns when ctx is done, or with an error that concerns all stores. It may then be called
// again.
func (v *Views) Run(ctx context.Context) error { return v.run(ctx, true) }

// CatchUp is like Run, but returns once it has applied every event that was acknowledged before the call. If
// stores are stuck, it applies the others, and returns a *StuckError.
func (v *Views) CatchUp(ctx context.Context) error { return v.run(ctx, false) }

func (v *Views) run(ctx context.Context, follow bool) (err error) {
	var busy bool
	v.change(func() { busy, v.running = v.running, true })
	if busy {
		return errors.New("the view runs already")
	}
	defer func() { v.change(func() { v.running, v.ended = false, err }) }()
	if v.Stores == nil || v.Apply == nil {
		return errors.New("a client.Views needs Stores and an Apply")
	}
	if v.Purge != nil && v.Name == "" {
		return errors.New("a client.Views with Purge needs a Name, under which it learns of erased stores")
	}
	if v.Remote != nil && (v.Erase == nil || v.KeepsErased || v.Purge == nil) {
		return errors.New("a client.Views with Remote needs Erase and Purge, and cannot have KeepsErased; " +
			"if the destination cannot remove data, let them return ErrKept")
	}
	if v.Query != nil {
		if err := v.Query.Check("query"); err != nil {
			return err
		}
	}
	if v.Name != "" || v.Remote != nil {
		if err := api.CheckSubscriptionName(v.Name); err != nil {
			return err
		}
	}
	for f := (&viewFollower{Views: v, process: rand.Uint32() | 1}); ; {
		err = v.runLoaded(ctx, follow, f)
		if !errors.Is(err, ErrCheckpointMoved) || v.Load == nil && v.Remote == nil || ctx.Err() != nil {
			return err
		}
		watch.Pause(ctx, staleAgain)
	}
}

// runLoaded loads the checkpoints, and works until one of them is found to be wrong.
func (v *Views) runLoaded(ctx context.Context, follow bool, f *viewFollower) error {
	kept, err := v.load(ctx)
	if err != nil {
		return fmt.Errorf("load the checkpoints: %w", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	t := newViewJob(v, kept, cancel)
	v.change(func() { v.tracker, v.ended = t, nil })
	stop, err := f.start(ctx, t.job, len(kept) > 0)
	if err != nil {
		return err
	}
	defer stop()
	if err := t.run(ctx, follow); err != nil {
		return err
	}
	if stuck := t.Stuck(); len(stuck) > 0 {
		return &StuckError{stuck}
	}
	return nil
}

func (v *Views) load(ctx context.Context) (map[string]Progress, error) {
	if v.Load != nil {
		return v.Load(ctx)
	}
	if t := v.current(); t != nil && v.Remote == nil {
		return t.job.progress(), nil
	}
	return nil, nil
}

func (v *Views) change(do func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	do()
	v.changed.Notify()
}

func (v *Views) current() *tracker {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.tracker
}

// Status returns the view's progress. It sends no request.
func (v *Views) Status() AcrossStatus {
	v.mu.Lock()
	t, ended := v.tracker, v.ended
	v.mu.Unlock()
	s := t.Status()
	if ended != nil {
		s.Err = ended
	}
	return s
}

// Stuck lists the stores that are stuck, in name order.
func (v *Views) Stuck() []StuckStore { return v.current().Stuck() }

// WaitFor returns nil once the read model has the store's events up to the position, so that a caller can
// read its own write. It fails when ctx is done, or when Run has ended before reaching the position.
func (v *Views) WaitFor(ctx context.Context, store string, position uint64) error {
	return v.await(ctx, func(t *tracker) bool {
		st := t.stores[store]
		return position == 0 || st != nil && !st.head.Dropped && st.state.Incarnation == st.head.Incarnation &&
			st.state.Position >= position && (st.state.target > 0 || !t.job.mustRead(st))
	})
}

// WaitCaughtUp returns nil once the read model has every event that was acknowledged before Run began, except
// in stores that are stuck. It fails as WaitFor does. If Run is called again, it refers to the earlier run
// until the new one has loaded its checkpoints.
func (v *Views) WaitCaughtUp(ctx context.Context) error {
	return v.await(ctx, (*tracker).caughtUpLocked)
}

// await calls reached with the tracker's mu held.
func (v *Views) await(ctx context.Context, reached func(*tracker) bool) error {
	for {
		v.mu.Lock()
		t, running, ended, changed := v.tracker, v.running, v.ended, v.changed.Next()
		v.mu.Unlock()
		var moved <-chan struct{}
		if t != nil {
			t.mu.Lock()
			done := reached(t)
			moved = t.changed.Next()
			t.mu.Unlock()
			if done {
				return nil
			}
		}
		if !running && ended != nil {
			return fmt.Errorf("the view has stopped: %w", ended)
		}
		select {
		case <-changed:
		case <-moved:
		case <-ctx.Done():
			return fmt.Errorf("the view is not that far yet: %w", context.Cause(ctx))
		}
	}
}
