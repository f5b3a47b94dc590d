package feed

import (
	"context"
	"errors"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// storeWait bounds a request to the store. An unanswered request is sent again.
const storeWait = 15 * time.Second

// isPassing reports whether an error is temporary, given that the store did answer at startup.
func isPassing(err error) bool {
	if refusal, ok := errors.AsType[*api.Error](err); ok {
		return refusal.Retryable() || errors.Is(err, api.ErrRestoring) || errors.Is(err, api.ErrStoreNotFound)
	}
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, nats.ErrNoResponders)
}

// checkRestore returns api.ErrRestoring while a backup is restored into the store, or is about to
// be. A store that was created for a backup is empty until the restore begins, and anything that a
// feed wrote to it then would make the restore fail.
func checkRestore(ctx context.Context, cl *client.Client, store *api.StoreInfoResponse) error {
	if store.Restoring {
		return api.ErrRestoring
	}
	if store.LastPosition > 0 {
		return nil
	}
	record, err := cl.StoreRecord(ctx, store.Store)
	switch {
	case errors.Is(err, api.ErrForbidden):
		return nil
	case errors.Is(err, api.ErrConfigNotFound):
		return api.ErrStoreNotFound
	case err != nil || len(record.SameAs) == 0:
		return err
	case record.SameAs[len(record.SameAs)-1].Position > 0:
		return api.ErrRestoring
	case time.Since(record.Created) < storeWait: // a backup without events leaves the store empty
		return api.ErrRestoring
	}
	return nil
}
