package worker

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
)

const (
	// SilentAfter is when a worker that has not heard its store is no longer ready. A quiet store
	// answers every 10 s.
	SilentAfter = 20 * time.Second
	askFor      = 5 * time.Second
	askAgain    = 250 * time.Millisecond
)

// AwaitStore returns nil once the store answers, and waits while it has no leader. It fails with an
// error that waiting does not fix, such as api.ErrStoreNotFound or api.ErrForbidden.
func (m *Monitor) AwaitStore(ctx context.Context, store *client.Store) error {
	for {
		asking, cancel := context.WithTimeout(ctx, askFor)
		_, err := store.Info(asking)
		unanswered := asking.Err() != nil
		cancel()
		refusal, refused := errors.AsType[*api.Error](err)
		if err == nil || ctx.Err() != nil || !unanswered && !(refused && refusal.Retryable()) {
			return err
		}
		m.Failed(fmt.Errorf("store %s does not answer: %w", store.Name(), err))
		if err := watch.Pause(ctx, askAgain); err != nil {
			return err
		}
	}
}
