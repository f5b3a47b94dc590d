package natsbus

import (
	"context"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/natsbus/server"
)

const (
	supersededEvery = 500 * time.Millisecond
	stuckAfter      = 2500 * time.Millisecond // longer than a catch-up takes after a restart or an election
)

// superseded has the stores that the cluster has deleted, while this node's configuration is stuck before that. Their
// replicas would answer in place of later stores of their names, and the writes would be lost. They stay on disk,
// since the other node may be wrong, as after machines were restored from snapshots.
type superseded struct {
	bus      *Bus
	standing func(store string) configsvc.Standing // in this node's configuration; set before the node serves

	mu    sync.Mutex                        // held while names changes
	names atomic.Pointer[map[string]uint64] // the first incarnation that may exist; nil if there is none
}

// check refuses a read of such a store.
func (s *superseded) check(store, node string) *api.Error {
	if first := s.all()[store]; first > 0 && s.isOutdated(store, first) {
		return errSuperseded(store, node)
	}
	return nil
}

func errSuperseded(store, node string) *api.Error {
	return api.ErrNotReady.With("store %s was deleted or recreated, and that change has not reached node %s; "+
		"ask another node", store, node)
}

// admitRead is check, once an absence is settled. A replica that follows another node need not wait for that.
func (n *node) admitRead(ctx context.Context, store string) *api.Error {
	if be := n.backend.Load(); store != api.ConfigStore && n.absence.isUnsettled() {
		if s, open := be.Stores.Get(store); !open || s.Seen().Leader == "" || s.Seen().Leader == n.cfg.ServerID {
			was := n.superseded.standing(store)
			if !n.absence.await(ctx) {
				return api.ErrNotReady.With("node %s is catching up with the configuration; retry shortly", n.name)
			} else if was.Exists && n.superseded.isGone(route.Store{Name: store, Incarnation: was.Incarnation}) {
				return errSuperseded(store, n.name)
			}
		}
	}
	return n.superseded.check(store, n.name)
}

// isGone reports whether this node knows that the store was deleted.
func (s *superseded) isGone(store route.Store) bool {
	if store.Name == api.ConfigStore {
		return false
	}
	own := s.standing(store.Name)
	return own.Incarnation == store.Incarnation && !own.Exists ||
		max(own.Incarnation, s.all()[store.Name]) > store.Incarnation
}

// isOutdated reports whether this node's configuration has a store of the name from before the incarnation.
func (s *superseded) isOutdated(store string, first uint64) bool {
	own := s.standing(store)
	return own.Exists && own.Incarnation < first
}

// watch checks what other nodes claim to know of the configuration, until ctx is done. A catch-up with the config
// store's leader settles all claims.
func (s *superseded) watch(ctx context.Context) {
	be := s.bus.node.backend.Load()
	lacks := func(users uint64) bool { return be.Config.Users().Position < users }
	for watch.Pause(ctx, supersededEvery) == nil {
		users := be.Directory.UsersElsewhere()
		if be.Config.Applied() >= be.Directory.ConfigElsewhere() && !lacks(users) && s.names.Load() == nil {
			continue
		}
		if _, caughtUp := s.settle(ctx); caughtUp && lacks(users) {
			be.Directory.RefuteUsers(users)
		}
	}
}

// settle catches up with the config store's leader. If it cannot, it asks the other nodes, and returns the links that
// it had to them.
func (s *superseded) settle(ctx context.Context) (asked []server.Link, caughtUp bool) {
	config := s.bus.node.backend.Load().Config
	asking, cancel := context.WithTimeout(ctx, stuckAfter)
	defer cancel()
	if watch.Poll(asking, supersededEvery/5, func() bool { return config.Refresh(asking) == nil }) != nil {
		asked = s.bus.Server.Links()
		s.add(s.find(ctx))
		return asked, false
	}
	s.clear()
	return nil, true
}

// find learns of deletions from the other nodes' heads.
func (s *superseded) find(ctx context.Context) map[string]uint64 {
	ctx, cancel := context.WithTimeout(ctx, leaderWait)
	defer cancel()
	h := s.bus.reads.heads
	h.gatherer.AskAll(ctx) // the next round asks the silent nodes again
	names := map[string]uint64{}
	for _, row := range h.table.WithDropped() {
		if row.Dropped {
			names[row.Store] = row.Incarnation + 1
		} else if row.Incarnation > 1 {
			names[row.Store] = row.Incarnation
		}
	}
	return names
}

// add takes over names, and keeps what was reported earlier.
func (s *superseded) add(names map[string]uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for store, first := range s.all() {
		names[store] = max(names[store], first)
	}
	maps.DeleteFunc(names, func(store string, first uint64) bool { return !s.isOutdated(store, first) })
	s.setLocked(names)
}

func (s *superseded) clear() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.setLocked(nil)
}

func (s *superseded) all() map[string]uint64 {
	if names := s.names.Load(); names != nil {
		return *names
	}
	return nil
}

// setLocked ends the routes of the stores, and gives the others theirs back.
func (s *superseded) setLocked(names map[string]uint64) {
	b := s.bus
	routes, was := b.node.routes, s.all()
	for store, first := range names {
		routes.Supersede(route.Store{Name: store, Incarnation: first})
	}
	if len(names) == 0 {
		s.names.Store(nil)
	} else {
		s.names.Store(&names)
	}
	be := b.node.backend.Load()
	for store, first := range was {
		if own := s.standing(store); names[store] > 0 || own.Exists && own.Incarnation >= first {
			continue
		}
		routes.Reinstate(store)
		if open, is := be.Stores.Get(store); is {
			b.OnArrived(open)
		}
	}
}
