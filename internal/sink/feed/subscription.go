package feed

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// DefaultName is the default name of a webhook's subscription.
const DefaultName = "webhook"

const (
	// With pauses of up to an hour, an event is tried for three days.
	defaultBackoffMS, defaultAttempts = 5000, 80
	describedAs                       = "webhooks to "
)

// CheckAttempts validates a maximum number of attempts as a subscription would. Its error names the default
// for webhooks instead of the default for subscriptions.
func CheckAttempts(n *int) error {
	if _, err := (&api.SubscriptionUpdateRequest{MaxAttempts: n}).Apply(api.SubscriptionConfig{}); err != nil {
		const orDefault = ", or leave it out for "
		wrong, _, _ := strings.Cut(err.Description, orDefault)
		return err.With("%s%s%d", wrong, orDefault, defaultAttempts)
	}
	return nil
}

// subscriber manages a webhook's subscription in one store.
type subscriber struct {
	*Webhook
	Store    *client.Store
	sub      *client.Subscription
	logLevel slog.Level // for logging changes to the subscription
	foundIn  uint64     // the store incarnation in which the subscription was last found
}

func (w *Webhook) subscriber(store *client.Store, logLevel slog.Level) subscriber {
	return subscriber{Webhook: w, Store: store, sub: store.Subscription(w.name()), logLevel: logLevel}
}

// errEmptyStore is a temporary error, since a restore may still bring the subscription back.
var errEmptyStore = api.ErrRestoring.With("the store was created again and is empty; waiting for a restore")

// find returns the subscription. It fails with api.ErrSubscriptionNotFound only if no restore can
// bring it back.
func (w *subscriber) find(ctx context.Context) (*api.SubscriptionResponse, error) {
	store, err := w.Store.Info(ctx)
	if err != nil {
		return nil, err
	}
	restoring := checkRestore(ctx, w.Client, store)
	found, err := w.sub.Info(ctx) // asked after checkRestore, so that a restore cannot end unnoticed in between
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
func (w *subscriber) findAgain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, storeWait)
	defer cancel()
	_, err := w.find(ctx)
	return err
}

// subscribe creates the subscription, or updates it to the user's settings. If it already matches, nothing is
// written, so the role consumer is enough.
func (w *subscriber) subscribe(ctx context.Context) (*api.SubscriptionInfo, error) {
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
	return w.adjust(ctx, found)
}

// checkAddress fails if the subscription has the default name, and serves another receiver.
func (w *subscriber) checkAddress(c api.SubscriptionConfig) error {
	if w.Name != "" || c.Description == w.description() {
		return nil
	}
	return fmt.Errorf("subscription %s of store %s serves another address; %s", DefaultName, w.Store.Name(), nameAdvice)
}

const nameAdvice = "give a second receiver a --name of its own, or say --name " + DefaultName +
	" if the receiver has moved"

// adjust checks that the subscription is this webhook's, and gives it the user's settings.
func (w *subscriber) adjust(ctx context.Context, found *api.SubscriptionResponse) (*api.SubscriptionInfo, error) {
	if err := w.checkAddress(found.Config); err != nil {
		return nil, err
	}
	if c := found.Config; c.DeliverSubject != "" || c.Ack == api.AckNone || c.View {
		return nil, fmt.Errorf("subscription %s is a view, pushes its events, or takes no acknowledgements; "+
			"give another --name", found.Name)
	}
	changes := w.changes(found.Config)
	if !changes.Changes(found.Config) {
		return &found.SubscriptionInfo, nil
	}
	if (&api.SubscriptionUpdateRequest{Query: w.Settings.Query}).Changes(found.Config) {
		if err := w.checkUnshared(ctx); err != nil {
			return nil, err
		}
	}
	updated, err := w.sub.Update(ctx, changes)
	if err != nil {
		return nil, err
	}
	w.Monitor.Log.Log(ctx, w.logLevel, "the subscription is updated", "in", w.Store.Name(), "to", w.To.String())
	return &updated.SubscriptionInfo, nil
}

// checkUnshared keeps the feed of one store from selecting events for a pattern's follower, which would miss some.
func (w *subscriber) checkUnshared(ctx context.Context) error {
	if api.IsPattern(w.Stores) {
		return nil
	}
	all, err := w.Store.Subscriptions(ctx)
	for _, sub := range all {
		if sub.Name == w.name() && sub.Pattern != "" {
			return fmt.Errorf("subscription %s also serves the follower of %s, which would miss events; give this "+
				"feed another --name, or retire that with quorate follower delete", sub.Name, sub.Pattern)
		}
	}
	return err
}

func (w *subscriber) create(ctx context.Context) error {
	config, wrong := w.newConfig()
	if wrong != nil {
		return wrong
	}
	if config.Query != nil || config.FromEnd || config.FromTime != nil {
		if err := w.checkUnshared(ctx); err != nil {
			return err
		}
	}
	res, err := w.sub.Create(ctx, config)
	if err == nil && res.Created {
		w.Monitor.Log.Log(ctx, w.logLevel, "the subscription is created",
			"in", w.Store.Name(), "to", w.To.String(), "after", res.Cursor)
	}
	return err
}

// newConfig returns the config with which a missing subscription is created.
func (w *Webhook) newConfig() (api.SubscriptionConfig, *api.Error) {
	config := api.SubscriptionConfig{FromEnd: w.FromEnd, MaxAttempts: defaultAttempts, Description: w.description()}
	if !w.FromTime.IsZero() {
		config.FromTime = &w.FromTime
	}
	changes := w.changes(config)
	return changes.Apply(config)
}

// changes returns the user's settings, plus the changes to c that a webhook needs.
func (w *Webhook) changes(c api.SubscriptionConfig) api.SubscriptionUpdateRequest {
	r := w.Settings
	// A fetched event waits for at most two rounds of requests, and then for its own request.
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

// description returns the subscription's description. It differs between receiver addresses, but reveals no
// more of an address than the log does.
func (w *Webhook) description() string {
	sum := sha256.Sum256([]byte(w.To.String() + w.To.url.RequestURI()))
	return fmt.Sprintf("%s%.200s (%x)", describedAs, w.To, sum[:4])
}
