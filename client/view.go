package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
)

// View keeps a read model in step with a store: a map in memory, tables of a database, an index. It passes
// the events to Apply in batches, in position order. If Apply stores the batch's checkpoint in the same
// transaction as its rows, each event takes effect exactly once.
//
// Set the fields, and call Run in a goroutine. Its functions are called from that goroutine.
// WaitFor, WaitCaughtUp and Status may be called from any goroutine. A View must not be copied.
type View struct {
	// Store is the store to read.
	Store *Store
	// Query selects the events. If it is nil, all events are selected.
	Query *api.Query
	// BatchSize is the maximum number of events in a batch. Default: 1,000. A batch never waits to become full.
	BatchSize int
	// Load returns the checkpoint that Apply stored last, or the zero value to begin at the first event. To
	// rebuild a model whose code has changed, empty it and return the zero value. If Load is nil, the
	// checkpoint is kept in memory, which suits an in-memory model.
	Load func(ctx context.Context) (Checkpoint, error)
	// Apply updates the model with the batch's events and stores the checkpoint To, atomically. An error from
	// Apply ends Run, after the remaining erasures have been passed to Erase.
	Apply func(ctx context.Context, b Batch) error
	// Reset empties the model and deletes its checkpoint. It is called when the store was recreated, or
	// restored from a backup that is older than the checkpoint. The model is then rebuilt from the first
	// event. If Reset and Drop are nil, Run ends with ErrStoreRecreated instead.
	Reset func(ctx context.Context) error
	// Drop is like Reset, but is also called when the store is deleted or erased. Run then waits for a new store
	// of the name. With a Name, the view acknowledges the erasure of its store, and first calls Drop even if the
	// model is empty.
	Drop func(ctx context.Context) error
	// Erase removes erased streams from the model. Use api.StreamHash to identify them. No event of those
	// streams is applied afterwards. An erasure may be repeated, or may concern a stream that the model never
	// had. An error from Erase ends Run, except ErrKept. If Erase is nil, the model keeps its data.
	//
	// When Apply fails, Erase gets all erasures after the mark, including those whose position the view has
	// not reached, and has ten seconds for them. The argument to is then the unchanged mark, and the erasures
	// are repeated when the view continues.
	Erase func(ctx context.Context, erased []api.Erasure, to ErasureMark) error
	// KeepsErased declares that the model retains some data of erased streams. Erase is still called, but the
	// view does not report to the store that it follows erasures.
	KeepsErased bool
	// Erased is the last ErasureMark that was passed to Erase, and Run advances it. If you persist it, set
	// this field before Run or in Load. Otherwise all erasures are repeated in a new process.
	Erased ErasureMark
	// ErasedTime is the Time of the erasure that has the number of Erased, and Run advances it. If you persist it too,
	// a view without a Name also notices at its start that a recovery has replaced that erasure, and repeats them all.
	ErasedTime time.Time
	// History is that of the last Batch, and Run advances it. If you persist it, set this field before Run or
	// in Load. The view then also notices a store that has gone back in time, as after a recovery, and has
	// other events up to the checkpoint. It treats such a store like one that was recreated.
	History api.History
	// Name makes the view report its position to the store, so that its lag appears with that of
	// subscriptions: in their list, in metrics and in alerts. With Erase, the view also reports which
	// erasures it has processed. If Name is empty, the store knows nothing of the view.
	Name string
	// Parked, if not nil, returns how many events the model has given up on. The number is reported to the
	// store too. Parked is called from another goroutine.
	Parked func() uint64

	state      viewState
	reached    api.History // the value that Run has last given to History
	reconnects uint64      // of the connection, at the last page
}

// Checkpoint is the position of a read model. The zero value is before the first event.
type Checkpoint struct {
	Incarnation uint64 `json:"incarnation"` // of the store
	Position    uint64 `json:"position"`    // every event up to here is applied, or not selected
}

// Batch holds the events between two checkpoints.
type Batch struct {
	// Events may be empty, because the checkpoint also advances over events that are not selected.
	Events []api.Event
	// From is the checkpoint before the events. Where several processes share a model, Apply should compare
	// it with the stored checkpoint, and fail if they differ.
	From Checkpoint
	// To is the checkpoint to store.
	To Checkpoint
	// History identifies the store's events up to To. It is empty if unknown. Store it with To.
	History api.History
}

// Run applies the store's existing events, and then new ones as they arrive. It continues through leader
// changes and lost connections. If the store that it has read is deleted, it waits for a new store of that
// name.
//
// It returns when ctx is done, or with the first error that waiting does not fix. It may then be called again.
func (v *View) Run(ctx context.Context) error { return v.run(ctx, true) }

// CatchUp is like Run, but returns nil once it has applied every event that was acknowledged before the call.
// With Drop, it does not wait for a new store if this one is gone, but returns api.ErrStoreNotFound.
func (v *View) CatchUp(ctx context.Context) error { return v.run(ctx, false) }

// longestAbsence is the longest pause between two checks of a store that is deleted or being restored.
const longestAbsence = 5 * time.Second

func (v *View) run(ctx context.Context, follow bool) (err error) {
	if v.Store == nil || v.Apply == nil {
		err = errors.New("a client.View needs a Store and an Apply")
		v.state.end(err)
		return err
	}
	if !v.state.begin() {
		return errors.New("the view runs already")
	}
	defer func() { v.state.end(err) }()
	v.state.change(func() {
		if v.state.keeps { // try again
			v.Erased.Number = min(v.Erased.Number, v.state.followed.In(v.Erased.Incarnation).Number)
			v.state.keeps = false
		}
	})
	if v.Load != nil {
		at, err := v.Load(ctx)
		if err != nil {
			return fmt.Errorf("load the checkpoint: %w", err)
		}
		if at != v.Status().Checkpoint && v.History == v.reached { // Load keeps no history, and has another checkpoint
			v.History = ""
		}
		v.state.moveTo(at)
	}
	if last := v.state.progress().last; v.ErasedTime.Equal(last.Time) && v.Erased.Number != last.Number {
		v.ErasedTime = time.Time{} // the mark has changed without it
	}
	if v.Name != "" {
		defer v.report(ctx)()
	}
	erased := v.watchErased(ctx, follow)
	defer erased.stop()
	for pause := staleAgain; ; pause = min(2*pause, longestAbsence) {
		reading, err := erased.settle(ctx)
		if err != nil {
			return err
		}
		reading, interrupt := context.WithCancel(reading)
		v.state.change(func() { v.state.interrupt = interrupt })
		unread, err := v.applyPages(ctx, reading, follow)
		interrupted := reading.Err() != nil
		interrupt()
		if err == nil && interrupted && ctx.Err() == nil {
			continue
		}
		if unread == nil {
			return err
		}
		if v.state.progress().confirmed {
			pause = staleAgain
		}
		err = v.recover(ctx, unread, pause, follow)
		if errors.Is(err, ErrStoreRecreated) && v.Name != "" && v.Reset == nil {
			unreported := v.Store.ReportOutdated(ctx, v.Name, v.Status().Incarnation)
			v.state.change(func() { v.state.ReportErr = unreported })
		}
		if errors.Is(err, api.ErrStoreNotFound) && v.Name != "" && v.Drop != nil {
			return cmp.Or(v.settleErased(ctx), err)
		} else if err != nil {
			return err
		}
	}
}

// applyPages applies events from the checkpoint onwards, until the store cannot be read or Apply fails.
// It stops between two pages when reading is done.
func (v *View) applyPages(ctx, reading context.Context, follow bool) (unread, err error) {
	at := v.Status().Checkpoint
	erasures := viewEraser{View: v}
	for page, unread := range v.pages(reading, at) {
		if unread != nil {
			return unread, nil
		}
		to := Checkpoint{Incarnation: max(page.Incarnation, at.Incarnation), Position: max(page.Next, at.Position)}
		erasures.confirm(ctx, at, page)
		v.state.answered(page.LastPosition, v.Erased.In(to.Incarnation))
		if to != at {
			b := StoreBatch{Store: v.Store.name, Batch: Batch{page.Events, at, to, page.History}}
			apply := func(ctx context.Context) error { return v.Apply(ctx, b.Batch) }
			if err := v.Store.client.applying(ctx, v.Name, []StoreBatch{b}, apply); err != nil {
				return nil, erasures.followStopped(ctx, to.Incarnation, err)
			}
		}
		at, v.History, v.reached = to, page.History, page.History
		if unread, err := erasures.follow(ctx, at, page.Erasures); unread != nil || err != nil {
			v.state.moveTo(at)
			return unread, err
		}
		if caughtUp := v.state.applied(at, len(page.Events)); caughtUp && !follow {
			break
		}
	}
	return nil, nil
}

// recover returns nil if reading is to be tried again after the error. It pauses if the store is
// not there.
func (v *View) recover(ctx context.Context, unread error, pause time.Duration, follow bool) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	v.state.interrupted(unread)
	at := v.Status().Checkpoint
	if errors.Is(unread, ErrStoreRecreated) && errors.Is(v.Store.checkRestore(ctx, at), api.ErrRestoring) {
		unread = api.ErrRestoring
		v.state.interrupted(unread)
	}
	absent := errors.Is(unread, api.ErrStoreNotFound)
	if absent && v.Drop != nil {
		v.state.interrupted(fmt.Errorf("store %s does not exist; the view continues when it is created: %w",
			v.Store.name, unread))
		if _, err := v.Store.client.StoreRecord(ctx, v.Store.name); errors.Is(err, api.ErrConfigNotFound) {
			if err := v.empty(ctx, v.Drop); err != nil || !follow {
				return cmp.Or(err, unread)
			}
		}
	}
	switch {
	case errors.Is(unread, ErrStoreRecreated) && v.Reset != nil:
		return v.empty(ctx, v.Reset)
	case errors.Is(unread, ErrStoreRecreated) && v.Drop != nil:
		return v.empty(ctx, v.Drop)
	case errors.Is(unread, api.ErrRestoring), absent && (at != Checkpoint{} || v.Drop != nil):
		select {
		case <-time.After(pause):
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return unread
}

// empty calls Reset or Drop, unless the model has read nothing.
func (v *View) empty(ctx context.Context, empty func(context.Context) error) error {
	if v.Status().Checkpoint == (Checkpoint{}) {
		return nil
	}
	if err := empty(ctx); err != nil {
		return fmt.Errorf("reset the read model: %w", err)
	}
	v.state.moveTo(Checkpoint{})
	v.Erased, v.History = ErasureMark{}, ""
	return nil
}

// checkRestore returns api.ErrRestoring if the store was created for a backup that reaches the
// checkpoint. Until the restore begins, such a store is empty, and looks like one that was recreated.
func (s *Store) checkRestore(ctx context.Context, at Checkpoint) error {
	record, err := s.client.StoreRecord(ctx, s.name)
	if err != nil {
		return err
	}
	for _, same := range record.SameAs {
		if same.Incarnation == at.Incarnation && same.Position >= at.Position {
			return api.ErrRestoring
		}
	}
	return nil
}
