package node

import (
	"context"
	"time"

	"github.com/quorate/quorate/internal/base/watch"
)

// resync brings the replicas up to date if the node takes part with a disk that has gone back in
// time. It ends when they are, or with ctx.
func (n *Node) resync(ctx context.Context) {
	select {
	case <-n.directory.Behind():
	case <-ctx.Done():
		return
	}
	err := watch.Poll(ctx, time.Second, func() bool { // the configuration first, since it lists the stores
		try, cancel := context.WithTimeout(ctx, handOverTime)
		defer cancel()
		return n.refresh(try) == nil
	})
	if err == nil {
		err = n.stores.Resync(ctx, n.directory.CatchingUp)
	}
	if err == nil {
		err = n.directory.CaughtUp()
	}
	switch {
	case err == nil:
		n.cfg.Logger.Info("the disk that went back in time has caught up with all its stores")
	case ctx.Err() == nil:
		n.cfg.Logger.Error("the disk has caught up, which is not written down", "error", err)
	}
}
