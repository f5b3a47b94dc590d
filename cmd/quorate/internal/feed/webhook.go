package feed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/cmd/quorate/internal/worker"
)

// busyPause is how long a receiver that is busy or away gets no request, unless it asks for more.
const busyPause = time.Second

// Webhook posts the events of a durable subscription. Set the fields, and call Run once.
type Webhook struct {
	Client      *client.Client // of the store's cluster
	Store       *client.Store
	To          *Receiver
	Name        string                        // of the subscription; empty: DefaultName, if that has no other receiver
	Settings    api.SubscriptionUpdateRequest // what the user has said
	FromEnd     bool                          // where a new subscription begins
	Erasures    bool                          // are posted too
	Concurrency int
	Timeout     time.Duration // of a request to the cluster
	Monitor     *worker.Monitor

	sub       *client.Subscription
	seen      atomic.Pointer[progress]
	holdUps   holdUps
	foundIn   uint64 // the incarnation of the store that has last had the subscription
	followsIn uint64 // the one that knows that erasures are followed
}

// Run posts events until ctx is done, and then waits for the requests that are under way. Several
// processes share the work.
func (w *Webhook) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.sub, w.holdUps.monitor = w.Store.Subscription(cmp.Or(w.Name, DefaultName)), w.Monitor
	info, err := w.awaitSubscription(ctx)
	if err != nil {
		return err
	}
	if w.To.exposed() {
		w.Monitor.Log.Warn("events cross the network unencrypted; use https://", "to", w.To.String())
	}
	w.seen.Store(progressOf(info, info.Cursor+info.Lag))
	w.Monitor.Works(w.status)
	go w.watch(ctx, info.Cursor+info.Lag) // ends with ctx
	if w.Erasures {
		go w.tellErasures(ctx) // ends with ctx
	}
	for {
		err, pause := w.consume(ctx), busyPause
		if errors.Is(err, api.ErrSubscriptionNotFound) {
			if err = w.findAgain(ctx); err == nil {
				continue
			}
		}
		switch f, failed := errors.AsType[*failure](err); {
		case failed && f.gone:
			return fmt.Errorf("%w, and so wants no more webhooks; subscription %s keeps its place", f, w.sub.Name())
		case failed:
			pause = max(min(pause, w.seen.Load().config.Backoff(1)), f.retryAfter)
		case errors.Is(err, api.ErrSubscriptionNotFound):
			return fmt.Errorf("subscription %s is gone: it was deleted, or store %s was made anew; start the feed again to have it created", w.sub.Name(), w.Store.Name())
		case ctx.Err() == nil && isPassing(err), errors.Is(err, api.ErrTooLarge):
			w.Monitor.Failed(err)
		default:
			return err
		}
		if err := sleep(ctx, pause); err != nil {
			return err
		}
	}
}

// consume posts events until there is a reason to pause or stop. What it has fetched and not
// posted then goes back, and loses no attempt.
func (w *Webhook) consume(ctx context.Context) error {
	finish := context.WithoutCancel(ctx)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var requests sync.WaitGroup
	slots := make(chan struct{}, w.Concurrency)
	for m, err := range w.sub.Messages(ctx, client.ConsumeOptions{Batch: w.Concurrency, AckDelay: time.Millisecond}) {
		if err != nil {
			requests.Wait() // within the loop, whose end sends their acknowledgements
			return err
		}
		// An event that keeps failing would hold up the cursor, and after some thousands all
		// events. Once postponed, for no time at all, it is out of their way.
		if m.Attempt > 1 && m.Due.IsZero() && !w.seen.Load().config.Ordered {
			m.Later(0)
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

// post sends one request, and reports a receiver that takes long.
func (w *Webhook) post(ctx context.Context, e *api.Event) *failure {
	defer w.holdUps.ifSlow(w.To.String() + " is slow to answer")()
	return w.To.post(ctx, w.Store.Name(), e)
}

// deliver posts the event, and tells the subscription what came of it.
func (w *Webhook) deliver(ctx context.Context, m *client.Message, stop context.CancelCauseFunc) {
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
	how := api.SubscriptionNackRequest{Reason: strings.ToValidUTF8(f.reason[:min(len(f.reason), api.MaxReason)], "")}
	if f.retryAfter > w.seen.Load().config.Backoff(m.Attempt) {
		how.DelayMS = int(f.retryAfter.Milliseconds())
	}
	if most := w.seen.Load().config.MaxAttempts; w.nack(ctx, m, how) && most > 0 && m.Attempt >= most {
		w.Monitor.Count(0, 1)
		w.Monitor.Log.Warn("an event is parked", "position", m.Position, "attempts", m.Attempt, "reason", f.reason,
			"to_send_it_again", fmt.Sprintf("quorate subscription replay %s %s", w.Store.Name(), w.sub.Name()))
	}
}

// nack reports whether it got through. If not, the event comes again when its time is over.
func (w *Webhook) nack(ctx context.Context, m *client.Message, how api.SubscriptionNackRequest) bool {
	ctx, cancel := context.WithTimeout(ctx, w.Timeout)
	defer cancel()
	how.Positions, how.Attempts = []uint64{m.Position}, []int{m.Attempt}
	res, err := w.sub.Nack(ctx, how)
	return err == nil && res.Done > 0
}
