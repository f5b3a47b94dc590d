package api

import (
	"time"
)

// NodeInfo is a member of the cluster as one node sees it.
type NodeInfo struct {
	Name string `json:"name"` // the node's name
	// ServerID is the member's id, of the form name~disk. After its disk is wiped, a node is a different member.
	ServerID string    `json:"server_id"`
	Raft     string    `json:"raft"`           // the address of the node's Raft listener
	Version  string    `json:"version"`        // the release that the node runs
	Up       bool      `json:"up"`             // false if a majority misses the node, or no node reaches it
	Seen     time.Time `json:"seen"`           // when the node was last heard from
	Note     string    `json:"note,omitempty"` // remarks for people, such as which nodes reach it if not all do
	Zone     string    `json:"zone,omitempty"` // the node's failure zone, if it has one
	// ZoneMissing reports that the node was started without a zone. Zone is then its previous zone, which it keeps.
	ZoneMissing bool `json:"zone_missing,omitempty"`
	// State is NodeDrained or NodeLeaving, or empty for an ordinary member.
	State    string `json:"state,omitempty"`
	Replicas int    `json:"replicas,omitempty"` // the number of replicas that the node has
	Copying  int    `json:"copying,omitempty"`  // the number of replicas being copied to the node
	// Lost counts the replicas among Copying that will never arrive, because their stores are lost.
	Lost   int   `json:"lost,omitempty"`
	Reader bool  `json:"reader,omitempty"` // true if the node is a non-voting member
	LagMS  int64 `json:"lag_ms,omitempty"` // for a reader: the age of the oldest write that it lacks, in ms
	// Verified is a time since which each of the node's replicas has been verified or created.
	Verified time.Time `json:"verified,omitzero"`
	// VerifyEveryMS is the interval of the node's background verification in milliseconds, or 0 if it is off.
	VerifyEveryMS int64 `json:"verify_every_ms,omitempty"`
}

// ClusterInfoResponse describes the cluster and its nodes.
type ClusterInfoResponse struct {
	Reply
	Cluster string     `json:"cluster"` // the cluster's id, assigned when it was formed
	Node    string     `json:"node"`    // the node that answered
	Version string     `json:"version"` // the release that the answering node runs
	Prefix  string     `json:"prefix"`  // what the cluster's NATS subjects begin with
	Nodes   []NodeInfo `json:"nodes"`   // the members of the cluster
	// Unlisted lists the nodes that are seen on NATS routes but are not members: new or wiped disks.
	Unlisted     []NodeInfo `json:"unlisted,omitempty"`
	Stores       int        `json:"stores"`        // the number of stores
	AuthRequired bool       `json:"auth_required"` // true if clients must authenticate as a user
	// Exposed is true if clients on other machines need no user, and no operator has confirmed that this is intended.
	Exposed bool `json:"exposed,omitempty"`

	ZoneRisks []ZoneRisk `json:"zone_risks,omitempty"` // the zones whose loss would stop stores
	Spreading *Spreading `json:"spreading,omitempty"`  // the progress of replica moves; nil if none is needed
	Upgrade   *Upgrade   `json:"upgrade,omitempty"`    // the unfinished upgrade; nil if there is none
}

// HealthResponse reports whether the answering node is ready, and what is wrong.
type HealthResponse struct {
	Reply
	Node   string `json:"node"`             // the node that answered
	Ready  bool   `json:"ready"`            // true if the node is ready to serve requests
	Reason string `json:"reason,omitempty"` // why the node is not ready
	// Summary describes all problems in one line, for people. It is empty when all is well.
	Summary string `json:"summary,omitempty"`
	// Down names the members that the answering node counts as down.
	Down []string `json:"down,omitempty"`
	// Warnings lists other inconsistencies, such as in the way that other nodes were started.
	Warnings []string `json:"warnings,omitempty"`
	// Problems counts the stores with a problem, by status.
	Problems map[string]int `json:"problems,omitempty"`
	Stores   []StoreHealth  `json:"stores,omitempty"` // the stores with a problem, up to 10,000 per status
}

// StoreHealth names a store's problem on the answering node.
type StoreHealth struct {
	Store  string `json:"store"`            // the store's name
	Status string `json:"status"`           // "no_leader", "damaged", "not_open" or "copying"
	Reason string `json:"reason,omitempty"` // details of the problem, for people
}

// LeadersResponse lists the leader of each store.
type LeadersResponse struct {
	Reply
	Stores   []StoreLeader `json:"stores"`            // the leadership of each selected store
	Next     string        `json:"next,omitempty"`    // the AfterStore of the next page; empty on the last page
	Nodes    []NodeLeads   `json:"nodes"`             // how many stores each node leads
	Revision Revision      `json:"revision,omitzero"` // the revision of the leadership table; pass it as After
	Changes  bool          `json:"changes,omitempty"` // true if Stores has only changes since the requested revision
	Asleep   int           `json:"asleep,omitempty"`  // the number of sleeping stores, whether listed or not
	// Stranded counts the stores that are not awake and cannot wake, because too few of their replicas are available. A
	// stranded store has no leader, and does not count as asleep.
	Stranded int `json:"stranded,omitempty"`
}

// StoreLeader is the leadership of one store as the answering node sees it.
type StoreLeader struct {
	Store   string    `json:"store"`   // the store's name
	Leader  string    `json:"leader"`  // the leader's node name; empty while there is none
	Term    uint64    `json:"term"`    // the Raft term of this leadership
	Since   time.Time `json:"since"`   // when the answering node saw this leader first
	Members []string  `json:"members"` // the names of the nodes that have a voting replica
	// Elections counts the leaders that the store has had since the leadership table was started.
	Elections uint64 `json:"elections"`
	Previous  string `json:"previous,omitempty"` // the node that led the store before
	Reason    string `json:"reason,omitempty"`   // why the last change happened
	Dropped   bool   `json:"dropped,omitempty"`  // in a list of changes: the store was deleted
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
	Node  string `json:"node"`  // the node's name
	Leads int    `json:"leads"` // the number of stores that it leads, including sleeping ones
	Up    bool   `json:"up"`    // false if the node counts as down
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
	Node     string   `json:"node,omitempty"`    // the node that the request named
	Planned  bool     `json:"planned,omitempty"` // true if the request asked for a plan, and nothing was done
	Steps    []string `json:"steps,omitempty"`   // human-readable list of what is done, or would be
	Replicas int      `json:"replicas"`          // number of replicas that are copied to other nodes
	// Ends counts the stores that the change may leave permanently without a majority.
	Ends   int           `json:"ends,omitempty"`
	Ended  []string      `json:"ended,omitempty"`  // the first 1,000 of the stores that Ends counts
	Copies []StoreCopies `json:"copies,omitempty"` // the remaining copies of the stores in Ended
	// Spreads counts the replicas that will move later to even out the nodes and zones.
	Spreads   int        `json:"spreads,omitempty"`
	ZoneRisks []ZoneRisk `json:"zone_risks,omitempty"` // the zones whose loss would stop stores even after all moves
}

// StoreCopies lists the copies that other nodes have of a store that may be lost with a disk. The lists
// contain node names.
type StoreCopies struct {
	Store   string         `json:"store"`             // the store's name
	Sound   []string       `json:"sound,omitempty"`   // nodes with a replica in which no damage is known
	Damaged []string       `json:"damaged,omitempty"` // nodes with a damaged replica
	Partial []string       `json:"partial,omitempty"` // nodes to which a replica was being copied
	Unknown []string       `json:"unknown,omitempty"` // nodes that may have a copy, but do not answer
	Moved   []MovedReplica `json:"moved,omitempty"`   // folders left behind by replicas that moved away
	Backup  uint64         `json:"backup,omitempty"`  // the position of the store's last good backup
}

// MovedReplica is the folder that stayed on a node when a replica moved to another node. It holds the
// replica's state at the time of the move.
type MovedReplica struct {
	Node   string `json:"node"`   // the node that has the folder
	Folder string `json:"folder"` // the path within the node's data directory
}

// ClusterSetRequest changes cluster-wide settings. Omitted fields keep their values.
type ClusterSetRequest struct {
	Plan     bool `json:"plan,omitempty"`     // only report what would be done
	Replicas int  `json:"replicas,omitempty"` // the number of replicas for stores that do not set their own
	// Balance is BalanceOn or BalanceOff: whether leaderships and replicas are spread automatically.
	Balance string `json:"balance,omitempty"`
	// BalanceAfterMS is how many milliseconds a node must be up before it gets leaderships and replicas. A store keeps
	// a new leader for twice as long. It is five minutes in a new cluster.
	BalanceAfterMS int64              `json:"balance_after_ms,omitempty"`
	Thresholds     map[string]float64 `json:"thresholds,omitempty"` // alert thresholds, by kind of alert
}

// TransferRequest moves a store's leadership.
type TransferRequest struct {
	To string `json:"to,omitempty"` // the node that is to lead; default: the most up-to-date follower
}

// TransferResponse names the leader after a transfer.
type TransferResponse struct {
	Reply
	Store  string `json:"store,omitempty"`  // the store's name
	From   string `json:"from,omitempty"`   // the node that led the store before
	Leader string `json:"leader,omitempty"` // the node that leads the store now
	Term   uint64 `json:"term,omitempty"`   // the Raft term of the new leadership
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
