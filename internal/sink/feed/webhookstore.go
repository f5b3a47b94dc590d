package feed

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
)

// storeWebhook posts the events of one store.
type storeWebhook struct {
	subscriber
	seen      atomic.Pointer[progress]
	holdUps   holdUps
	followsIn uint64 // the store incarnation in which the subscription is registered for erasures
}

func (w *storeWebhook) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.holdUps.monitor = w.Monitor
	if err := w.postDropped(ctx); err != nil { // done first, since the store may no longer exist
		return err
	}
	if err := w.Monitor.AwaitStore(ctx, w.Store); err != nil {
		return err
	}
	info, err := w.awaitSubscription(ctx)
	if err != nil {
		return err
	}
	w.seen.Store(progressOf(info, info.Cursor+info.Lag))
	w.Monitor.Works(w.status)
	go w.watch(ctx, info.Cursor+info.Lag) // ends with ctx
	if w.Erasures {
		go w.postErasures(ctx) // ends with ctx
	}
	for {
		err, pause := w.consume(ctx), busyPause
		if ctx.Err() == nil && !errors.As(err, new(*failure)) {
			if err := w.postDropped(ctx); err != nil {
				return err
			}
		}
		if errors.Is(err, api.ErrSubscriptionNotFound) {
			if err = w.findAgain(ctx); err == nil {
				continue
			}
		}
		switch f, failed := errors.AsType[*failure](err); {
		case failed && f.gone:
			return fmt.Errorf("%w, and so wants no more webhooks; subscription %s keeps its place", f, w.sub.Name())
		case failed:
			pause = f.pause(&w.seen.Load().config)
		case errors.Is(err, api.ErrSubscriptionNotFound):
			return fmt.Errorf("subscription %s is gone: it was deleted, or store %s was recreated; "+
				"start the feed again to have it created", w.sub.Name(), w.Store.Name())
		case ctx.Err() == nil && isPassing(err), errors.Is(err, api.ErrTooLarge):
			w.Monitor.Failed(err)
		default:
			return err
		}
		if err := watch.Pause(ctx, pause); err != nil {
			return err
		}
	}
}

// consume posts events until there is a reason to pause or stop. Events that were fetched but not posted are
// then released without using up an attempt.
func (w *storeWebhook) consume(ctx context.Context) error {
	finish := context.WithoutCancel(ctx)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var requests sync.WaitGroup
	slots := make(chan struct{}, w.Concurrency)
	for m, err := range w.sub.Messages(ctx, client.ConsumeOptions{Batch: w.Concurrency, AckDelay: time.Millisecond}) {
		if err != nil {
			requests.Wait() // inside the loop, because leaving it sends the acknowledgements
			return err
		}
		if postpone(m, &w.seen.Load().config) {
			continue
		}
		slots <- struct{}{}
		requests.Go(func() {
			defer func() { <-slots }()
			if ctx.Err() != nil {
				w.nack(finish, m, api.SubscriptionNackRequest{Unseen: true})
			} else {
				w.deliver(finish, m, stop)
			}
		})
	}
	return context.Cause(ctx)
}

// post sends one request. If the receiver is slow to answer, it reports that to the monitor.
func (w *storeWebhook) post(ctx context.Context, e *api.Event) *failure {
	defer w.holdUps.ifSlow(w.To.String() + " is slow to answer")()
	return w.To.post(ctx, w.Store.Name(), e)
}

// deliver posts the event, and reports the result to the subscription.
func (w *storeWebhook) deliver(ctx context.Context, m *client.Message, stop context.CancelCauseFunc) {
	f := w.post(ctx, &m.Event)
	if f == nil {
		m.Ack()
		w.Monitor.Count(1, 0)
		w.Monitor.Works(w.status)
		return
	}
	if f.gone || f.busy {
		stop(f)
	}
	if f.gone {
		w.nack(ctx, m, api.SubscriptionNackRequest{Unseen: true})
		return
	}
	w.Monitor.Failed(f)
	config := &w.seen.Load().config
	how := api.SubscriptionNackRequest{
		Reason:  strings.ToValidUTF8(f.reason[:min(len(f.reason), api.MaxReason)], ""),
		DelayMS: int(f.delay(config, m.Attempt).Milliseconds()),
	}
	if w.nack(ctx, m, how) && isLastAttempt(m, config) {
		w.parked(m, f)
	}
}

// nack rejects the event and reports whether that worked. If not, the event is redelivered after the ack wait.
func (w *storeWebhook) nack(ctx context.Context, m *client.Message, how api.SubscriptionNackRequest) bool {
	ctx, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	how.Positions, how.Attempts = []uint64{m.Position}, []int{m.Attempt}
	res, err := w.sub.Nack(ctx, how)
	return err == nil && res.Done > 0
}

// awaitSubscription subscribes, waiting while the store has no leader or is being restored.
func (w *storeWebhook) awaitSubscription(ctx context.Context) (*api.SubscriptionInfo, error) {
	for {
		if err := w.postDropped(ctx); err != nil {
			return nil, err
		}
		info, err := w.subscribe(ctx)
		if ctx.Err() != nil || !isPassing(err) {
			return info, err
		}
		w.Monitor.Failed(fmt.Errorf("subscribe to store %s: %w", w.Store.Name(), err))
		if err := watch.Pause(ctx, lookEvery); err != nil {
			return nil, err
		}
	}
}

// progress is the last known state of the subscription.
type progress struct {
	status client.ViewStatus
	config api.SubscriptionConfig
}

func progressOf(info *api.SubscriptionInfo, target uint64) *progress {
	return &progress{config: info.Config, status: client.ViewStatus{
		Checkpoint: client.Checkpoint{Position: info.Cursor}, LastPosition: info.Cursor + info.Lag,
		Heard: time.Now(), CaughtUp: info.Cursor >= target || info.Lag == 0,
	}}
}

func (w *storeWebhook) status() client.ViewStatus { return w.seen.Load().status }

// watch polls the subscription's progress until ctx is done. It counts as caught up once it reaches target.
func (w *storeWebhook) watch(ctx context.Context, target uint64) {
	for watch.Pause(ctx, lookEvery) == nil {
		asking, cancel := context.WithTimeout(ctx, w.Timeout)
		info, err := w.sub.Info(asking)
		cancel()
		if err != nil {
			last := *w.seen.Load()
			last.status.Err = err
			w.seen.Store(&last)
			continue
		}
		w.seen.Store(progressOf(&info.SubscriptionInfo, target))
		if info.Lag+info.Postponed == 0 { // failed events were parked, or sent by another process
			w.Monitor.Works(w.status)
		}
	}
}
