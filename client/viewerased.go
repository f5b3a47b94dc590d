package client

import (
	"context"
	"errors"
	"fmt"

	"github.com/quorate/quorate/api"
)

// ErasureMark is how far a read model has followed a store's erasures. A restored store numbers them
// anew, and they all come again.
type ErasureMark struct {
	Incarnation uint64 `json:"incarnation"`
	Number      uint64 `json:"number"`
}

// erasuresAtOnce bounds those of one call of View.Erase.
const erasuresAtOnce = 10 * api.MaxErasures

// viewEraser gives erasures to a view, each when no event of its stream can come any more: a page
// may be older than the erasure, or of a replica that is behind.
type viewEraser struct {
	*View
	due uint64 // the position at which the next one is
}

// follow is called at a checkpoint, with the number of the store's last erasure.
func (v *viewEraser) follow(ctx context.Context, at Checkpoint, last uint64) (unread, err error) {
	if v.Erased.Incarnation != at.Incarnation {
		v.Erased, v.due = ErasureMark{Incarnation: at.Incarnation}, 0
	}
	for v.Erase != nil && v.Erased.Number < last && v.due <= at.Position {
		var ready []api.Erasure
		for e, unread := range v.Store.erasures(ctx, api.ErasedRequest{After: v.Erased.Number}, at.Incarnation) {
			if errors.Is(unread, ErrStoreRecreated) { // the next page tells whether it goes on
				return nil, nil
			} else if unread != nil {
				return unread, nil
			}
			if v.due = e.Position; v.due > at.Position || len(ready) == erasuresAtOnce {
				break
			}
			ready = append(ready, e)
		}
		if len(ready) == 0 {
			break
		}
		to := ErasureMark{at.Incarnation, ready[len(ready)-1].Number}
		if err := v.Erase(ctx, ready, to); err != nil {
			return nil, fmt.Errorf("follow erasures: %w", err)
		}
		v.Erased = to
	}
	return nil, nil
}
