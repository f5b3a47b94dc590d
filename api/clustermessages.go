package api

import (
	"time"
)

// NodeInfo is a member of the cluster as one node sees it.
type NodeInfo struct {
	Name     string    `json:"name"`
	ServerID string    `json:"server_id"` // name~disk; after its disk is wiped, a node is a different member
	Raft     string    `json:"raft"`      // address of its Raft listener
	Version  string    `json:"version"`
	Up       bool      `json:"up"`
	Seen     time.Time `json:"seen"`
	Note     string    `json:"note,omitempty"` // remarks for people, such as which nodes reach it if not all do
	Zone     string    `json:"zone,omitempty"`
	// ZoneMissing reports that the node was started without a zone. Zone is then its previous zone, which it keeps.
	ZoneMissing bool `json:"zone_missing,omitempty"`
	// State is NodeDrained or NodeLeaving, or empty for an ordinary member.
	State string `json:"state,omitempty"`
	// Replicas counts the replicas of stores that the node has. Copying counts those being copied to it.
	Replicas int `json:"replicas,omitempty"`
	Copying  int `json:"copying,omitempty"`
	// Lost counts the replicas among Copying that will never arrive, because their stores are lost.
	Lost int `json:"lost,omitempty"`
	// Reader reports that the node is a non-voting member. LagMS is the age of the oldest write that it
	// lacks.
	Reader bool  `json:"reader,omitempty"`
	LagMS  int64 `json:"lag_ms,omitempty"`
	// Verified is a time since which each of the node's replicas has been verified or created. VerifyEveryMS
	// is the interval at which the node verifies its replicas in the background, or 0 if it does not.
	Verified      time.Time `json:"verified,omitzero"`
	VerifyEveryMS int64     `json:"verify_every_ms,omitempty"`
}

// ClusterInfoResponse describes the cluster and its nodes.
type ClusterInfoResponse struct {
	Reply
	Cluster string     `json:"cluster"` // the cluster's id, assigned when it was formed
	Node    string     `json:"node"`    // the node that answered
	Version string     `json:"version"`
	Prefix  string     `json:"prefix"`
	Nodes   []NodeInfo `json:"nodes"`
	// Nodes seen on NATS routes that are not members: new or wiped disks.
	Unlisted []NodeInfo `json:"unlisted,omitempty"`
	Stores   int        `json:"stores"`
	// AuthRequired reports that clients must authenticate as a user. Exposed reports that they need not, that
	// the node is reachable from other machines, and that no operator has confirmed that this is intended.
	AuthRequired bool `json:"auth_required"`
	Exposed      bool `json:"exposed,omitempty"`

	ZoneRisks []ZoneRisk `json:"zone_risks,omitempty"`
	Spreading *Spreading `json:"spreading,omitempty"` // nil if no replica needs to move
	Upgrade   *Upgrade   `json:"upgrade,omitempty"`   // nil unless an upgrade is unfinished
}

// HealthResponse reports whether the answering node is ready, and what is wrong.
type HealthResponse struct {
	Reply
	Node   string `json:"node"`
	Ready  bool   `json:"ready"`
	Reason string `json:"reason,omitempty"`
	// Summary describes all problems in one line, for people. It is empty when all is well.
	Summary string `json:"summary,omitempty"`
	// Down names the members that the answering node counts as down.
	Down []string `json:"down,omitempty"`
	// Warnings describe other inconsistencies, such as in the way that other nodes were started.
	Warnings []string `json:"warnings,omitempty"`
	// Problems counts the stores with a problem, by status.
	Problems map[string]int `json:"problems,omitempty"`
	Stores   []StoreHealth  `json:"stores,omitempty"` // only those with a problem
}

// StoreHealth names a store's problem on the answering node.
type StoreHealth struct {
	Store  string `json:"store"`
	Status string `json:"status"` // no_leader, damaged, not_open, copying
	Reason string `json:"reason,omitempty"`
}

// LeadersResponse lists the leader of each store.
type LeadersResponse struct {
	Reply
	Stores []StoreLeader `json:"stores"`
	Next   string        `json:"next,omitempty"` // the AfterStore of the next page; empty on the last page
	Nodes  []NodeLeads   `json:"nodes"`
	// Revision is the revision of the leadership table. If Changes is true, Stores has only the entries that
	// have changed since the requested revision.
	Revision Revision `json:"revision,omitzero"`
	Changes  bool     `json:"changes,omitempty"`
	// Asleep counts the cluster's sleeping stores, whether or not Stores lists them. Stranded counts the stores
	// that are not awake and cannot wake, because too few of their replicas are available. A stranded store has
	// no leader, and does not count as asleep.
	Asleep   int `json:"asleep,omitempty"`
	Stranded int `json:"stranded,omitempty"`
}

// StoreLeader is the leadership of one store as the answering node sees it.
type StoreLeader struct {
	Store   string    `json:"store"`
	Leader  string    `json:"leader"` // node name; empty while there is none
	Term    uint64    `json:"term"`
	Since   time.Time `json:"since"`   // when the answering node saw this leader first
	Members []string  `json:"members"` // node names
	// Number of leaders that the store has had since the leadership table was started.
	Elections uint64 `json:"elections"`
	Previous  string `json:"previous,omitempty"`
	Reason    string `json:"reason,omitempty"`  // why the last change happened
	Dropped   bool   `json:"dropped,omitempty"` // in a list of changes: the store was deleted
	// Asleep reports that the store is closed until its next write. Leader is then the node at which it will
	// wake, and Since is when it fell asleep. Since, Term and Elections are zero if they are not available.
	Asleep bool `json:"asleep,omitempty"`
}

// Values of StoreLeader.Reason for a store that has fallen asleep or has woken.
const (
	ReasonAsleep = "asleep"
	ReasonWake   = "wake"
)

// NodeLeads counts the stores that a node leads.
type NodeLeads struct {
	Node  string `json:"node"`
	Leads int    `json:"leads"`
	Up    bool   `json:"up"`
}

// States of a node that is not an ordinary member.
const (
	NodeDrained = "drained" // leads nothing and gets no new replicas
	NodeLeaving = "leaving" // removed as soon as no store needs it
)

// MemberRequest changes a node's membership in the cluster.
type MemberRequest struct {
	Plan bool `json:"plan,omitempty"` // only report what would be done
	Lost bool `json:"lost,omitempty"` // for remove: the node's disk is permanently lost
	// Reader applies to add, and sets whether the node is a reader, which never votes. If it is nil, a new
	// node votes, and an existing member is unchanged.
	Reader *bool `json:"reader,omitempty"`
	// AcceptLoss lets a replace, or a remove with Lost, proceed even if some stores may be lost with the
	// node's disk.
	AcceptLoss bool `json:"accept_loss,omitempty"`
}

// MemberResponse describes a change of the cluster. The change continues after the reply, and
// cluster.read.info reports its progress.
type MemberResponse struct {
	Reply
	Node     string   `json:"node,omitempty"`
	Planned  bool     `json:"planned,omitempty"` // nothing was done
	Steps    []string `json:"steps,omitempty"`   // human-readable list of what is done, or would be
	Replicas int      `json:"replicas"`          // number of replicas that are copied to other nodes
	// Ends counts the stores that the change may leave permanently without a majority. Ended names the first
	// thousand of them, and Copies lists the remaining copies of those stores.
	Ends   int           `json:"ends,omitempty"`
	Ended  []string      `json:"ended,omitempty"`
	Copies []StoreCopies `json:"copies,omitempty"`
	// Spreads counts the replicas that will move later to even out the nodes and zones. ZoneRisks lists the
	// zones whose loss would still stop stores after those moves.
	Spreads   int        `json:"spreads,omitempty"`
	ZoneRisks []ZoneRisk `json:"zone_risks,omitempty"`
}

// StoreCopies lists the copies that other nodes have of a store that may be lost with a disk. The lists
// contain node names.
type StoreCopies struct {
	Store   string         `json:"store"`
	Sound   []string       `json:"sound,omitempty"` // nodes with a replica in which no damage is known
	Damaged []string       `json:"damaged,omitempty"`
	Partial []string       `json:"partial,omitempty"` // nodes to which a replica was being copied
	Unknown []string       `json:"unknown,omitempty"` // nodes that may have a copy, but do not answer
	Moved   []MovedReplica `json:"moved,omitempty"`
	Backup  uint64         `json:"backup,omitempty"` // the position of the store's last good backup
}

// MovedReplica is the folder that stayed on a node when a replica moved to another node. It holds the
// replica's state at the time of the move.
type MovedReplica struct {
	Node   string `json:"node"`
	Folder string `json:"folder"` // within the node's data directory
}

// ClusterSetRequest changes cluster-wide settings.
type ClusterSetRequest struct {
	Plan     bool `json:"plan,omitempty"`
	Replicas int  `json:"replicas,omitempty"` // default for stores that do not set their own number
	// Settings that are given replace the current ones.
	Balance        string             `json:"balance,omitempty"`          // BalanceOn or BalanceOff
	BalanceAfterMS int64              `json:"balance_after_ms,omitempty"` // see ClusterSettings
	Thresholds     map[string]float64 `json:"thresholds,omitempty"`       // alert thresholds, by kind of alert
}

// TransferRequest moves a store's leadership.
type TransferRequest struct {
	To string `json:"to,omitempty"` // node name; default: the most up-to-date follower
}

// TransferResponse names the leader after a transfer.
type TransferResponse struct {
	Reply
	Store  string `json:"store,omitempty"`
	From   string `json:"from,omitempty"`
	Leader string `json:"leader,omitempty"`
	Term   uint64 `json:"term,omitempty"`
}

// Kinds of leader events.
const (
	LeaderElected = "elected"
	LeaderLost    = "lost"
)

// LeaderEvent is published on es.cluster.event.leader.<store> by the node whose role changed. Its kind is
// "elected" once the node serves as leader, and "lost" when the node steps down but keeps running.
type LeaderEvent struct {
	Type     string    `json:"type"`
	ID       string    `json:"id"`
	Time     time.Time `json:"time"`
	Kind     string    `json:"kind"`
	Store    string    `json:"store"`
	Node     string    `json:"node"`
	Term     uint64    `json:"term"`
	Previous string    `json:"previous,omitempty"` // the previous leader, as far as this node knew
	Reason   string    `json:"reason"`
}

// MemberEvent is published on es.cluster.event.member.<node> when a node sees another come or go.
type MemberEvent struct {
	Type string    `json:"type"`
	ID   string    `json:"id"`
	Time time.Time `json:"time"`
	Kind string    `json:"kind"` // up, down
	Node string    `json:"node"`
	By   string    `json:"by"` // the node that saw it
}
