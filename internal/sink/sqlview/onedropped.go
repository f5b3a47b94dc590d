package sqlview

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
)

// errMayBeGone interrupts the reading of a store that was not found, or was erased.
var errMayBeGone = errors.New("the store may be gone")

// followThroughDrops follows successive stores of the same name. It handles a deletion or an erasure only
// between reads, so that no page of an erased store is applied after the erasure has been acknowledged.
func (o *oneStore) followThroughDrops(ctx context.Context) error {
	if o.Report {
		watching, stop := context.WithCancel(ctx)
		var watcher sync.WaitGroup
		defer watcher.Wait()
		defer stop()
		watcher.Go(func() { o.watchErasures(watching) })
	}
	defer o.Monitor.HeldUp("")
	for {
		err := o.read(ctx, o.view.Run)
		switch {
		case errors.Is(err, client.ErrStoreRecreated):
			err = o.drop(ctx)
		case err == errMayBeGone, errors.Is(err, api.ErrStoreNotFound):
			err = o.awaitStore(ctx)
		}
		if err != nil {
			return err
		}
	}
}

// awaitStore removes the rows of a deleted or erased store, and returns once a store of that name exists.
func (o *oneStore) awaitStore(ctx context.Context) error {
	for {
		if err := o.followErasure(ctx); err != nil {
			return err
		}
		asking, cancel := context.WithTimeout(ctx, askFor)
		_, err := o.Client.StoreRecord(asking, o.Store)
		cancel()
		switch {
		case err == nil:
			o.Monitor.HeldUp("")
			return watch.Pause(ctx, tryEvery) // the store's replicas may not be open yet
		case !errors.Is(err, api.ErrConfigNotFound):
			return temporary{fmt.Errorf("find out whether store %s exists: %w", o.Store, err)}
		}
		if err := o.drop(ctx); err != nil {
			return err
		}
		o.Monitor.HeldUp("store " + o.Store + " does not exist; the view continues when it is created")
		if err := o.renew(ctx); err != nil {
			return err
		}
		if err := watch.Pause(ctx, beatEvery); err != nil {
			return err
		}
	}
}

// drop removes the store's rows from the tables, and resets the record to before the first event.
func (o *oneStore) drop(ctx context.Context) error {
	if o.record.checkpoint() == (client.Checkpoint{}) {
		return nil
	}
	if o.record.Position > 0 {
		if err := o.checkCluster(ctx); err != nil {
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

// followErasure removes the rows of an erased store, and acknowledges the erasure.
func (o *oneStore) followErasure(ctx context.Context) error {
	e := o.owed.Swap(nil)
	if e == nil {
		return nil
	}
	if o.record.Incarnation <= e.Incarnation {
		if err := o.drop(ctx); err != nil {
			return err
		}
	}
	asking, cancel := context.WithTimeout(ctx, askFor)
	defer cancel()
	_, err := o.Client.AckStoreErased(asking, o.Store,
		api.StoreErasedAckRequest{Follower: o.Name, Incarnation: e.Incarnation})
	if refusal, refused := errors.AsType[*api.Error](err); refused && !refusal.Retryable() {
		o.Monitor.Reported(err)
	} else if err != nil {
		return temporary{fmt.Errorf("acknowledge the erasure of store %s: %w", o.Store, err)}
	}
	return nil
}

// watchErasures sets owed to the newest erasure of the store that the view has not acknowledged,
// until ctx is done.
func (o *oneStore) watchErasures(ctx context.Context) {
	for e := range o.Client.FollowStoreErasures(ctx, o.Store, o.Name) {
		o.owed.Store(&e)
	}
}
