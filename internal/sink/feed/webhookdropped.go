package feed

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// tellDropped posts the erasure of the store, if one is owed, and tries until the receiver has taken
// it. No event may be under way.
func (w *storeWebhook) tellDropped(ctx context.Context) error {
	for failures := 1; w.Erasures; failures++ {
		err, pause := w.tryTellDropped(ctx), lookEvery
		switch f, failed := errors.AsType[*failure](err); {
		case failed && f.gone:
			return fmt.Errorf("%w, which asks for no more webhooks; it has not been notified that store %s is erased", f, w.Store.Name())
		case failed:
			config, _ := w.newConfig() // the subscription has gone with the store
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

func (w *storeWebhook) tryTellDropped(ctx context.Context) error {
	e, err := w.owedErasure(ctx)
	if e == nil || err != nil {
		return err
	}
	if f := w.post(ctx, new(e.Event())); f != nil {
		return f
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), w.Timeout)
	defer cancel()
	if _, err := w.Client.AckStoreErased(ctx, e.Store, api.StoreErasedAckRequest{Follower: w.name(), Incarnation: e.Incarnation}); err != nil {
		return fmt.Errorf("acknowledge the erasure of store %s: %w", e.Store, err)
	}
	w.Monitor.Log.Info("the store is erased, and the receiver has been notified", "incarnation", e.Incarnation)
	return nil
}

// owedErasure returns the last erasure of the store's name that the receiver is to hear of, or nil.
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
	// A later store that has the subscription may have been sent already, and the receiver would
	// forget its events too. client.Subscriptions has the same rule.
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
