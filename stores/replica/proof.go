package replica

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
)

// proofTimeout bounds the wait for a majority to confirm the leader.
const proofTimeout = 2 * time.Second

// Prove returns nil when this replica led the store in the term at some time after the call. A leader needs
// this proof for anything that it answers or publishes without a committed entry; see DESIGN.md.
func (s *core) Prove(ctx context.Context, term uint64) *api.Error {
	ctx, cancel := context.WithTimeout(ctx, proofTimeout)
	defer cancel()
	err := s.Group.ProveLeadership(ctx, term)
	switch l := s.Group.Leadership(); {
	case err == nil:
		return nil
	case errors.Is(err, raftnode.ErrNotLeader) && l.Role == raftnode.Follower && l.Leader != "":
		return s.NotLeader(l)
	}
	return api.ErrNoLeader.With("store %s has no leader that a majority follows; nothing was written; retry shortly",
		s.Name())
}

// Refuse delivers a refusal that is based on this replica's state, which the caller read after obtaining
// leadership from Leadership. Another leader may have taken over while this process was paused. So unless
// the refusal only asks for a retry, it is passed to done after leadership is proven. If the proof fails,
// done receives an error that this replica does not lead, and the write can be retried at the leader.
func (s *core) Refuse(leadership raftnode.Leadership, refusal *api.Error, done Done) *api.Error {
	if refusal.Retryable() {
		return refusal
	}
	if leadership.Role != raftnode.Serving {
		return s.NotLeader(leadership)
	}
	go func() { // ends after proofTimeout at the latest, and when the group closes
		if err := s.Prove(context.Background(), leadership.Term); err != nil {
			refusal = err
		}
		done(nil, refusal)
	}()
	return nil
}
