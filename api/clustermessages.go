package api

import (
	"time"
)

// NodeInfo is a member of the cluster as one node sees it.
type NodeInfo struct {
	Name     string    `json:"name"`
	ServerID string    `json:"server_id"` // name~disk: a wiped disk is another member
	Raft     string    `json:"raft"`      // address of its Raft listener
	Version  string    `json:"version"`
	Up       bool      `json:"up"`
	Seen     time.Time `json:"seen"`
	Note     string    `json:"note,omitempty"` // what else there is to say, for people: who reaches it when not all do
	Zone     string    `json:"zone,omitempty"`
	// ZoneMissing says that the node was started without a zone. Zone is the one that it had, and keeps.
	ZoneMissing bool `json:"zone_missing,omitempty"`
	// State is drained or leaving; left out: the node is an ordinary member.
	State string `json:"state,omitempty"`
	// Replicas counts the replicas of stores that the node has, and Copying those that are on their
	// way to it.
	Replicas int `json:"replicas,omitempty"`
	Copying  int `json:"copying,omitempty"`
	// Lost counts the replicas among Copying that will never arrive, because their stores are lost.
	Lost int `json:"lost,omitempty"`
	// Reader says that the node never votes. LagMS is the age of the oldest write that it lacks.
	Reader bool  `json:"reader,omitempty"`
	LagMS  int64 `json:"lag_ms,omitempty"`
	// Verified is the node's oldest verification: each of its replicas was verified or created since.
	// VerifyEveryMS is the interval of its patrol; 0: it has none.
	Verified      time.Time `json:"verified,omitzero"`
	VerifyEveryMS int64     `json:"verify_every_ms,omitempty"`
}

// ClusterInfoResponse says who is here.
type ClusterInfoResponse struct {
	Reply
	Cluster  string     `json:"cluster"` // id, given once at formation
	Node     string     `json:"node"`    // the node that answered
	Version  string     `json:"version"`
	Prefix   string     `json:"prefix"`
	Nodes    []NodeInfo `json:"nodes"`
	Unlisted []NodeInfo `json:"unlisted,omitempty"` // seen on the routes, but not members: new or wiped disks
	Stores   int        `json:"stores"`
	// AuthRequired: clients need a user. Exposed: they do not, the node listens beyond its machine,
	// and nobody has said that this is meant.
	AuthRequired bool `json:"auth_required"`
	Exposed      bool `json:"exposed,omitempty"`

	ZoneRisks []ZoneRisk `json:"zone_risks,omitempty"`
	Spreading *Spreading `json:"spreading,omitempty"` // nil: no replica is to move
}

// HealthResponse says whether the answering node is ready, and what is not.
type HealthResponse struct {
	Reply
	Node   string `json:"node"`
	Ready  bool   `json:"ready"`
	Reason string `json:"reason,omitempty"`
	// Summary is all there is to say in one line, for people; empty when all is well.
	Summary string `json:"summary,omitempty"`
	// Down names the members that the answering node counts as down.
	Down []string `json:"down,omitempty"`
	// Warnings say what else does not fit, in the way that other nodes were started for instance.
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

// LeadersResponse says who leads what.
type LeadersResponse struct {
	Reply
	Stores []StoreLeader `json:"stores"`
	Next   string        `json:"next,omitempty"` // after_store of the page that follows; empty: there is none
	Nodes  []NodeLeads   `json:"nodes"`
	// Revision is that of the view. With Changes, stores has only what has changed since the
	// revision that was asked for.
	Revision Revision `json:"revision,omitzero"`
	Changes  bool     `json:"changes,omitempty"`
	// Asleep counts the cluster's stores that sleep, listed or not. Stranded counts those that are
	// awake nowhere and cannot wake, as too few of their replicas are available: they have no leader.
	Asleep   int `json:"asleep,omitempty"`
	Stranded int `json:"stranded,omitempty"`
}

// StoreLeader is the leadership of one store as the answering node sees it.
type StoreLeader struct {
	Store     string    `json:"store"`
	Leader    string    `json:"leader"` // node name; empty while there is none
	Term      uint64    `json:"term"`
	Since     time.Time `json:"since"`     // when the answering node saw this leader first
	Members   []string  `json:"members"`   // node names
	Elections uint64    `json:"elections"` // leaders that the store has had since this view began
	Previous  string    `json:"previous,omitempty"`
	Reason    string    `json:"reason,omitempty"`  // why the last change happened
	Dropped   bool      `json:"dropped,omitempty"` // among changes: the store is gone
	// Asleep: the store is closed until its next write. Leader is its home, the node at which it will
	// wake. Since is when it fell asleep; that, Term and Elections are zero where they are not at hand.
	Asleep bool `json:"asleep,omitempty"`
}

// Reasons of a StoreLeader whose store has fallen asleep, or has woken.
const (
	ReasonAsleep = "asleep"
	ReasonWake   = "wake"
)

// NodeLeads counts what a node leads.
type NodeLeads struct {
	Node  string `json:"node"`
	Leads int    `json:"leads"`
	Up    bool   `json:"up"`
}

// States of a node that is no ordinary member.
const (
	NodeDrained = "drained" // leads nothing and gets no new replicas
	NodeLeaving = "leaving" // removed as soon as no store needs it
)

// MemberRequest changes a node's place in the cluster.
type MemberRequest struct {
	Plan bool `json:"plan,omitempty"` // say what would be done, and do nothing
	Lost bool `json:"lost,omitempty"` // of remove: the node's disk is gone forever
	// Reader is of add: whether the node never votes. Left out, a new node votes, and a member stays
	// as it is.
	Reader *bool `json:"reader,omitempty"`
	// AcceptLoss lets replace, or remove with Lost, give up a disk although no live replicas prove that
	// every store continues without it.
	AcceptLoss bool `json:"accept_loss,omitempty"`
}

// MemberResponse says what is done. It goes on after the reply: cluster.read.info tells how far it
// is.
type MemberResponse struct {
	Reply
	Node     string   `json:"node,omitempty"`
	Planned  bool     `json:"planned,omitempty"` // nothing was done
	Steps    []string `json:"steps,omitempty"`   // what is done, or would be, for people
	Replicas int      `json:"replicas"`          // of stores that are copied to other places
	// Ends counts the stores that the change may leave without a majority for good. Ended names the
	// first thousand of them, and Copies says what is left of those.
	Ends   int           `json:"ends,omitempty"`
	Ended  []string      `json:"ended,omitempty"`
	Copies []StoreCopies `json:"copies,omitempty"`
	// Spreads counts the replicas that move later, to spread them. ZoneRisks are those that remain then.
	Spreads   int        `json:"spreads,omitempty"`
	ZoneRisks []ZoneRisk `json:"zone_risks,omitempty"`
}

// StoreCopies is what the other nodes have of a store that may end with a disk. The lists name nodes.
type StoreCopies struct {
	Store   string         `json:"store"`
	Sound   []string       `json:"sound,omitempty"` // they have a replica in which no damage is known
	Damaged []string       `json:"damaged,omitempty"`
	Partial []string       `json:"partial,omitempty"` // a replica was being copied to them
	Unknown []string       `json:"unknown,omitempty"` // they may have a copy, and do not answer
	Moved   []MovedReplica `json:"moved,omitempty"`
	Backup  uint64         `json:"backup,omitempty"` // the position of the store's last good backup
}

// MovedReplica is a replica that has left its node, as it was then.
type MovedReplica struct {
	Node   string `json:"node"`
	Folder string `json:"folder"` // within the node's data directory
}

// ClusterSetRequest changes what holds for all stores.
type ClusterSetRequest struct {
	Plan     bool `json:"plan,omitempty"`
	Replicas int  `json:"replicas,omitempty"` // of a store that does not say how many it has
	// Settings that are given replace those that hold.
	Balance        string             `json:"balance,omitempty"`          // BalanceOn or BalanceOff
	BalanceAfterMS int64              `json:"balance_after_ms,omitempty"` // see ClusterSettings
	Thresholds     map[string]float64 `json:"thresholds,omitempty"`       // of alerts, by kind
}

// TransferRequest moves a store's leadership.
type TransferRequest struct {
	To string `json:"to,omitempty"` // node name; left out: the most up-to-date follower
}

// TransferResponse says who leads after a transfer.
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

// LeaderEvent is published on es.cluster.event.leader.<store> by the node concerned: elected once
// it serves, lost when it steps down while alive.
type LeaderEvent struct {
	Type     string    `json:"type"`
	ID       string    `json:"id"`
	Time     time.Time `json:"time"`
	Kind     string    `json:"kind"`
	Store    string    `json:"store"`
	Node     string    `json:"node"`
	Term     uint64    `json:"term"`
	Previous string    `json:"previous,omitempty"` // who led before, as this node knew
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
