package feed

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// postDropped posts the store's erasure, if one is unacknowledged, and retries until the receiver accepts it.
// No event may be in flight.
func (w *storeWebhook) postDropped(ctx context.Context) error {
	for failures := 1; w.Erasures; failures++ {
		err, pause := w.tryPostDropped(ctx), lookEvery
		switch f, failed := errors.AsType[*failure](err); {
		case failed && f.gone:
			return fmt.Errorf("%w, which asks for no more webhooks; it has not been notified that store %s is erased",
				f, w.Store.Name())
		case failed:
			config, _ := w.newConfig() // the subscription was erased with the store
			pause = max(pause, config.Backoff(failures), f.retryAfter)
			w.Monitor.Failed(fmt.Errorf("the erasure of the store is not sent yet: %w", err))
		case ctx.Err() == nil && isPassing(err):
			w.Monitor.Failed(fmt.Errorf("find out whether store %s is erased: %w", w.Store.Name(), err))
		default:
			return err
		}
		if err := watch.Pause(ctx, pause); err != nil {
			return err
		}
	}
	return nil
}

func (w *storeWebhook) tryPostDropped(ctx context.Context) error {
	e, err := w.owedErasure(ctx)
	if e == nil || err != nil {
		return err
	}
	if f := w.post(ctx, new(e.Event())); f != nil {
		return f
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.Timeout)
	defer cancel()
	if _, err := w.Client.AckStoreErased(ctx, e.Store,
		api.StoreErasedAckRequest{Follower: w.name(), Incarnation: e.Incarnation}); err != nil {
		return fmt.Errorf("acknowledge the erasure of store %s: %w", e.Store, err)
	}
	w.Monitor.Log.Info("the store is erased, and the receiver has been notified", "incarnation", e.Incarnation)
	return nil
}

// owedErasure returns the last erasure of a store of this name that the receiver must be notified of, or nil.
func (w *storeWebhook) owedErasure(ctx context.Context) (owed *api.StoreErasure, _ error) {
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	for r, end := (api.StoreErasuresRequest{Stores: w.Store.Name(), Follower: w.name()}), false; !end; {
		page, err := w.Client.StoreErasures(ctx, r)
		if err != nil {
			return nil, err
		}
		if n := len(page.Erasures); n > 0 {
			owed = &page.Erasures[n-1]
		}
		r.After, end = page.Next, page.End
	}
	if owed == nil {
		return nil, nil
	}
	// If a later store has the subscription, its events may have been sent already, and a notification would
	// make the receiver discard those too. client.Subscriptions has the same rule.
	store, err := w.Store.Info(ctx)
	if err == nil && store.Incarnation > owed.Incarnation {
		if _, err = w.sub.Info(ctx); err == nil {
			return nil, nil
		}
	}
	if errors.Is(err, api.ErrStoreNotFound) || errors.Is(err, api.ErrSubscriptionNotFound) {
		err = nil
	}
	return owed, err
}
