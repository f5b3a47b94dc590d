package api

import "time"

// Revision numbers the changes of the leadership table, the cluster's single record of which node leads each store.
type Revision struct {
	Term uint64 `json:"term"` // the term of the node that numbers the changes
	N    uint64 `json:"n"`    // the number of the change within that term, from 1
}

// LeadersRequest asks which node leads each store.
type LeadersRequest struct {
	// After selects only the entries that have changed since this revision. If the revision is not known any
	// more, the whole table is returned.
	After *Revision `json:"after,omitempty"`
	// WaitMS is how long to wait for a change after the revision, 0 to MaxWait ms.
	WaitMS     int    `json:"wait_ms,omitempty"`
	AfterStore string `json:"after_store,omitempty"` // continue the whole table after this store's name
	Limit      int    `json:"limit,omitempty"`       // the most stores on a page; 0 means as many as fit into a message
	// Awake omits stores that are asleep or stranded from the whole table. A list of changes still includes
	// stores that fall asleep.
	Awake bool `json:"awake,omitempty"`
	// Store selects only this store.
	Store string `json:"store,omitempty"`
}

// LeadershipEvent is published on es.cluster.event.leadership.<store> for each change of the leadership
// table, by the node that numbers the changes.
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
	AlertNoLeader        = "no_leader"        // a store has had no leader for a while
	AlertUnderReplicated = "under_replicated" // a store has fewer replicas than it should
	AlertDamaged         = "replica_damaged"  // a replica is damaged and has been taken out of use
	AlertNodeLost        = "node_lost"        // a node has been silent for a long time
	AlertDisk            = "disk_nearly_full"
	AlertBehind          = "replica_behind"  // a follower is far behind its leader
	AlertVersions        = "versions"        // nodes have run different builds for a long time
	AlertFull            = "disk_full"       // a node's data disk is below its reserve
	AlertDiffering       = "replicas_differ" // replicas of a store hold different events, and no majority agrees
	AlertTrouble         = "not_serving"     // a node cannot serve, as when another node uses its disk
	AlertClocks          = "clock_wrong"
	AlertCertificate     = "certificate_ends"
	AlertHub             = "hub_lost"          // a node has no connection to the hub whose clients it should serve
	AlertBackup          = "backup_late"       // a store lacks a backup that is expected
	AlertVerification    = "verification_late" // a node's background verification of its replicas is overdue
	AlertErasure         = "erasure_owed"      // a view, a feed or a subscription has not acknowledged an erasure
	AlertFollower        = "follower_silent"   // a consumer, a view or a feed of a pattern has stopped reporting
	AlertZone            = "zone_at_risk"      // the loss of a zone would stop stores
	AlertZoneMissing     = "zone_missing"      // a node was started without the zone that it is in
)

// AlertKinds are all kinds, the worst first.
var AlertKinds = []string{
	AlertNoLeader, AlertFull, AlertDiffering, AlertDamaged, AlertDisk, AlertNodeLost, AlertTrouble,
	AlertUnderReplicated, AlertZone, AlertZoneMissing, AlertBehind, AlertClocks, AlertCertificate, AlertHub,
	AlertBackup, AlertErasure, AlertFollower, AlertVerification, AlertMigration, AlertConcentration, AlertVersions,
}

// Alert is something that a person should look at.
type Alert struct {
	Kind      string    `json:"kind"`             // the kind of alert, such as AlertNoLeader or AlertDisk
	Subject   string    `json:"subject"`          // the node or store concerned; if several, their number
	Value     float64   `json:"value"`            // what was measured
	Threshold float64   `json:"threshold"`        // the value at which the alert is raised
	Since     time.Time `json:"since"`            // when the problem began
	Text      string    `json:"text"`             // what it means and what to do
	Run       string    `json:"run,omitempty"`    // a command that helps; Text ends with it
	Stores    []string  `json:"stores,omitempty"` // the first few stores, if several are concerned
}

// AlertsResponse is all alerts that are raised now, the worst first.
type AlertsResponse struct {
	Reply
	Alerts     []Alert            `json:"alerts"`     // the raised alerts, the worst first
	Thresholds map[string]float64 `json:"thresholds"` // the value at which an alert is raised, by kind
	By         string             `json:"by"`         // the node that watches the cluster; empty if none does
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

// Move is a planned transfer of a store's leadership to another node.
type Move struct {
	Store string `json:"store"` // the store's name
	From  string `json:"from"`  // the node that leads the store now
	To    string `json:"to"`    // the node that is to lead it
	Why   string `json:"why"`   // the reason for the move, for people
}

// BalanceRequest asks for leaderships and replicas to be spread at once.
type BalanceRequest struct {
	Plan bool `json:"plan,omitempty"` // only report what would move
}

// BalanceResponse says which leaderships and replicas move, or would.
type BalanceResponse struct {
	Reply
	Planned bool   `json:"planned,omitempty"` // true if the request asked for a plan, and nothing was moved
	Moves   []Move `json:"moves"`             // the transfers of leadership
	// Homes counts the sleeping stores that are assigned another node to wake at. Up to 1,000 of them are
	// listed at the end of Moves.
	Homes int `json:"homes,omitempty"`
	// Reason explains why no leadership moves now although some should. It is empty if nothing prevents the moves.
	Reason       string        `json:"reason,omitempty"`
	Replicas     int           `json:"replicas,omitempty"`      // the number of replicas that move
	ReplicaMoves []ReplicaMove `json:"replica_moves,omitempty"` // the moves of replicas, for the first 1,000 stores
	// ReplicaReason explains why no replica moves now although some should.
	ReplicaReason string     `json:"replica_reason,omitempty"`
	ZoneRisks     []ZoneRisk `json:"zone_risks,omitempty"` // zones whose loss would stop stores even after all moves
}

// Values of ClusterSettings.Balance.
const (
	BalanceOn  = "on" // the default
	BalanceOff = "off"
)

// ClusterSettings are the settings of a cluster. Zero values mean the defaults.
type ClusterSettings struct {
	Balance string `json:"balance,omitempty"` // whether leaderships and replicas are spread automatically
	// BalanceAfterMS is how long a node must be up before it gets leaderships and replicas; a store
	// that has a new leader keeps it for twice as long. Default: five minutes.
	BalanceAfterMS int64 `json:"balance_after_ms,omitempty"`
	// Thresholds has, for each kind, the value at which an alert is raised.
	Thresholds map[string]float64 `json:"thresholds,omitempty"`
}

// BalanceAfter returns BalanceAfterMS as a duration, or the default if it is 0.
func (s ClusterSettings) BalanceAfter() time.Duration {
	if s.BalanceAfterMS == 0 {
		return 5 * time.Minute
	}
	return time.Duration(s.BalanceAfterMS) * time.Millisecond
}

// LagText describes a reader's lag for people.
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
