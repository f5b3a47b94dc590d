package replica

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/raftnode"
)

// Place sets the nodes that should hold the store's replicas. The store's leader carries out the changes.
func (s *core) Place(spec Spec) {
	s.place.Store(&spec)
	s.Group.Want(spec.Voters(), spec.Readers...)
}

// Want is like Place, but for the config store, which has no record in the configuration.
func (s *core) Want(servers, readers []string) {
	spec := s.spec
	spec.Wanted, spec.Readers = servers, readers
	s.Place(spec)
}

// Placed returns the store's spec with the current target placement of its replicas.
func (s *core) Placed() Spec { return *s.place.Load() }

// Name returns the store's name.
func (s *core) Name() string { return s.spec.Name }

// Spec returns what the store was opened with.
func (s *core) Spec() Spec { return s.spec }

// Leadership returns what this node currently knows about the store's leader.
func (s *core) Leadership() raftnode.Leadership { return s.Group.Leadership() }

// Seen is Leadership for callers that only observe; see raftnode.Group.Seen.
func (s *core) Seen() raftnode.Leadership { return s.Group.Seen() }

// CutOff reports whether this node reaches no majority of the store's replicas. It is for callers that need
// the leader; see raftnode.Group.CutOff.
func (s *core) CutOff() bool { return s.Group.CutOff() }

// WaitLeadership returns the first Leadership that ok accepts, or ctx's error.
func (s *core) WaitLeadership(ctx context.Context, ok func(raftnode.Leadership) bool) (raftnode.Leadership, error) {
	return s.Group.WaitLeadership(ctx, ok)
}

// Members returns the server ids of the store's replicas.
func (s *core) Members() []string { return s.Group.Members() }

// Readers returns the server ids of the replicas that never vote. They are not among Members.
func (s *core) Readers() []string { return s.Group.Readers() }

// ReaderLag returns the age of the oldest write that the reader lacks, if this node leads.
func (s *core) ReaderLag(serverID string) time.Duration { return s.Group.ReaderLag(serverID) }

// Lone reports whether no other replica of the store votes.
func (s *core) Lone() bool { return len(s.Members()) < 2 && !slices.Contains(s.Readers(), s.self) }

// Transfer hands the store's leadership to the member with the server id, or to the best follower
// when it is empty.
func (s *core) Transfer(to string) error { return s.Group.Transfer(to) }

// Near returns nil when the member with the server id lags little enough to lead at once.
func (s *core) Near(member string) error { return s.Group.Near(member) }
