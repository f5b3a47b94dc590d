package natsbus

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/route"
)

const supersededEvery = 500 * time.Millisecond

// superseded has the stores whose names the cluster has reused, while this node's configuration is stuck before that.
// Their replicas would answer in place of the new stores, and the writes would be lost. They stay on disk, since only
// the configuration deletes a store.
type superseded struct {
	names atomic.Pointer[map[string]bool] // nil while the configuration advances
}

// check refuses a read of such a store.
func (s *superseded) check(store, node string) *api.Error {
	if names := s.names.Load(); names != nil && (*names)[store] {
		return api.ErrNotReady.With("store %s was recreated, and that change has not reached node %s; "+
			"ask another node", store, node)
	}
	return nil
}

// watch runs until ctx is done.
func (s *superseded) watch(ctx context.Context, h *headsService) {
	be := h.backend.Load()
	for was, lagged := uint64(0), false; watch.Pause(ctx, supersededEvery) == nil; {
		own := be.Config.Applied()
		lags := own < be.Directory.ConfigElsewhere()
		if lags && (lagged && own == was || s.names.Load() != nil) {
			s.find(ctx, h)
		} else if !lags && own != was {
			s.names.Store(nil)
		}
		was, lagged = own, lags
	}
}

// find learns of later stores from the other nodes' heads, and sends their writes to their own leaders.
func (s *superseded) find(ctx context.Context, h *headsService) {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	table, _ := h.Known(ctx) // the next round asks the silent nodes again
	config, names := h.backend.Load().Config, map[string]bool{}
	for row := range table.All() {
		if row.Incarnation < 2 {
			continue
		}
		if own := config.Eraser.Standing(row.Store); own.Exists && own.Incarnation < row.Incarnation {
			names[row.Store] = true
			h.routes.Supersede(route.Store{Name: row.Store, Incarnation: row.Incarnation})
		}
	}
	s.names.Store(&names)
}
