package replica

import (
	"context"
	"errors"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// ErrFellAsleep ends a read or a fetch that waits and has found nothing. It is not for clients: the
// request continues to wait without the replica. Compare it with ==, since errors.Is matches every
// timeout.
var ErrFellAsleep = api.ErrTimeout.With("the store has fallen asleep; ask again")

// closed returns the error for a read that was interrupted because the replica closed.
func (s *core) closed() *api.Error {
	if s.closeReason() == Dropped {
		return api.ErrStoreNotFound.With("there is no store %q any more: it was dropped; "+
			"create it with config.write.put.%s", s.Name(), s.Name())
	}
	if s.Damage() != nil {
		return api.ErrReplicaDamaged.With("this node's replica of store %s is damaged and set aside; "+
			"ask again to reach another node", s.Name())
	}
	return s.shuttingDown()
}

func (s *core) shuttingDown() *api.Error {
	return api.ErrShuttingDown.With("store %s is closing on this node; retry to reach another", s.Name())
}

// NotLeader returns the error for a write to a replica that does not lead. l is the replica's view of the
// leadership.
func (s *core) NotLeader(l raftnode.Leadership) *api.Error {
	if l.Leader == "" || l.Role != raftnode.Follower {
		return api.ErrNoLeader.With("store %s has no leader at the moment; nothing was written; retry shortly",
			s.Name())
	}
	err := api.ErrNotLeader.With("store %s is led by %s; nothing was written; retry to reach it",
		s.Name(), raftnode.ServerName(l.Leader))
	err.Leader = raftnode.ServerName(l.Leader)
	return err
}

// APIError converts an error from the Raft group or a context to an API error.
func (s *core) APIError(err error) *api.Error {
	var known *api.Error
	switch {
	case errors.As(err, &known):
		return known
	case errors.Is(err, raftnode.ErrOutcomeUnknown):
		return api.ErrOutcomeUnknown.With("store %s lost its leader while the write was under way; "+
			"send an append again with the same event ids, and read before you repeat a delete", s.Name())
	case errors.Is(err, raftnode.ErrNoLeader):
		return api.ErrNoLeader.With("store %s has no leader that a majority follows; retry shortly", s.Name())
	case errors.Is(err, raftnode.ErrClosed):
		return s.shuttingDown()
	case errors.Is(err, fsm.ErrClosed): // only reads get this error
		return s.closed()
	case errors.Is(err, raftnode.ErrNotLeader):
		return s.NotLeader(s.Group.Leadership())
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return api.ErrTimeout.With("store %s did not answer in time; check that a majority of its nodes is up",
			s.Name())
	}
	s.Log.Error("request failed", "error", err)
	if errors.Is(err, fsm.ErrDamaged) {
		return s.metDamage(err)
	}
	return api.ErrInternal.With("store %s: %v", s.Name(), err)
}

// LeaderError is like APIError, but for a subscription's consumer, which no other replica can serve: only the
// leader delivers.
func (s *core) LeaderError(err error) *api.Error {
	e := s.APIError(err)
	if errors.Is(e, api.ErrReplicaDamaged) {
		return api.ErrInternal.With("the replica that leads store %s is damaged (%v); have another one lead it: "+
			"quorate cluster transfer %s", s.Name(), err, s.Name())
	}
	return e
}

// metDamage returns the error for a read that found damage, and has the replica examined. It does not set the
// replica aside: other replicas may have the same damage, and a bug may look like damage, so a retried read
// would close one replica after another.
func (s *core) metDamage(err error) *api.Error {
	if s.Lone() {
		s.Examine() // a replica that has moved away may have the event
		return api.ErrInternal.With("store %s has no other replica than this damaged one (%v); "+
			"what can still be read is left as it is; run quorate verify %[1]s, and if it stays damaged, "+
			"see docs/operations/verifying.md#if-no-replica-is-sound", s.Name(), err)
	}
	// Fetching one event from another replica is faster than the full examination.
	if event, ok := errors.AsType[*fsm.DamagedEvent](err); ok {
		s.Doubt(raftnode.Place{At: event.Position})
	}
	s.Examine()
	return api.ErrReplicaDamaged.With("this node's replica of store %s is damaged (%v); "+
		"ask again to reach another node", s.Name(), err)
}
