package client

import (
	"context"
	"fmt"
	"sync"

	"github.com/quorate/quorate/api"
)

// erasedWatch follows the erasure of a View's store. The view handles it only between two reads, so that no page
// of the store is applied after the acknowledgement.
type erasedWatch struct {
	view *View
	stop func()

	mu        sync.Mutex // guards what follows
	owed      bool
	interrupt context.CancelFunc
}

func (v *View) watchErased(ctx context.Context, follow bool) *erasedWatch {
	w := &erasedWatch{view: v, interrupt: func() {}}
	ctx, cancel := context.WithCancel(ctx)
	var watcher sync.WaitGroup
	w.stop = func() { cancel(); watcher.Wait(); w.interrupt() }
	w.owed = v.Drop != nil && v.Name != "" && !follow // an earlier store may have been erased
	if v.Drop != nil && v.Name != "" && follow {
		watcher.Go(func() { // ends when stop is called
			for range v.Store.client.FollowStoreErasures(ctx, v.Store.name, v.Name) {
				w.mu.Lock()
				w.owed = true
				w.interrupt()
				w.mu.Unlock()
			}
		})
	}
	return w
}

// settle empties the model if its store is erased, and acknowledges that. The result is done at the next erasure.
func (w *erasedWatch) settle(ctx context.Context) (reading context.Context, _ error) {
	w.mu.Lock()
	v, owed := w.view, w.owed
	w.interrupt()
	reading, w.interrupt = context.WithCancel(ctx)
	w.owed = false
	w.mu.Unlock()
	if !owed {
		return reading, nil
	}
	return reading, v.settleErased(ctx)
}

func (v *View) settleErased(ctx context.Context) error {
	err := v.Store.SettleErased(ctx, v.Name, func(e api.StoreErasure) error {
		switch at := v.Status().Checkpoint; {
		case at.Incarnation > e.Incarnation: // the model has left the erased store behind, if it is of this cluster
			never, err := v.Store.neverHad(ctx, at.Incarnation)
			if never {
				return fmt.Errorf("the read model has events of incarnation %d, which is another cluster's; "+
					"check the server, or empty the model", at.Incarnation)
			}
			return err
		case at == Checkpoint{}: // the model may have data of the store elsewhere, such as in a rebuild
			return v.Drop(ctx)
		}
		return v.empty(ctx, v.Drop)
	})
	if err != nil {
		return fmt.Errorf("follow the erasure of store %s: %w", v.Store.name, err)
	}
	return nil
}
