package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
)

// View keeps a read model in step with a store: a map in memory, tables of a database, an index.
// It gives the events to Apply in batches, in position order. If Apply keeps the batch's checkpoint
// in the same transaction as its rows, each event counts exactly once.
//
// Set the fields, and call Run in a goroutine. That one calls Load, Apply, Erase and Reset.
// WaitFor, WaitCaughtUp and Status may be called by any. A View must not be copied.
type View struct {
	// Store has the events.
	Store *Store
	// Query selects the events. Nil: all.
	Query *api.Query
	// BatchSize bounds the events of a batch. Default: 1,000. No batch waits to become full.
	BatchSize int
	// Load returns the checkpoint that Apply kept last, or the zero value to begin at the first
	// event. To rebuild a model whose code has changed, empty it and return the zero value.
	// Nil: the model is in memory, and so is the checkpoint.
	Load func(ctx context.Context) (Checkpoint, error)
	// Apply changes the model by the batch's events and keeps the checkpoint To, both or neither.
	// Its error ends Run, after Erase has got the erasures that are left.
	Apply func(ctx context.Context, b Batch) error
	// Reset empties the model and forgets its checkpoint. It is called when the store was made
	// anew, or restored from a backup that is older than the checkpoint. The model is then rebuilt
	// from the first event. Nil: Run ends with ErrStoreRecreated instead.
	Reset func(ctx context.Context) error
	// Erase takes erased streams out of the model; api.StreamHash tells which they are. No event of
	// theirs comes afterwards. An erasure may come again, or be of a stream that the model never
	// had. Its error ends Run. Nil: the model keeps what it has.
	//
	// When Apply fails, Erase gets all erasures after the mark, also those whose position the view
	// has not reached, and has ten seconds for them. The mark to is then unchanged, and they come again
	// when the view continues.
	Erase func(ctx context.Context, erased []api.Erasure, to ErasureMark) error
	// KeepsErased declares that the model keeps something of erased streams. Erase is still called,
	// but the store is not told that the view follows erasures.
	KeepsErased bool
	// Erased is the last mark that Erase has got; Run moves it. If you keep it, set it before Run or in
	// Load. Otherwise all erasures come again in a new process.
	Erased ErasureMark
	// Name has the view tell the store how far it is, so that its lag stands beside that of
	// subscriptions: in their list, in metrics and in alerts. With Erase, the view also reports which
	// erasures it has followed. Empty: the store knows nothing of it.
	Name string
	// Parked returns how many events the model has given up, which the store is told too. Another
	// goroutine calls it. Nil: none.
	Parked func() uint64

	state viewState
}

// Checkpoint is how far a read model is. The zero value lies before the first event.
type Checkpoint struct {
	Incarnation uint64 `json:"incarnation"` // of the store
	Position    uint64 `json:"position"`    // all up to here is applied, or not selected
}

// Batch is what lies between two checkpoints.
type Batch struct {
	// Events may be none: the checkpoint also moves over events that are not selected.
	Events []api.Event
	// From is the checkpoint before the events. Where several processes share a model, Apply
	// compares it with the one that is kept, and fails if they differ.
	From Checkpoint
	// To is the checkpoint to keep.
	To Checkpoint
}

// Run applies what the store has, and then what comes. It goes on through changes of leader and
// lost connections. If the store that it has read is deleted, it waits for the next of that name.
//
// It returns when ctx is done, or with the first error that waiting does not mend. It may then be
// called again.
func (v *View) Run(ctx context.Context) error { return v.run(ctx, true) }

// CatchUp is Run that returns nil once all is applied that was acknowledged before it began.
func (v *View) CatchUp(ctx context.Context) error { return v.run(ctx, false) }

// longestAbsence is the longest pause between two looks at a store that is deleted or being restored.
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
	if v.Load != nil {
		at, err := v.Load(ctx)
		if err != nil {
			return fmt.Errorf("load the checkpoint: %w", err)
		}
		v.state.moveTo(at)
	}
	if v.Name != "" {
		defer v.report(ctx)()
	}
	for pause := staleAgain; ; pause = min(2*pause, longestAbsence) {
		unread, err := v.applyPages(ctx, follow)
		if unread == nil {
			return err
		}
		if _, answered := v.state.checkpoint(); answered {
			pause = staleAgain
		}
		if err := v.recover(ctx, unread, pause); err != nil {
			return err
		}
	}
}

// applyPages works from the checkpoint on, until the store cannot be read or Apply fails.
func (v *View) applyPages(ctx context.Context, follow bool) (unread, err error) {
	at := v.Status().Checkpoint
	erasures := viewEraser{View: v}
	for page, unread := range v.pages(ctx, at) {
		if unread != nil {
			return unread, nil
		}
		to := Checkpoint{Incarnation: max(page.Incarnation, at.Incarnation), Position: max(page.Next, at.Position)}
		v.state.heard(page.LastPosition, v.Erased.in(to.Incarnation))
		if to != at {
			if err := v.Apply(ctx, Batch{Events: page.Events, From: at, To: to}); err != nil {
				return nil, erasures.followStopped(ctx, to.Incarnation, err)
			}
		}
		at = to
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
func (v *View) recover(ctx context.Context, unread error, pause time.Duration) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	v.state.interrupted(unread)
	at := v.Status().Checkpoint
	if errors.Is(unread, ErrStoreRecreated) && errors.Is(v.Store.checkRestore(ctx, at), api.ErrRestoring) {
		unread = api.ErrRestoring
		v.state.interrupted(unread)
	}
	switch {
	case errors.Is(unread, ErrStoreRecreated) && v.Reset != nil:
		if err := v.Reset(ctx); err != nil {
			return fmt.Errorf("reset the read model: %w", err)
		}
		v.state.moveTo(Checkpoint{})
		v.Erased = ErasureMark{}
		return nil
	case errors.Is(unread, api.ErrRestoring), errors.Is(unread, api.ErrStoreNotFound) && at != Checkpoint{}:
		select {
		case <-time.After(pause):
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return unread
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
