package watch

import (
	"context"
	"time"
)

// Poll returns when ok holds, or with the cause of ctx. It is for short waits on a state that does not signal
// its changes, such as the subscriptions that a NATS server knows.
func Poll(ctx context.Context, every time.Duration, ok func() bool) error {
	for !ok() {
		if err := Pause(ctx, every); err != nil {
			return err
		}
	}
	return nil
}

// Pause returns after d, or with the cause of ctx when that is done.
func Pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
