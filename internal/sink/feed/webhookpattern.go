package feed

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

const (
	// An answer is slow after this time, or after half the request timeout if that is less.
	slowAnswer = 5 * time.Second
	tendEvery  = 100 * time.Millisecond // interval of dispatch's periodic checks while there is work
)

// patternWebhook posts the events of all stores of a pattern.
type patternWebhook struct {
	*Webhook
	wanted     api.SubscriptionConfig // config for a new subscription
	troubles   *troubles
	keptFilter sync.Once // warns of that

	mu    sync.Mutex                         // guards other
	other map[string]*api.SubscriptionConfig // configs of the stores whose retry settings differ from wanted

	// Only dispatch uses these.
	lanes lanes[*client.Message]
	away  time.Time // until when the monitor shows the receiver as unreachable; zero if it does not
}

// answer is the result of a request. The failure is nil if the receiver accepted the event.
type answer struct {
	*request[*client.Message]
	failure *failure
}

func (w *patternWebhook) run(ctx context.Context) error {
	// The store's leader enforces this, so the messages of a slow store cannot pile up here.
	w.Settings.MaxInFlight = new(2 * shareOf(w.Concurrency))
	var wrong *api.Error
	if w.wanted, wrong = w.newConfig(); wrong != nil {
		return wrong
	}
	w.wanted.Query = w.Settings.Query // nil keeps each store's, unlike a query for all events
	if err := w.checkName(ctx); err != nil {
		return err
	}
	w.other = map[string]*api.SubscriptionConfig{}
	w.lanes = lanes[*client.Message]{
		concurrency: w.Concurrency, slowAfter: min(slowAnswer, w.To.timeout/2), patience: w.To.timeout,
		byStore: map[string]*lane[*client.Message]{},
	}
	sub := w.Client.Across(w.Stores).Subscription(w.name(), w.wanted)
	sub.Erasures, sub.Adjust, sub.OnStuck = w.Erasures, w.prepare, w.Monitor.OnStuck
	w.troubles = newTroubles(sub, w.Monitor)
	w.Monitor.WorksAcross(w.troubles)

	// The loop over the messages outlives ctx, because ending the loop sends the last acknowledgements.
	consuming, stop := context.WithCancel(context.WithoutCancel(ctx))
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	messages := make(chan *client.Message)
	var loop sync.WaitGroup
	loop.Go(func() { // exits when stop is called
		for m, err := range sub.Messages(consuming,
			client.ConsumeOptions{Batch: 4 * shareOf(w.Concurrency), AckDelay: time.Millisecond}) {
			if err != nil {
				cancel(err)
				return
			}
			select {
			case messages <- m:
			case <-consuming.Done():
				m.Release()
			}
		}
	})
	w.dispatch(ctx, messages)
	stop()
	loop.Wait()
	return context.Cause(ctx)
}

// mostProbed is how many stores checkName wakes at most.
const mostProbed = 16

// checkName fails if the default name is another receiver's. The notice of an erased store goes by
// the name alone, so this feed would take that receiver's.
func (w *patternWebhook) checkName(ctx context.Context) (taken error) {
	if w.Name != "" || !w.Erasures {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	all, _ := w.Client.Followers(ctx) // the stores may show it too
	for _, f := range all {
		if f.Name == DefaultName && f.Description != "" && f.Description != w.description() &&
			api.PatternsOverlap(f.Stores, w.Stores) {
			return fmt.Errorf("follower %s of %s serves another address; %s", DefaultName, f.Stores, nameAdvice)
		}
	}
	for q, probed := (api.HeadsRequest{Stores: w.Stores, Subscription: DefaultName}), 0; ; {
		page, err := w.Client.Heads(ctx, q)
		if err != nil {
			return taken
		}
		for _, h := range page.Heads {
			if h.Backlog == nil {
				continue
			}
			s := w.subscriber(w.Client.Store(h.Store), slog.LevelDebug)
			if found, err := s.sub.Info(ctx); err == nil {
				taken = s.checkAddress(found.Config)
			}
			if probed++; taken == nil || probed == mostProbed { // its own subscription shows that it has run before
				return taken
			}
		}
		if q.After = page.Next; page.End {
			return taken
		}
	}
}

func (w *patternWebhook) prepare(ctx context.Context, store *client.Store) error {
	s := w.subscriber(store, slog.LevelDebug)
	found, err := s.sub.Info(ctx)
	var info *api.SubscriptionInfo
	if err == nil {
		info, err = s.adjust(ctx, found)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.other, store.Name())
	if err != nil {
		return err
	}
	if info.Config.Query != nil && w.wanted.Query == nil {
		w.keptFilter.Do(func() {
			w.Monitor.Log.Warn("some stores keep an earlier filter, whereas new stores get all events; "+
				"give the filter again, or remove it there with quorate subscription update --all",
				"example", store.Name())
		})
	}
	if a, b := &info.Config, &w.wanted; a.Ordered != b.Ordered || a.MaxAttempts != b.MaxAttempts ||
		a.BackoffMS != b.BackoffMS || a.MaxBackoffMS != b.MaxBackoffMS {
		w.other[store.Name()] = a
	}
	return nil
}

func (w *patternWebhook) configOf(m *client.Message) *api.SubscriptionConfig {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c := w.other[m.Store().Name()]; c != nil {
		return c
	}
	return &w.wanted
}

// dispatch posts messages until ctx is done. Then it releases the waiting messages, and finishes the requests
// in flight.
func (w *patternWebhook) dispatch(ctx context.Context, messages <-chan *client.Message) {
	answers, finish := make(chan answer), context.WithoutCancel(ctx)
	tend, expire := time.Tick(tendEvery), time.Tick(storeWait)
	for ctx.Err() == nil {
		for r := w.lanes.next(time.Now()); r != nil; r = w.lanes.next(time.Now()) {
			// The goroutine exits when its request ends.
			go func() { answers <- answer{r, w.To.post(finish, r.message)} }()
		}
		more, tending := messages, tend
		if w.lanes.full() {
			more = nil
		}
		if w.lanes.idle() {
			tending = nil
		}
		select {
		case m := <-more:
			if time.Since(m.Requested) > 2*w.lanes.patience { // its request might outlast its ack wait
				m.Release()
			} else if !postpone(m, w.configOf(m)) {
				w.lanes.add(m.Store().Name(), m, time.Now())
			}
		case a := <-answers:
			w.settle(a)
		case <-tending:
			w.tend(time.Now())
		case now := <-expire:
			w.troubles.expire(now)
			if now.After(w.away) {
				w.reached()
			}
		case <-ctx.Done():
		}
	}
	w.giveBack(time.Now().Add(w.lanes.patience))
	for len(w.lanes.running) > 0 {
		w.settle(<-answers)
	}
}

func (w *patternWebhook) tend(now time.Time) {
	for _, r := range w.lanes.overdue(now) {
		w.troubles.note(r.lane.store, fmt.Errorf("%s is slow to answer", w.To), 0, now.Add(w.ackWait()))
	}
	w.giveBack(now)
}

// giveBack releases the messages that have waited too long, before their ack wait expires. They are
// redelivered without using up an attempt.
func (w *patternWebhook) giveBack(now time.Time) {
	for _, m := range w.lanes.expire(now) {
		m.Release()
	}
}

func (w *patternWebhook) ackWait() time.Duration {
	return time.Duration(w.wanted.AckWaitMS) * time.Millisecond
}

// settle reports the result of a request to the subscription.
func (w *patternWebhook) settle(a answer) {
	m, f, now := a.message, a.failure, time.Now()
	if f == nil || !f.away {
		w.reached()
	}
	if f == nil {
		m.Ack()
		w.Monitor.Count(1, 0)
		w.lanes.end(a.request, 0, now)
		if !a.lane.slow {
			w.troubles.succeeded(a.lane.store, m.Position)
		}
		return
	}
	config := w.configOf(m)
	delay, pause := f.delay(config, m.Attempt), time.Duration(0)
	again := now.Add(max(delay, config.Backoff(m.Attempt)) + w.ackWait()) // latest time of the redelivery
	switch {
	case f.away:
		w.lanes.resume, w.away = now.Add(f.pause(config)), again
		w.Monitor.Failed(f)
	case f.busy: // the receiver may be busy only for this store
		pause = f.pause(config)
		fallthrough
	default:
		w.troubles.note(a.lane.store, f, m.Position, again)
	}
	w.lanes.end(a.request, pause, now)
	if m.Fail(delay, f) == nil && isLastAttempt(m, config) {
		w.parked(m, f)
		if !f.away {
			w.troubles.note(a.lane.store, fmt.Errorf("an event is parked: %w", f), 0, now.Add(w.ackWait()))
		}
	}
}

// reached clears the monitor's report that the receiver is unreachable.
func (w *patternWebhook) reached() {
	if !w.away.IsZero() {
		w.away = time.Time{}
		w.Monitor.WorksAcross(w.troubles)
	}
}
