package stores

import (
	"context"
	"errors"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// ErrElsewhere means that this node has no replica of the store, or one that is still being copied.
var ErrElsewhere = errors.New("other nodes have the store's replicas")

// intake has the steps by which replicas come to this node and leave it. See DESIGN.md, "Which node
// has a replica".
type intake struct{ m *Manager }

// receive opens an empty replica, which then waits to be added to the group.
func (in intake) receive(ctx context.Context, t task) {
	if !in.m.room.claim(ctx, t.slot, t.spec) {
		return
	}
	if err := in.m.folders.beginJoin(t.spec); err != nil {
		in.m.fail(t.slot, t.spec, err)
		return
	}
	in.m.open(t.slot, t.spec, false)
}

// join asks the store's leader to add this node, and moves the replica to the phase awake once it has caught
// up.
func (in intake) join(ctx context.Context, s *Store) {
	m := in.m
	// A joining replica may lead, since it gets a vote as soon as its leader finds it sound.
	if s.Leadership().Role != raftnode.Serving {
		if st, err := m.leaders.ask(ctx, s.Placed(), raftnode.Join); err != nil || !st.Member {
			return
		}
		wait, cancel := context.WithTimeout(ctx, askWait)
		defer cancel()
		if s.Group.LinearizableRead(wait) != nil || s.Group.IsPartial() {
			return
		}
	}
	if err := endJoin(s.dir); err != nil {
		s.Log.Error("a replica that has come is not listed", "error", err)
		return
	}
	m.mu.Lock()
	arrived := s.slot.phase == joining && ctx.Err() == nil
	if arrived {
		s.silent.Store(false)
		s.touchHead()
		s.Use()
		m.enterLocked(s.slot, awake)
	}
	m.mu.Unlock()
	if arrived {
		s.Log.Info("a replica has come to this node")
		m.scrubIfDue(s)
		if m.cfg.OnArrived != nil {
			m.cfg.OnArrived(s)
		}
	}
}

// confirm makes sure that this node's replica is still a member of the group. The store may have been placed
// elsewhere for a while, and its leader may have removed the replica.
func (in intake) confirm(ctx context.Context, s *Store) {
	if s.Leadership().Role == raftnode.Serving {
		return
	}
	if st, err := in.m.leaders.ask(ctx, s.Placed(), raftnode.Join); err != nil || !st.Member {
		in.m.want(s.slot, unconfirmed)
	}
}

// leave removes the replica once the store's leader has taken it out of the group, and reports whether it
// did.
func (in intake) leave(ctx context.Context, t task) bool {
	m, sl := in.m, t.slot
	if st, err := m.leaders.ask(ctx, t.spec, raftnode.Leave); err != nil || st.Member || st.Votes {
		return false
	}
	m.mu.Lock()
	leaves := !sl.here && ctx.Err() == nil // damage or a drop cancels ctx, and has its own step
	if leaves {
		sl.open, sl.failure = nil, nil
		m.enterLocked(sl, absent)
	}
	m.mu.Unlock()
	if leaves {
		m.cfg.Logger.Info("a replica leaves this node: other nodes have the store", "store", t.spec.Name)
		m.remove(t.spec, t.store, replica.Stopping)
	}
	return leaves
}

// leaveClosed is leave for a replica that has failed or is damaged, if its store has moved away. While
// the store still counts its vote, it has to be opened or repaired.
func (in intake) leaveClosed(ctx context.Context, t task) bool { return !t.here && in.leave(ctx, t) }
