package api

import "time"

// Revision numbers the changes of the cluster's one view of who leads what: by the term of the node
// that numbers them, and counting from 1 in it.
type Revision struct {
	Term uint64 `json:"term"`
	N    uint64 `json:"n"`
}

// LeadersRequest asks who leads what.
type LeadersRequest struct {
	// After leaves out what has not changed since the revision. One that is not known any more
	// gives the whole view.
	After *Revision `json:"after,omitempty"`
	// WaitMS waits so long for a change after the revision: 0 to MaxWait.
	WaitMS int `json:"wait_ms,omitempty"`
	// AfterStore and Limit ask for a page of the whole view, in name order: from behind a store, and
	// so many. 0: as many as a message holds.
	AfterStore string `json:"after_store,omitempty"`
	Limit      int    `json:"limit,omitempty"`
	// Awake leaves the stores out of the whole view that are asleep or stranded. Changes still tell of
	// those that fall asleep.
	Awake bool `json:"awake,omitempty"`
	// Store leaves out all stores but this one.
	Store string `json:"store,omitempty"`
}

// LeadershipEvent is published on es.cluster.event.leadership.<store> for each change of the view,
// by the node that numbers them.
type LeadershipEvent struct {
	Type string    `json:"type"`
	ID   string    `json:"id"`
	Time time.Time `json:"time"`
	StoreLeader
	Revision Revision `json:"revision"`
}

// Kinds of alerts.
const (
	AlertConcentration   = "concentration"    // a node leads far more than its share
	AlertMigration       = "migration"        // leaderships move too often
	AlertNoLeader        = "no_leader"        // a store has had none for a while
	AlertUnderReplicated = "under_replicated" // a store has fewer replicas than it is to have
	AlertDamaged         = "replica_damaged"  // a replica is set aside
	AlertNodeLost        = "node_lost"        // a node has been silent for long
	AlertDisk            = "disk_nearly_full"
	AlertBehind          = "replica_behind"  // a follower is far behind its leader
	AlertVersions        = "versions"        // nodes run different builds for long
	AlertFull            = "disk_full"       // a node's data disk is below its reserve
	AlertDiffering       = "replicas_differ" // replicas of a store hold different events, and no majority agrees
	AlertTrouble         = "not_serving"     // something keeps a node from serving, such as another one with its disk
	AlertClocks          = "clock_wrong"
	AlertCertificate     = "certificate_ends"
	AlertHub             = "hub_lost"          // a node has no connection to the hub whose clients it is to serve
	AlertBackup          = "backup_late"       // a store lacks a backup that is expected
	AlertVerification    = "verification_late" // a node's patrol is overdue
	AlertErasure         = "erasure_owed"      // a view, a feed or a subscription has not followed an erasure
	AlertZone            = "zone_at_risk"      // the loss of a zone would stop stores
	AlertZoneMissing     = "zone_missing"      // a node was started without the zone that it is in
)

// AlertKinds are all kinds, the worst first.
var AlertKinds = []string{
	AlertNoLeader, AlertFull, AlertDiffering, AlertDamaged, AlertDisk, AlertNodeLost, AlertTrouble,
	AlertUnderReplicated, AlertZone, AlertZoneMissing, AlertBehind, AlertClocks, AlertCertificate, AlertHub,
	AlertBackup, AlertErasure, AlertVerification, AlertMigration, AlertConcentration, AlertVersions,
}

// Alert is something that a person should look at.
type Alert struct {
	Kind      string    `json:"kind"`
	Subject   string    `json:"subject"`   // the node or store concerned; several: how many
	Value     float64   `json:"value"`     // what was measured
	Threshold float64   `json:"threshold"` // from which on it is an alert
	Since     time.Time `json:"since"`
	Text      string    `json:"text"`             // what it means and what to do
	Run       string    `json:"run,omitempty"`    // the command that helps, with which Text ends
	Stores    []string  `json:"stores,omitempty"` // the first of several
}

// AlertsResponse is all alerts that are raised now, the worst first.
type AlertsResponse struct {
	Reply
	Alerts []Alert `json:"alerts"`
	// Thresholds says from which value on there is an alert, by kind.
	Thresholds map[string]float64 `json:"thresholds"`
	By         string             `json:"by"` // the node that watches the cluster; empty: none does now
}

// AlertEvent is published on es.cluster.event.alert.<kind> when an alert is raised or cleared.
type AlertEvent struct {
	Type  string    `json:"type"`
	ID    string    `json:"id"`
	Time  time.Time `json:"time"`
	State string    `json:"state"` // raised or cleared
	Alert
	By string `json:"by"`
}

// Types of the replies and events above.
const (
	TypeAlerts          = "io.quorate.v1.alerts_response"
	TypeAlertEvent      = "io.quorate.v1.alert_event"
	TypeLeadershipEvent = "io.quorate.v1.leadership_event"
	TypeBalance         = "io.quorate.v1.balance_response"
)

// Move is a leadership that is to go to another node.
type Move struct {
	Store string `json:"store"`
	From  string `json:"from"`
	To    string `json:"to"`
	Why   string `json:"why"`
}

// BalanceRequest asks for leaderships and replicas to be spread at once.
type BalanceRequest struct {
	Plan bool `json:"plan,omitempty"` // say which would move, and move none
}

// BalanceResponse says which leaderships and replicas move, or would.
type BalanceResponse struct {
	Reply
	Planned bool   `json:"planned,omitempty"`
	Moves   []Move `json:"moves"`
	// Homes counts the sleeping stores that get another home. Moves ends with up to 1,000 of them.
	Homes int `json:"homes,omitempty"`
	// Reason says why none moves now though some should; empty: nothing is in the way.
	Reason string `json:"reason,omitempty"`
	// Replicas counts the replicas that move. ReplicaMoves has the first 1,000 stores, and ReplicaReason
	// is their Reason.
	Replicas      int           `json:"replicas,omitempty"`
	ReplicaMoves  []ReplicaMove `json:"replica_moves,omitempty"`
	ReplicaReason string        `json:"replica_reason,omitempty"`
	ZoneRisks     []ZoneRisk    `json:"zone_risks,omitempty"` // that no move removes
}

// Values of ClusterSettings.Balance.
const (
	BalanceOn  = "on" // the default
	BalanceOff = "off"
)

// ClusterSettings are what a cluster has set. Zero values are the defaults.
type ClusterSettings struct {
	Balance string `json:"balance,omitempty"` // whether leaderships and replicas are spread over the nodes by themselves
	// BalanceAfterMS is how long a node must be up before it gets leaderships and replicas; a store
	// that has a new leader keeps it for twice as long. Default: five minutes.
	BalanceAfterMS int64 `json:"balance_after_ms,omitempty"`
	// Thresholds are the values from which on there is an alert, by kind.
	Thresholds map[string]float64 `json:"thresholds,omitempty"`
}

// BalanceAfter returns the time that holds.
func (s ClusterSettings) BalanceAfter() time.Duration {
	if s.BalanceAfterMS == 0 {
		return 5 * time.Minute
	}
	return time.Duration(s.BalanceAfterMS) * time.Millisecond
}

// LagText says for people how far a reader is behind.
func (n NodeInfo) LagText() string {
	lag := time.Duration(n.LagMS) * time.Millisecond
	switch {
	case lag == 0:
		return "no lag"
	case lag > 10*time.Second:
		lag = lag.Round(time.Second)
	}
	return lag.String() + " behind"
}
