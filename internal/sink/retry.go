package sink

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
)

// Pauses between the attempts of Retry.
const FirstPause, LongestPause = 50 * time.Millisecond, 2 * time.Second

type temporary struct{ error }

func (t temporary) Unwrap() error { return t.error }

// Temporary marks an error that waiting may fix.
func Temporary(err error) error { return temporary{err} }

// IsTemporary reports whether err has been through Temporary.
func IsTemporary(err error) bool { return errors.As(err, new(temporary)) }

// ErrRestart is returned by the work of Retry to begin again at once. It does not count as a failure.
var ErrRestart = errors.New("the work begins again")

// Retry calls work until it returns nil or an error that is not temporary, or ctx is done. If giveUp is not nil,
// it decides after each temporary error whether to return that error instead.
func (m *Monitor) Retry(ctx context.Context, giveUp func() bool, work func() error) error {
	for pause := FirstPause; ; pause = min(2*pause, LongestPause) {
		tried := time.Now()
		switch err := work(); {
		case err != nil && ctx.Err() != nil:
			return context.Cause(ctx)
		case errors.Is(err, ErrRestart):
			m.Works(nil) // drops the status of the work that has ended
			pause = FirstPause
			continue
		case !IsTemporary(err), giveUp != nil && giveUp():
			return err
		default:
			m.Failed(err)
		}
		if time.Since(tried) > LongestPause {
			pause = FirstPause
		}
		if err := watch.Pause(ctx, pause); err != nil {
			return err
		}
	}
}
