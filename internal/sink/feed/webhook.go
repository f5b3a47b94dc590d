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

// busyPause is how long a receiver that is busy or away gets no request, unless it asks for more.
const busyPause = time.Second

// Webhook posts the events of a durable subscription. Set the fields, and call Run once.
type Webhook struct {
	Client      *client.Client
	Stores      string // a name, or a pattern
	To          *Receiver
	Name        string                        // of the subscription; empty: DefaultName, if that has no other receiver
	Settings    api.SubscriptionUpdateRequest // what the user has said
	FromEnd     bool                          // a new subscription begins there; not for a pattern
	FromTime    time.Time                     // or then; zero: at the first event
	Erasures    bool                          // of streams and of stores are posted too
	Concurrency int
	Timeout     time.Duration // of a request to the cluster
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

// postpone reports whether it has given the event back. One that keeps failing would hold up the
// cursor, and after some thousands all events. Once postponed, for no time at all, it is out of
// their way.
func postpone(m *client.Message, c *api.SubscriptionConfig) bool {
	if m.Attempt == 1 || !m.Due.IsZero() || c.Ordered || isErasure(m) {
		return false
	}
	m.Later(0)
	return true
}

// isErasure goes by the position, since a stored event may have any type.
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
