package api

// TypeVerify is the type of a VerifyResponse.
const TypeVerify = "io.quorate.v1.verify_response"

// VerifyRequest verifies every replica of a store, and repairs those that are damaged.
type VerifyRequest struct {
	// Run names the verification. Repeat the request with the reply's Run until the reply is Done. If Run is
	// empty or unknown, a new verification begins.
	Run string `json:"run,omitempty"`
}

// Retry is safe: another verification does no harm.
func (VerifyRequest) Retry() Retry { return RetrySafe }

// VerifyResponse reports the progress of a verification.
type VerifyResponse struct {
	Reply
	Store    string            `json:"store"`    // the store's name
	Run      string            `json:"run"`      // the verification's id; repeat the request with it until Done
	Done     bool              `json:"done"`     // true once the verification has ended
	Sound    bool              `json:"sound"`    // true if it is done, and every replica is sound or was repaired
	Replicas []VerifiedReplica `json:"replicas"` // the result on each node
}

// VerifiedReplica is what a verification has found on one node.
type VerifiedReplica struct {
	Node string `json:"node"` // the node that has the replica
	// State is ReplicaVerifying or ReplicaRepairing at first, and then ReplicaSound, ReplicaRepaired, ReplicaDamaged or
	// ReplicaUnknown.
	State    string `json:"state"`
	Events   uint64 `json:"events"`            // the last position of a sound replica
	Compared int    `json:"compared"`          // the number of other replicas with which it was compared
	Problem  string `json:"problem,omitempty"` // what was wrong, or why the state is unknown
	Action   string `json:"action,omitempty"`  // what was done about it, or why nothing could be
}

// States of a VerifiedReplica. The first two are not final.
const (
	ReplicaVerifying = "verifying"
	ReplicaRepairing = "repairing" // the replica is being repaired, or copied to its node
	ReplicaSound     = "sound"
	ReplicaRepaired  = "repaired" // it was damaged, and is sound now
	ReplicaDamaged   = "damaged"
	ReplicaUnknown   = "unknown" // it could not be verified
)

// Done reports whether the state is final.
func (r VerifiedReplica) Done() bool {
	return r.State != ReplicaVerifying && r.State != ReplicaRepairing
}

// Sound reports whether the replica is sound in the end.
func (r VerifiedReplica) Sound() bool { return r.State == ReplicaSound || r.State == ReplicaRepaired }
