package api

import "time"

// States of a subscription, a view or a feed with respect to erasures.
const (
	FollowerDone    = "done"
	FollowerOwing   = "owing"
	FollowerUnknown = "unknown" // the cluster cannot tell, as for a view that does not report erasures
)

// ErasureFollower is the progress of a subscription, a view or a feed with erasures.
type ErasureFollower struct {
	Name  string `json:"name"`           // the name of the subscription, view or feed
	View  bool   `json:"view,omitempty"` // true for a view, or a feed to JetStream
	State string `json:"state"`          // FollowerDone, FollowerOwing or FollowerUnknown
	UpTo  uint64 `json:"up_to"`          // the number of the last erasure that it has acknowledged
	// Since is set if State is FollowerOwing. It is the time of the oldest unacknowledged erasure, or of the
	// follower's creation if that is later.
	Since   time.Time `json:"since,omitzero"`
	Pattern string    `json:"pattern,omitempty"` // the pattern of stores, if it follows one
	Reason  string    `json:"reason,omitempty"`  // why State is FollowerUnknown, if there is a particular reason
}

// UnknownUntilUpgraded begins ErasedResponse.FollowersUnknown while an upgrade is unfinished.
const UnknownUntilUpgraded = "followers of patterns are not registered until the upgrade is finished"

// Types of replies about the followers of patterns.
const (
	TypeFollower  = "io.quorate.v1.follower_response"
	TypeFollowers = "io.quorate.v1.followers_response"
)

// Limits on the followers of patterns.
const (
	MaxFollowers = 1000 // in a cluster
	// MaxTenantFollowers is how many there may be before users are refused whose roles name no pattern.
	MaxTenantFollowers  = 800
	MaxFollowersPerUser = 100 // for a user who is not a cluster admin
	MaxDestination      = 200 // bytes
)

// FollowerReportEvery is how often a running follower reports to the cluster.
const FollowerReportEvery = 30 * time.Second

// FollowerSpec describes a consumer, a view or a feed of a pattern. Its name, its user, Stores, View and
// Destination identify it.
type FollowerSpec struct {
	Stores string `json:"stores"`         // the pattern of the stores that it follows
	View   bool   `json:"view,omitempty"` // true if it keeps its own checkpoints, and does not fetch
	// Destination tells views of one name apart, by where they keep their data.
	Destination string `json:"destination,omitempty"`
	Erasures    bool   `json:"erasures,omitempty"` // true if it follows erasures of streams; once set, it stays set
	Dropped     bool   `json:"dropped,omitempty"`  // true if it follows erasures of stores; once set, it stays set
	// AckWaitMS is the longest acknowledgement wait that a consumer's subscriptions have had, in milliseconds. It
	// applies to the notice of an erased store, since that store cannot be asked.
	AckWaitMS int `json:"ack_wait_ms,omitempty"`
}

// FollowerReport registers a follower, and shows that it is running. A FetchRequest for a pattern does both
// for a consumer.
type FollowerReport struct {
	FollowerSpec
	// Resumes declares that the follower already has data. It then also owes the erasures of stores from
	// before its registration.
	Resumes bool `json:"resumes,omitempty"`
	// CaughtUpMS declares, if positive, that a view has every event that is older than this many milliseconds.
	CaughtUpMS int64 `json:"caught_up_ms,omitempty"`
	Stuck      int   `json:"stuck,omitempty"` // the number of stores that it cannot follow
	// Lag is a view's own count until it has caught up. The stores know less if its destination was restored.
	Lag uint64 `json:"lag,omitempty"`
	// Mark is a number that grows with each write to the destination. The cluster keeps the highest, so that
	// the follower can notice a destination that was restored from a backup.
	Mark uint64 `json:"mark,omitempty"`
	// Rewound is true if the destination has gone back to Mark. Proofs of erasures then show the follower as
	// FollowerUnknown, until it reports false.
	Rewound *bool  `json:"rewound,omitempty"`
	Process uint32 `json:"process,omitempty"` // a random number that tells the follower's processes apart; 0 means none
	// Description is that of a consumer's subscriptions, of up to MaxDestination bytes.
	Description string `json:"description,omitempty"`
	Ends        bool   `json:"ends,omitempty"` // true in the last report of a process
	// Filter is a checksum of a consumer's query, or 0. It shows which version of the consumer is the newer.
	Filter uint32 `json:"filter,omitempty"`
	// Rebuilt declares that the reporter has refilled a view's destination, but does not run the view. A follower of
	// another user with that destination then counts in the reporter's stores too. With Ends, the destination has
	// nothing from before the rebuild, which settles a restore.
	Rebuilt bool `json:"rebuilt,omitempty"`
	// Checks registers nothing. The reply has the highest Mark of the followers with this destination, of any user.
	// It has the Destination only if one of them has exactly that. With Rewound, those with a higher Mark count as
	// rewound.
	Checks bool `json:"checks,omitempty"`
}

// Check reports the first thing that is wrong with the report.
func (r *FollowerReport) Check() *Error {
	switch {
	case !IsPattern(r.Stores):
		return ErrBadRequest.With("stores is %.100q; give a pattern, as in tenant-*; "+
			"the follower of one store reports to that store", r.Stores)
	case len(r.Destination) > MaxDestination:
		return ErrTooLarge.With("destination has %d bytes; at most %d are allowed", len(r.Destination), MaxDestination)
	case len(r.Description) > MaxDestination:
		return ErrTooLarge.With("description has %d bytes; at most %d are allowed", len(r.Description), MaxDestination)
	case r.CaughtUpMS < 0 || r.CaughtUpMS > 1<<42 || r.Stuck < 0 || r.AckWaitMS < 0 || r.AckWaitMS > MaxAckWait:
		return ErrBadRequest.With("caught_up_ms, stuck or ack_wait_ms is out of range; give a count from 0")
	}
	return CheckPattern(r.Stores)
}

// Follower is what the cluster knows of a consumer, a view or a feed of a pattern.
type Follower struct {
	ID   string `json:"id"`             // the id that tells followers of one name apart
	Name string `json:"name"`           // the name of its subscription or view
	User string `json:"user,omitempty"` // the user that it runs as, if any
	FollowerSpec
	// Reach lists the patterns of the stores in which its user has or had the right to follow.
	Reach       []string  `json:"reach"`
	Created     time.Time `json:"created"`               // when it first registered
	Seen        time.Time `json:"seen"`                  // when it last reported
	Stuck       int       `json:"stuck,omitempty"`       // the number of stores that it cannot follow
	Mark        uint64    `json:"mark,omitempty"`        // the highest mark that it has reported
	Description string    `json:"description,omitempty"` // the last that it has reported
	Rewound     bool      `json:"rewound,omitempty"`     // true while it reports that its destination has gone back
}

// Reaches reports whether the follower matches the store, and its user has or had the right to follow it.
func (f *Follower) Reaches(store string) bool {
	return MatchStore(f.Stores, store) && (&Grant{Stores: f.Reach}).Covers(store)
}

// FollowerResponse answers a FollowerReport or a FollowerDeleteRequest.
type FollowerResponse struct {
	Reply
	Follower
	// Twins counts the other followers that have the same name, an overlapping pattern, and another destination. The
	// stores cannot tell them apart, so proofs of erasures show them all as FollowerUnknown.
	Twins int `json:"twins,omitempty"`
	// Allowed lists the patterns of the stores in which its user has the right to follow at present.
	Allowed []string `json:"allowed,omitempty"`
	// Others is set if another process of the follower may have been running within the last minute.
	Others bool `json:"others,omitempty"`
	New    bool `json:"new,omitempty"` // true if this report has registered the follower
}

// FollowerDeleteRequest makes the cluster forget a follower. It leaves the stores' subscriptions alone.
type FollowerDeleteRequest struct {
	ID string `json:"id,omitempty"` // the follower's id; needed if several followers have the name
	// Restart keeps the follower, with the erasures that it owes, and forgets only where it was: a store that is
	// restored from an earlier backup is delivered from its first event.
	Restart bool `json:"restart,omitempty"`
}

// FollowersRequest lists the user's own followers, or all of them for a monitor or a cluster admin.
type FollowersRequest struct{ ReadOptions }

// FollowerProgress is a follower with its progress over all stores in which it counts.
type FollowerProgress struct {
	Follower
	Covers  int    `json:"covers"`            // the number of stores in which it counts
	Lag     uint64 `json:"lag"`               // the sum of its lags in all covered stores
	Owed    int    `json:"owed,omitempty"`    // the number of stores, existing or erased, in which it owes an erasure
	Parked  uint64 `json:"parked,omitempty"`  // the number of its parked events in all covered stores
	Failing int    `json:"failing,omitempty"` // the number of stores with events that have failed and are still owed
	// Unknown is the number of stores, existing or erased, with an erasure that proofs show as FollowerUnknown.
	Unknown int `json:"unknown,omitempty"`
	// Shared is set if a follower that the list leaves out has the same name in one of its stores.
	Shared bool `json:"shared,omitempty"`
	Unsure int  `json:"unsure,omitempty"` // the number of stores that may be further ahead than is known
}

// FollowersResponse lists followers in name order.
type FollowersResponse struct {
	Reply
	Followers []FollowerProgress `json:"followers"` // the followers that the user may see
}
