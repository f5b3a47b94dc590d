package stores

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/raftnode"
)

// HandOver moves every leadership this node holds to other members that are fit to lead, until none is left
// or ctx is done, and returns how many have moved. fit is called with server ids. If it is nil, every member
// is fit.
func (m *Manager) HandOver(ctx context.Context, fit func(serverID string) bool) int {
	if ctx.Err() != nil {
		return 0
	}
	var moved atomic.Int64
	inParallel(m.List(), func(_ int, s *Store) {
		if s.Leadership().Role == raftnode.Follower || s.Lone() {
			return
		}
		to := ""
		if fit != nil {
			members := s.Members()
			i := slices.IndexFunc(members, func(id string) bool { return id != m.cfg.Node.ServerID() && fit(id) })
			if i < 0 {
				return
			}
			to = members[i]
		}
		switch err := s.HandOver(ctx, to); {
		case err == nil:
			moved.Add(1)
		case !errors.Is(err, raftnode.ErrAllStop) && !errors.Is(err, raftnode.ErrClosed):
			m.cfg.Logger.Warn("leadership was not handed over", "store", s.Name(), "error", err)
		}
	})
	return int(moved.Load())
}

// Led returns the number of stores that this node leads and that another node could lead instead.
func (m *Manager) Led() (count int) {
	for _, s := range m.All() {
		if s.Leadership().Role != raftnode.Follower && !s.Lone() {
			count++
		}
	}
	return count
}

// ledLook is the interval at which LeadNothing checks whether this node has been elected.
const ledLook = 50 * time.Millisecond

// LeadNothing hands over every leadership that this node wins, for example after another node dies. It
// returns when ctx is done or no other member takes over.
func (m *Manager) LeadNothing(ctx context.Context) {
	look := time.NewTicker(ledLook)
	defer look.Stop()
	for moved := 1; moved > 0; {
		for m.Led() == 0 {
			select {
			case <-look.C:
			case <-ctx.Done():
				return
			}
		}
		moved = m.HandOver(ctx, nil)
	}
}
