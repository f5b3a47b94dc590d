package feed

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// clocksDiffer is an upper bound on the clock skew between two leaders.
const clocksDiffer = time.Minute

// postErasures posts erasures in their order until ctx is done. None is ever given up.
func (w *storeWebhook) postErasures(ctx context.Context) {
	release := func() {}
	defer func() { release() }()
	for pause, failures := time.Duration(0), 0; watch.Pause(ctx, pause) == nil; {
		more, err := w.postNextErasure(ctx)
		previous := release
		release = func() {}
		if errors.As(err, new(*failure)) {
			release = w.holdUps.hold("an erasure is not sent yet: " + err.Error())
		}
		previous()
		switch {
		case err != nil && ctx.Err() == nil:
			failures++
			pause = max(lookEvery, w.seen.Load().config.Backoff(failures))
			if f, ok := errors.AsType[*failure](err); ok {
				pause = max(pause, f.retryAfter)
			}
			w.Monitor.Log.Warn("an erasure is not sent yet", "error", err, "again_in", pause)
		case more:
			pause, failures = 0, 0
		default:
			pause, failures = lookEvery, 0
		}
	}
}

// register registers the subscription with the store as a follower of erasures, starting at the first
// erasure. This must be repeated after the store is restored.
func (w *storeWebhook) register(ctx context.Context, incarnation uint64) error {
	_, err := w.Store.AckErased(ctx, w.sub.Name(), api.ErasedAckRequest{Incarnation: incarnation})
	if err != nil {
		return err
	}
	w.followsIn = incarnation
	return nil
}

// postNextErasure posts the next erasure. It skips erasures from before the subscription was created.
func (w *storeWebhook) postNextErasure(ctx context.Context) (more bool, _ error) {
	ctx, cancel := context.WithTimeout(ctx, w.Timeout+w.To.timeout)
	defer cancel()
	page, err := w.Store.Erased(ctx, api.ErasedRequest{Subscription: w.sub.Name(), ListOnly: true})
	if err == nil && page.Incarnation != w.followsIn {
		err = w.register(ctx, page.Incarnation)
	}
	if err != nil || len(page.Erasures) == 0 {
		return false, err
	}
	sub, err := w.sub.Info(ctx)
	if err != nil {
		return false, err
	}
	var e api.Erasure
	for _, e = range page.Erasures {
		if e.Time.Before(sub.Created.Add(-clocksDiffer)) {
			continue
		}
		// An event of the stream that was fetched earlier must not arrive after the erasure.
		if (sub.InFlight == nil || *sub.InFlight > 0) &&
			time.Since(e.Time).Milliseconds() < int64(sub.Config.AckWaitMS) {
			return false, nil
		}
		if f := w.post(ctx, new(e.Event())); f != nil {
			return false, f
		}
		break
	}
	_, err = w.Store.AckErased(ctx, sub.Name, api.ErasedAckRequest{UpTo: e.Number, Incarnation: page.Incarnation})
	return true, err
}
