package stores

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/raftnode"
)

// handOverRetry is how long a store is given to find its next leader before this node, should it
// lead again, hands over once more.
const handOverRetry = 500 * time.Millisecond

// HandOver moves every leadership this node holds to other members that are fit to lead, until none
// is left or ctx is done, and returns how many have moved. fit gets server ids; nil: all are.
func (m *Manager) HandOver(ctx context.Context, fit func(serverID string) bool) int {
	if ctx.Err() != nil {
		return 0
	}
	var moved atomic.Int64
	wg := newPool(openParallel)
	for _, s := range m.List() {
		if s.Leadership().Role == raftnode.Follower || s.Lone() {
			continue
		}
		to := ""
		if fit != nil {
			i := slices.IndexFunc(s.Members(), func(id string) bool { return id != m.cfg.Node.ServerID() && fit(id) })
			if i < 0 {
				continue
			}
			to = s.Members()[i]
		}
		wg.Go(func() { // ends with the hand-over, or with ctx
			switch err := s.handOver(ctx, to); {
			case err == nil:
				moved.Add(1)
			case !errors.Is(err, raftnode.ErrAllStop) && !errors.Is(err, raftnode.ErrClosed):
				m.cfg.Logger.Warn("leadership was not handed over", "store", s.Name(), "error", err)
			}
		})
	}
	wg.Wait()
	return int(moved.Load())
}

// Led returns how many stores this node leads that others could lead.
func (m *Manager) Led() (count int) {
	for _, s := range m.All() {
		if s.Leadership().Role != raftnode.Follower && !s.Lone() {
			count++
		}
	}
	return count
}

// ledLook is the time between looks whether this node was elected while it is to lead nothing.
const ledLook = 50 * time.Millisecond

// LeadNothing hands over what this node is elected to lead, as when another one dies, until ctx is
// done or nobody takes over.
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

// handOver transfers until another member leads: the one that is named, or the best. The one that is
// asked to stand may fail to win, and then this node may be elected again. It returns ErrClosed if
// the replica closes meanwhile, as when its store falls asleep.
func (s *Store) handOver(ctx context.Context, to string) error {
	moved := func(l raftnode.Leadership) bool { return l.Role == raftnode.Follower && l.Leader != "" }
	for {
		var err error
		if s.Leadership().Role != raftnode.Follower {
			err = s.Transfer(to)
		}
		if errors.Is(err, raftnode.ErrAllStop) {
			return err
		}
		wait, cancel := context.WithTimeout(ctx, handOverRetry)
		_, werr := s.WaitLeadership(wait, moved)
		cancel()
		if werr == nil || errors.Is(werr, raftnode.ErrClosed) {
			return werr
		}
		if ctx.Err() != nil {
			return errors.Join(ctx.Err(), err)
		}
	}
}
