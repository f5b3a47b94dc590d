package replica

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
)

// proofTimeout bounds the wait for a majority that says who leads.
const proofTimeout = 2 * time.Second

// Prove returns nil when this replica led the store in the term at some time after the call. What a
// leader answers or publishes without an entry that is committed needs it, see DESIGN.md.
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
	return api.ErrNoLeader.With("store %s has no leader that a majority follows; nothing was written; retry shortly", s.Name())
}

// Refuse gives a refusal that rests on what this replica has applied, looked at since it served in
// the view. Another leader may have gone on while this process stood still; so unless the refusal
// claims nothing and only asks to try again, it is given through done when leadership is proven.
// Otherwise done is told that this replica does not lead, and the write can be tried where one
// does.
func (s *core) Refuse(view raftnode.Leadership, refusal *api.Error, done Done) *api.Error {
	if refusal.Retryable() {
		return refusal
	}
	if view.Role != raftnode.Serving {
		return s.NotLeader(view)
	}
	go func() { // ends after proofTimeout at the latest, and when the group closes
		if err := s.Prove(context.Background(), view.Term); err != nil {
			refusal = err
		}
		done(nil, refusal)
	}()
	return nil
}
