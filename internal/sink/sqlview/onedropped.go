package sqlview

import (
	"context"
	"errors"

	"github.com/quorate/quorate/client"
)

// followThroughDrops follows successive stores of the same name. The view drops a store that is gone by itself.
// This loop is for one that has other events than those in the tables.
func (o *oneStore) followThroughDrops(ctx context.Context) error {
	o.view.Drop = func(context.Context) error { return o.drop(ctx) }
	if err := o.dropIfErasedInSuccessor(ctx); err != nil {
		return err
	}
	for {
		err := o.read(ctx, o.view.Run)
		if errors.Is(err, client.ErrStoreRecreated) {
			err = o.drop(ctx)
		}
		if err != nil {
			return err
		}
	}
}

// dropIfErasedInSuccessor comes before the view runs, which refuses an erasure of a lower incarnation than its own.
func (o *oneStore) dropIfErasedInSuccessor(ctx context.Context) error {
	o.mu.Lock()
	err := o.followCluster(ctx)
	isErased := err == nil && o.isErasedInSuccessor(ctx)
	o.mu.Unlock()
	if !isErased {
		return err
	}
	return o.drop(ctx)
}

// drop removes the store's rows from the tables, and resets the record to before the first event.
func (o *oneStore) drop(ctx context.Context) error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.record.checkpoint() == (client.Checkpoint{}) { // only a rebuild can have rows
		return o.commitAs(ctx, *o.record, func() error { return o.noteErased(ctx) },
			func() error { return o.dropStaleRebuild(ctx) })
	}
	if o.record.Position > 0 {
		if err := o.checkCluster(ctx); err != nil && !o.isErasedInSuccessor(ctx) {
			return err
		}
	}
	next := *o.record
	next.Incarnation, next.Position, next.lastEvent, next.ErasedIncarnation, next.Erased = 0, 0, lastEvent{}, 0, 0
	err := o.commitAs(ctx, next, func() error { return o.writeDrop(ctx, o.Store) }, func() error {
		return o.mark(ctx, &next, 0)
	})
	if err == nil {
		o.parked.Store(0)
		o.Monitor.Log.Info("the store is gone, and the statements for $dropped have run")
	}
	return err
}
