package sink

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

const (
	// SilentAfter is how long a worker may go without a reply from its store and still be ready. An idle
	// store answers every 10 s.
	SilentAfter = 20 * time.Second
	askFor      = 5 * time.Second
)

// AwaitStore returns nil once the store answers, and waits while it has no leader. It fails with an
// error that waiting does not fix, such as api.ErrStoreNotFound or api.ErrForbidden.
func (m *Monitor) AwaitStore(ctx context.Context, store *client.Store) error {
	return m.await(ctx, "store "+store.Name(), func(ctx context.Context) error {
		_, err := store.Info(ctx)
		return err
	})
}

func (m *Monitor) await(ctx context.Context, whom string, ask func(context.Context) error) error {
	return m.Retry(ctx, nil, func() error {
		asking, cancel := context.WithTimeout(ctx, askFor)
		defer cancel()
		err := ask(asking)
		refusal, refused := errors.AsType[*api.Error](err)
		if err != nil && !errors.Is(err, api.ErrFeature) && (asking.Err() != nil || refused && refusal.Retryable()) {
			return Temporary(fmt.Errorf("%s does not answer: %w", whom, err))
		}
		return err
	})
}

// Await is AwaitStore for the monitor's store. For a pattern it waits for the cluster, and warns once
// if no store matches.
func (m *Monitor) Await(ctx context.Context, cl *client.Client) error {
	if !api.IsPattern(m.Store) {
		return m.AwaitStore(ctx, cl.Store(m.Store))
	}
	return m.await(ctx, "the cluster", func(ctx context.Context) error {
		page, err := cl.Heads(ctx, api.HeadsRequest{Stores: m.Store, Limit: 1})
		if err == nil && len(page.Heads) == 0 && page.End {
			m.unmatched.Do(func() {
				m.Log.Warn("no store matches the pattern so far, or this user has no role for any")
			})
		}
		return err
	})
}
