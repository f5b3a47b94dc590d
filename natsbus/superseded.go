package natsbus

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/route"
)

const (
	supersededEvery = 500 * time.Millisecond
	stuckAfter      = 2500 * time.Millisecond // longer than a catch-up takes after a restart or an election
)

// superseded has the stores that the cluster has deleted, while this node's configuration is stuck before that. Their
// replicas would answer in place of later stores of their names, and the writes would be lost. They stay on disk,
// since the other node may be wrong, as after machines were restored from snapshots.
type superseded struct {
	names atomic.Pointer[map[string]uint64] // the first incarnation that may exist; nil if there is none
}

// check refuses a read of such a store.
func (s *superseded) check(store, node string) *api.Error {
	if names := s.names.Load(); names != nil && (*names)[store] > 0 {
		return api.ErrNotReady.With("store %s was deleted or recreated, and that change has not reached node %s; "+
			"ask another node", store, node)
	}
	return nil
}

// watch checks what other nodes claim to know of the configuration, until ctx is done. A catch-up with the config
// store's leader settles all claims.
func (s *superseded) watch(ctx context.Context, b *Bus) {
	be := b.node.backend.Load()
	lacks := func(users uint64) bool { return be.Config.Users().Position < users }
	for watch.Pause(ctx, supersededEvery) == nil {
		users := be.Directory.UsersElsewhere()
		if be.Config.Applied() >= be.Directory.ConfigElsewhere() && !lacks(users) && s.names.Load() == nil {
			continue
		}
		asking, cancel := context.WithTimeout(ctx, stuckAfter)
		err := be.Config.Refresh(asking)
		for err != nil && watch.Pause(asking, supersededEvery/5) == nil {
			err = be.Config.Refresh(asking)
		}
		cancel()
		if err != nil {
			s.set(b, s.find(ctx, b.reads.heads))
			continue
		}
		if s.set(b, nil); lacks(users) {
			be.Directory.RefuteUsers(users)
		}
	}
}

// find learns of deletions from the other nodes' heads. It keeps what a silent node has reported earlier.
func (s *superseded) find(ctx context.Context, h *headsService) map[string]uint64 {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	table, _ := h.Known(ctx) // the next round asks the silent nodes again
	eraser, names := h.backend.Load().Config.Eraser, map[string]uint64{}
	add := func(store string, first uint64) {
		if own := eraser.Standing(store); own.Exists && own.Incarnation < first {
			names[store] = max(names[store], first)
		}
	}
	for store, first := range s.all() {
		add(store, first)
	}
	for _, row := range table.WithDropped() {
		if row.Dropped {
			add(row.Store, row.Incarnation+1)
		} else if row.Incarnation > 1 {
			add(row.Store, row.Incarnation)
		}
	}
	return names
}

func (s *superseded) all() map[string]uint64 {
	if names := s.names.Load(); names != nil {
		return *names
	}
	return nil
}

// set ends the routes of the stores, and gives the others theirs back.
func (s *superseded) set(b *Bus, names map[string]uint64) {
	routes, was := b.node.routes, s.all()
	for store, first := range names {
		routes.Supersede(route.Store{Name: store, Incarnation: first})
	}
	if len(names) == 0 {
		s.names.Store(nil)
	} else {
		s.names.Store(&names)
	}
	for store := range was {
		if names[store] > 0 {
			continue
		}
		routes.Reinstate(store)
		if open, is := b.node.backend.Load().Stores.Get(store); is {
			b.OnArrived(open)
		}
	}
}
