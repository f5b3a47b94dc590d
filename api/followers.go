package api

import "time"

// How far a subscription, a view or a feed is with a store's erasures. It follows them from its
// first erased_ack on.
const (
	FollowerDone    = "done"
	FollowerOwing   = "owing"
	FollowerUnknown = "unknown" // a view that has not reported that it follows erasures
)

// ErasureFollower is how far a subscription, a view or a feed is with erasures.
type ErasureFollower struct {
	Name  string `json:"name"`
	View  bool   `json:"view,omitempty"` // it is a view, or a feed to JetStream
	State string `json:"state"`
	UpTo  uint64 `json:"up_to"` // the number of the last erasure that it has followed
	// Since is set while it is owing: the time of the oldest erasure that it has not followed, or of
	// its own creation if that is later.
	Since time.Time `json:"since,omitzero"`
}
