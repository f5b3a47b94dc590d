package delivery

import (
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/replica"
)

// Service serves the subscriptions of one replica. Any replica answers reads about them. Only the
// leader delivers events and takes acknowledgements.
type Service struct {
	replica    *replica.Replica
	dispatcher dispatcher
	fetchTimes *timing.Histogram
}

// New returns the service of a replica, which need not be open yet. With a nil pusher, events can only be
// fetched. fetchTimes records the latency of fetches that did not have to wait for events. recoveries, which may
// be nil, returns a number that each recovery of the cluster raises.
func New(r *replica.Replica, pusher Pusher, fetchTimes *timing.Histogram, recoveries func() int) *Service {
	s := &Service{replica: r, fetchTimes: fetchTimes}
	s.dispatcher = dispatcher{
		store: r, pusher: pusher, submit: r.Submit, forgetGone: s.forgetGone, recoveries: recoveries,
	}
	return s
}

// Leads must receive every change of the replica's leadership, in order, before any node sends
// requests here because of it.
func (s *Service) Leads(l raftnode.Leadership) { s.dispatcher.leads(l) }

// Delivers reports whether the replica leads, and the service has been notified of that.
func (s *Service) Delivers() bool {
	_, serving := s.dispatcher.find("")
	return serving
}

// Restored starts the subscriptions of a backup that was restored into the store.
func (s *Service) Restored() { s.dispatcher.restored() }

// SweepGone removes deleted events from the store's subscriptions, in the background.
func (s *Service) SweepGone() { s.dispatcher.sweep() }

// Quiet reports whether no event is in flight and nothing is left to write. Waiting fetches do not count.
func (s *Service) Quiet() bool { return s.dispatcher.quiet() }

// Close ends all deliveries, and answers the clients that wait.
func (s *Service) Close() { s.dispatcher.close() }
