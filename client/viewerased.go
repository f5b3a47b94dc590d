package client

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/quorate/quorate/api"
)

// ErasureMark records how far a read model has processed a store's erasures. A restored store renumbers its
// erasures, so they are all delivered again.
type ErasureMark struct {
	Incarnation uint64 `json:"incarnation"`
	Number      uint64 `json:"number"`
}

// In returns the mark that applies in an incarnation of the store: m itself, or the start of another incarnation.
func (m ErasureMark) In(incarnation uint64) ErasureMark {
	if m.Incarnation != incarnation {
		return ErasureMark{Incarnation: incarnation}
	}
	return m
}

const (
	erasuresAtOnce = 10 * api.MaxErasures // maximum number of erasures in one call of View.Erase
	lastErasures   = 10 * time.Second     // how long Run follows erasures after Apply has failed
)

// viewEraser passes each erasure to a view once no more events of its stream can arrive. Until then, a page
// may be older than the erasure, or come from a lagging replica.
type viewEraser struct {
	*View
	due uint64 // the position at which the next erasure is due
}

// follow is called at a checkpoint, with the number of the store's last erasure.
func (v *viewEraser) follow(ctx context.Context, at Checkpoint, last uint64) (unread, err error) {
	if v.Erased.Incarnation != at.Incarnation {
		v.Erased, v.due = ErasureMark{Incarnation: at.Incarnation}, 0
	}
	for v.Erase != nil && v.Erased.Number < last && v.due <= at.Position {
		ready, unread := v.next(ctx, v.Erased, at.Position)
		if errors.Is(unread, ErrStoreRecreated) { // the next page read decides whether the view can continue
			return nil, nil
		} else if unread != nil || len(ready) == 0 {
			return unread, nil
		}
		to := ErasureMark{at.Incarnation, ready[len(ready)-1].Number}
		if err := v.erase(ctx, ready, to); err != nil {
			return nil, fmt.Errorf("follow erasures: %w", err)
		}
		v.Erased, v.ErasedTime = to, ready[len(ready)-1].Time
		v.state.follows(to, ready[len(ready)-1])
	}
	return nil, nil
}

// erase calls Erase. After ErrKept, the view reports no further erasure as followed, and the mark that Erase gets
// stays where it is, so that the next run tries again.
func (v *viewEraser) erase(ctx context.Context, erased []api.Erasure, to ErasureMark) error {
	v.state.change(func() {
		if v.state.keeps {
			to = v.state.followed.In(to.Incarnation)
		}
	})
	err := v.Erase(ctx, erased, to)
	if errors.Is(err, ErrKept) {
		v.state.change(func() { v.state.keeps = true })
		return nil
	}
	return err
}

// next lists the erasures after the mark that are due at the position, as many as one call of Erase
// may get.
func (v *viewEraser) next(ctx context.Context, after ErasureMark, position uint64) (ready []api.Erasure, _ error) {
	for e, err := range v.Store.erasures(ctx, api.ErasedRequest{After: after.Number}, after.Incarnation) {
		if err != nil {
			return nil, err
		}
		v.due = e.Position
		if v.due > position || len(ready) == erasuresAtOnce {
			break
		}
		ready = append(ready, e)
	}
	return ready, nil
}

// followStopped passes all remaining erasures to a view whose Apply has failed, and returns the error with
// which Run ends. The mark is not advanced: once the view continues, an older page may still bring events of
// these streams, so the erasures must come again in their order.
func (v *viewEraser) followStopped(ctx context.Context, incarnation uint64, stopped error) error {
	if v.Erase == nil || ctx.Err() != nil {
		return stopped
	}
	ctx, cancel := context.WithTimeout(ctx, lastErasures)
	defer cancel()
	mark := v.Erased.In(incarnation)
	for followed := mark; ; {
		left, err := v.next(ctx, followed, math.MaxUint64)
		if err == nil && len(left) > 0 {
			if err = v.erase(ctx, left, mark); err == nil {
				followed.Number = left[len(left)-1].Number
				v.state.follows(followed, left[len(left)-1])
			}
		}
		if err != nil { // not wrapped: the caller decides by Apply's error
			return fmt.Errorf("%w; following erasures failed too: %v", stopped, err)
		}
		if len(left) < erasuresAtOnce {
			return stopped
		}
	}
}
