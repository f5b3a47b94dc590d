package client

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// Views keeps one read model in step with all stores of a pattern. It is a [View] with a checkpoint
// for each store. Each store's events come in position order.
//
// An error of Apply, Erase or Drop holds up only its store, which is tried again. To end Run, cancel
// its context.
//
// Set the fields, and call Run in a goroutine. Load, Apply, ApplyAll, Erase and Drop are never called
// at the same time. The methods may be called by any goroutine. A Views must not be copied.
type Views struct {
	// Stores have the events.
	Stores *Across
	// Query selects the events. Nil: all.
	Query *api.Query
	// BatchSize bounds the events of a batch. Default: 1,000. No batch waits to become full.
	BatchSize int
	// Load returns what Apply and Erase have kept, by store. Nil: the model is in memory, and so are
	// the checkpoints.
	Load func(ctx context.Context) (map[string]Progress, error)
	// Apply changes the model by the batch's events, and keeps the checkpoint To for the batch's
	// store, both or neither. If the checkpoint that is kept is not From, it returns
	// ErrCheckpointMoved. If it keeps only the first events, it returns a *PartlyApplied.
	Apply func(ctx context.Context, b StoreBatch) error
	// ApplyAll is Apply for batches of several stores, all or none, which saves commits. After an error,
	// each is given to Apply. Nil: all are.
	ApplyAll func(ctx context.Context, batches []StoreBatch) error
	// Erase is as in View, for one store. Keep the mark for Load.
	Erase func(ctx context.Context, store string, erased []api.Erasure, to ErasureMark) error
	// Drop takes a store out of the model, and forgets its Progress. It is called when the store was
	// deleted or erased, created again, or restored from a backup that is older than the checkpoint.
	// A new store of the name is then applied from its first event.
	//
	// Nil: the model keeps what it has of a deleted store, and a new store of the name is stuck with
	// ErrStoreRecreated.
	Drop func(ctx context.Context, store string) error
	// KeepsErased is as in View. It is about streams, not about stores.
	KeepsErased bool
	// Name is as in View. A store is first told when it changes while Run follows it, or has erasures,
	// so that building a model wakes no store. With Drop, the view also acknowledges erased stores.
	Name string
	// Parked returns how many events of the store the model has given up, which the store is told
	// too. It must be quick, and is called by any goroutine. Nil: none.
	Parked func(store string) uint64
	// OnStuck is told when a store gets stuck, and with a nil error when it continues. It is called by
	// any goroutine. Nil: that is logged with log/slog.
	OnStuck func(store string, err error)

	mu      sync.Mutex // guards what follows
	tracker *tracker[viewed]
	running bool
	ended   error
	changed watch.Signal
}

// Progress is how far a read model is with one store.
type Progress struct {
	Checkpoint
	Erased ErasureMark `json:"erased,omitzero"`
}

// StoreBatch is a batch of one of the stores.
type StoreBatch struct {
	Store string
	Batch
}

// ErrCheckpointMoved is for the functions of [Views] to return when a checkpoint is not where they
// were told: another process has moved it, or a commit has succeeded that seemed to fail. All
// checkpoints are then loaded again.
var ErrCheckpointMoved = errors.New("the checkpoint that is kept is another one")

// PartlyApplied is for the Apply of [Views] to return when it has kept the events before one that
// fails. The store is stuck at the checkpoint To.
type PartlyApplied struct {
	To  Checkpoint
	Err error
}

func (p *PartlyApplied) Error() string { return p.Err.Error() }
func (p *PartlyApplied) Unwrap() error { return p.Err }

// Run applies what the stores have, and then what comes. It continues through changes of leader and
// lost connections.
//
// It returns when ctx is done, or with an error that concerns all stores. It may then be called
// again.
func (v *Views) Run(ctx context.Context) error { return v.run(ctx, true) }

// CatchUp is Run that returns once all is applied that was acknowledged before it began. If stores
// are stuck, it applies the others, and returns a *StuckError.
func (v *Views) CatchUp(ctx context.Context) error { return v.run(ctx, false) }

func (v *Views) run(ctx context.Context, follow bool) (err error) {
	var busy bool
	if v.change(func() { busy, v.running = v.running, true }); busy {
		return errors.New("the view runs already")
	}
	defer func() { v.change(func() { v.running, v.ended = false, err }) }()
	if v.Stores == nil || v.Apply == nil {
		return errors.New("a client.Views needs Stores and an Apply")
	}
	if v.Query != nil {
		if err := v.Query.Check("query"); err != nil {
			return err
		}
	}
	if v.Name != "" {
		if err := api.CheckSubscriptionName(v.Name); err != nil {
			return err
		}
	}
	for {
		if err = v.runLoaded(ctx, follow); !errors.Is(err, ErrCheckpointMoved) || v.Load == nil || ctx.Err() != nil {
			return err
		}
		pause(ctx, staleAgain)
	}
}

// runLoaded loads the checkpoints, and works until one of them is found to be wrong.
func (v *Views) runLoaded(ctx context.Context, follow bool) error {
	kept, err := v.load(ctx)
	if err != nil {
		return fmt.Errorf("load the checkpoints: %w", err)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	t := newViewJob(v, kept, cancel)
	v.change(func() { v.tracker, v.ended = t, nil })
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
	if t := v.current(); t != nil {
		return t.job.(*viewJob).progress(), nil
	}
	return nil, nil
}

func (v *Views) change(do func()) {
	v.mu.Lock()
	defer v.mu.Unlock()
	do()
	v.changed.Notify()
}

func (v *Views) current() *tracker[viewed] {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.tracker
}

// Status says how far the view is. It asks no node.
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

// WaitFor returns nil once the read model has the store's events up to the position, so that a caller
// reads its own write. It fails when ctx is done, or when Run has ended short of the position.
func (v *Views) WaitFor(ctx context.Context, store string, position uint64) error {
	return v.await(ctx, func(t *tracker[viewed]) bool {
		st := t.stores[store]
		return position == 0 || st != nil && !st.head.Dropped && st.state.Incarnation == st.head.Incarnation && st.state.Position >= position
	})
}

// WaitCaughtUp returns nil once the read model has all that was acknowledged before Run began, except
// of stores that are stuck. It fails as WaitFor does. If Run is called again, it answers for the
// earlier run until the new one has loaded its checkpoints.
func (v *Views) WaitCaughtUp(ctx context.Context) error {
	return v.await(ctx, (*tracker[viewed]).caughtUpLocked)
}

// await calls reached with the tracker's mu held.
func (v *Views) await(ctx context.Context, reached func(*tracker[viewed]) bool) error {
	for {
		v.mu.Lock()
		t, running, ended, changed := v.tracker, v.running, v.ended, v.changed.Next()
		v.mu.Unlock()
		var moved <-chan struct{}
		if t != nil {
			t.mu.Lock()
			done := reached(t)
			moved = t.changed.Next()
			if t.mu.Unlock(); done {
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
