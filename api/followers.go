package api

import "time"

// States of a subscription, a view or a feed with respect to a store's erasures. Each of them counts as
// following erasures from its first erased_ack request.
const (
	FollowerDone    = "done"
	FollowerOwing   = "owing"
	FollowerUnknown = "unknown" // a view that has not reported that it follows erasures
)

// ErasureFollower is the progress of a subscription, a view or a feed with erasures.
type ErasureFollower struct {
	Name  string `json:"name"`
	View  bool   `json:"view,omitempty"` // it is a view, or a feed to JetStream
	State string `json:"state"`
	UpTo  uint64 `json:"up_to"` // the number of the last erasure that it has acknowledged
	// Since is set if State is FollowerOwing. It is the time of the oldest unacknowledged erasure, or of the
	// follower's creation if that is later.
	Since time.Time `json:"since,omitzero"`
}
