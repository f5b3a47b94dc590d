package feed

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

// busyPause is how long to stop sending to a busy or unreachable receiver, unless it asks for a longer pause.
const busyPause = time.Second

// Webhook posts the events of a durable subscription. Set the fields, and call Run once.
type Webhook struct {
	Client *client.Client
	Stores string // a store's name, or a pattern
	To     *Receiver
	// Name is the subscription's name. If it is empty, DefaultName is used, unless that serves another receiver.
	Name        string
	Settings    api.SubscriptionUpdateRequest // the settings that the user gave
	FromEnd     bool                          // a new subscription begins at the store's end; not for a pattern
	FromTime    time.Time                     // a new subscription begins at this time; zero for the first event
	Erasures    bool                          // also post erasures of streams and stores
	Concurrency int
	Timeout     time.Duration // timeout of a request to the cluster
	Monitor     *sink.Monitor
}

// Run posts events until ctx is done, and then waits for the requests that are under way. Several
// processes share the work.
func (w *Webhook) Run(ctx context.Context) error {
	if w.To.exposed() {
		w.Monitor.Log.Warn("events cross the network unencrypted; use https://", "to", w.To.String())
	}
	if api.IsPattern(w.Stores) {
		if err := w.Monitor.Await(ctx, w.Client); err != nil {
			return err
		}
		return (&patternWebhook{Webhook: w}).run(ctx)
	}
	return (&storeWebhook{subscriber: w.subscriber(w.Client.Store(w.Stores), slog.LevelInfo)}).run(ctx)
}

func (w *Webhook) name() string { return cmp.Or(w.Name, DefaultName) }

// postpone postpones an event that has failed before, and reports whether it did. An event that keeps failing
// would hold back the cursor and, after a few thousand further events, block delivery. A postponed event does
// not, even if its delay is zero.
func postpone(m *client.Message, c *api.SubscriptionConfig) bool {
	if m.Attempt == 1 || !m.Due.IsZero() || c.Ordered || isErasure(m) {
		return false
	}
	m.Later(0)
	return true
}

// isErasure reports whether m announces an erasure. It checks the position rather than the type, since a
// stored event may have any type.
func isErasure(m *client.Message) bool { return m.Position == 0 }

func isLastAttempt(m *client.Message, c *api.SubscriptionConfig) bool {
	return c.MaxAttempts > 0 && m.Attempt >= c.MaxAttempts && !isErasure(m)
}

// parked counts and logs an event that is given up.
func (w *Webhook) parked(m *client.Message, f *failure) {
	w.Monitor.Count(0, 1)
	w.Monitor.Log.Warn("an event is parked", "position", m.Position, "attempts", m.Attempt, "reason", f.reason,
		"to_send_it_again", fmt.Sprintf("quorate subscription replay %s %s", m.Store().Name(), w.name()))
}
