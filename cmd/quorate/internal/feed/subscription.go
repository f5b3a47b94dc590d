package feed

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// DefaultName is that of a webhook's subscription.
const DefaultName = "webhook"

const (
	// With pauses of up to an hour, an event is tried for three days.
	defaultBackoffMS, defaultAttempts = 5000, 80
	describedAs                       = "webhooks to "
)

// awaitSubscription subscribes, and waits while the store has no leader or is restored.
func (w *Webhook) awaitSubscription(ctx context.Context) (*api.SubscriptionInfo, error) {
	for {
		info, err := w.subscribe(ctx)
		if ctx.Err() != nil || !isPassing(err) {
			return info, err
		}
		w.Monitor.Failed(fmt.Errorf("subscribe to store %s: %w", w.Store.Name(), err))
		if err := sleep(ctx, lookEvery); err != nil {
			return nil, err
		}
	}
}

// errEmptyStore is passing, since a backup may yet bring the subscription back.
var errEmptyStore = api.ErrRestoring.With("the store was created again and is empty; waiting for a restore")

// find returns the subscription. It fails with api.ErrSubscriptionNotFound only if no restore can
// bring it back.
func (w *Webhook) find(ctx context.Context) (*api.SubscriptionResponse, error) {
	store, err := w.Store.Info(ctx)
	if err != nil {
		return nil, err
	}
	restoring := checkRestore(ctx, w.Client, store)
	found, err := w.sub.Info(ctx) // last, so that a restore cannot end unnoticed
	switch {
	case err == nil:
		w.foundIn = store.Incarnation
	case !errors.Is(err, api.ErrSubscriptionNotFound):
	case restoring != nil:
		err = restoring
	case w.foundIn != 0 && w.foundIn != store.Incarnation && store.LastPosition == 0:
		err = errEmptyStore
	}
	return found, err
}

// findAgain returns nil if the subscription is back.
func (w *Webhook) findAgain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	_, err := w.find(ctx)
	return err
}

// subscribe creates the subscription, or changes it as the user has said. It writes nothing if all
// is so already, for which the role consumer is enough.
func (w *Webhook) subscribe(ctx context.Context) (*api.SubscriptionInfo, error) {
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	found, err := w.find(ctx)
	if errors.Is(err, api.ErrSubscriptionNotFound) {
		if err = w.create(ctx); err == nil || errors.Is(err, api.ErrSubscriptionExists) {
			found, err = w.find(ctx)
		}
	}
	if err != nil {
		return nil, err
	}
	switch c := found.Config; {
	case w.Name == "" && c.Description != w.description():
		return nil, fmt.Errorf("subscription %s of store %s serves another address; give a second receiver a --name of its own, or say --name %[1]s if the receiver has moved", DefaultName, w.Store.Name())
	case c.DeliverSubject != "" || c.Ack == api.AckNone || c.View:
		return nil, fmt.Errorf("subscription %s is a view, pushes its events, or takes no acknowledgements; give another --name", found.Name)
	}
	changes := w.changes(found.Config)
	if wanted, _ := changes.Apply(found.Config); reflect.DeepEqual(wanted, found.Config) {
		return &found.SubscriptionInfo, nil
	}
	updated, err := w.sub.Update(ctx, changes)
	if err != nil {
		return nil, err
	}
	w.Monitor.Log.Info("the subscription is updated", "to", w.To.String())
	return &updated.SubscriptionInfo, nil
}

func (w *Webhook) create(ctx context.Context) error {
	config := api.SubscriptionConfig{FromEnd: w.FromEnd, MaxAttempts: defaultAttempts, Description: w.description()}
	changes := w.changes(config)
	config, wrong := changes.Apply(config)
	if wrong != nil {
		return wrong
	}
	res, err := w.sub.Create(ctx, config)
	if err == nil && res.Created {
		w.Monitor.Log.Info("the subscription is created", "to", w.To.String(), "after", res.Cursor)
	}
	return err
}

// changes returns what the user has said, and what a webhook needs beyond the config.
func (w *Webhook) changes(c api.SubscriptionConfig) api.SubscriptionUpdateRequest {
	r := w.Settings
	// A fetched event waits for two rounds of requests at most, and then has its own.
	r.AckWaitMS = new(max(c.AckWaitMS, int(4*w.To.timeout.Milliseconds())))
	if r.BackoffMS == nil && c.BackoffMS == 0 {
		longest := *cmp.Or(r.MaxBackoffMS, &c.MaxBackoffMS)
		r.BackoffMS = new(min(defaultBackoffMS, cmp.Or(longest, defaultBackoffMS)))
	}
	if strings.HasPrefix(c.Description, describedAs) {
		r.Description = new(w.description())
	}
	return r
}

// description tells addresses apart, and shows no more of them than the log.
func (w *Webhook) description() string {
	sum := sha256.Sum256([]byte(w.To.String() + w.To.url.RequestURI()))
	return fmt.Sprintf("%s%.200s (%x)", describedAs, w.To, sum[:4])
}

// progress is what was last heard of the subscription.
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

func (w *Webhook) status() client.ViewStatus { return w.seen.Load().status }

// watch asks how far the subscription is, until ctx is done. It has caught up at the target.
func (w *Webhook) watch(ctx context.Context, target uint64) {
	for sleep(ctx, lookEvery) == nil {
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
		if info.Lag+info.Postponed == 0 { // what has failed is parked, or another process has sent it
			w.Monitor.Works(w.status)
		}
	}
}
