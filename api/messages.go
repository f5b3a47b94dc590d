package api

import (
	"encoding/json"
	"strings"
	"time"
)

// Consistency of a read.
const (
	Linearizable = "linearizable" // sees every write acknowledged before the read began; the default; works on any node
	Local        = "local"        // this node's state as it is, no network
)

// AppendRequest appends events atomically: all of them or none. The subject names one stream, or
// none, and then every event names its own.
type AppendRequest struct {
	Events          []NewEvent  `json:"events"`
	ExpectedVersion *int64      `json:"expected_version,omitempty"` // of the one stream: n exact, -1 must not exist, -2 any (default), -4 must exist
	Conditions      []Condition `json:"conditions,omitempty"`       // at most MaxConditions; all must hold in the state before the append
}

// AppendResponse is the result of an append.
type AppendResponse struct {
	Reply
	Store         string `json:"store,omitempty"`
	Stream        string `json:"stream,omitempty"`
	FirstVersion  uint64 `json:"first_version"`
	Version       uint64 `json:"version"` // of the last event
	FirstPosition uint64 `json:"first_position"`
	Position      uint64 `json:"position"`  // of the last event
	Duplicate     bool   `json:"duplicate"` // the same event ids were appended before; this is that append's result
}

// AppendSeveralResponse is the result of an append over several streams.
type AppendSeveralResponse struct {
	Reply
	Store         string         `json:"store,omitempty"`
	FirstPosition uint64         `json:"first_position"`
	Position      uint64         `json:"position"` // of the last event
	Duplicate     bool           `json:"duplicate"`
	Results       []StreamResult `json:"results"` // a stream each, in the order in which the request first names them
}

// StreamResult is where an append over several streams left one of them.
type StreamResult struct {
	Stream        string `json:"stream"`
	FirstVersion  uint64 `json:"first_version"`
	Version       uint64 `json:"version"`        // of the append's last event in this stream
	FirstPosition uint64 `json:"first_position"` // of the append's first event in this stream
	Position      uint64 `json:"position"`       // of the last one
}

// Reply is the part every JSON reply has in common.
type Reply struct {
	Type  string `json:"type"`
	Error *Error `json:"error,omitempty"`
}

// Failure returns the reply's error; nil when it has none.
func (r *Reply) Failure() *Error { return r.Error }

// Types of replies and published messages.
const (
	TypeAppend         = "io.quorate.v1.append_response"
	TypeAppends        = "io.quorate.v1.appends_response"
	TypeRead           = "io.quorate.v1.read_response"
	TypeSnapshotPut    = "io.quorate.v1.snapshot_put_response"
	TypeSnapshotDelete = "io.quorate.v1.snapshot_delete_response"
	TypeSnapshot       = "io.quorate.v1.snapshot_response"
	TypeSnapshots      = "io.quorate.v1.snapshots_response"
	TypeStreams        = "io.quorate.v1.streams_response"
	TypeStoreInfo      = "io.quorate.v1.store_info_response"
	TypeConfigPut      = "io.quorate.v1.config_put_response"
	TypeConfigDelete   = "io.quorate.v1.config_delete_response"
	TypeConfigGet      = "io.quorate.v1.config_get_response"
	TypeConfigList     = "io.quorate.v1.config_list_response"
	TypeUser           = "io.quorate.v1.user_response"
	TypeUsers          = "io.quorate.v1.users_response"
	TypeWhoami         = "io.quorate.v1.whoami_response"
	TypeAuth           = "io.quorate.v1.auth_response"
	TypeConfigEvent    = "io.quorate.v1.config_event"
	TypeClusterInfo    = "io.quorate.v1.cluster_info_response"
	TypeHealth         = "io.quorate.v1.health_response"
	TypeLeaders        = "io.quorate.v1.leaders_response"
	TypeTransfer       = "io.quorate.v1.transfer_response"
	TypeMember         = "io.quorate.v1.member_response"
	TypeLeaderEvent    = "io.quorate.v1.leader_event"
	TypeMemberEvent    = "io.quorate.v1.member_event"
	TypeError          = "io.quorate.v1.error_response"
)

// ReadOptions are what every read takes.
type ReadOptions struct {
	Consistency string `json:"consistency,omitempty"`  // Linearizable (default) or Local
	MinPosition uint64 `json:"min_position,omitempty"` // the serving node must have applied this position first
}

// ReadStreamRequest reads one stream.
type ReadStreamRequest struct {
	ReadOptions
	From     *uint64 `json:"from,omitempty"`     // first version given; default 0, or the last one when backward
	Limit    int     `json:"limit,omitempty"`    // events, 1 to 10,000; default 100
	Backward bool    `json:"backward,omitempty"` // newest first
	WaitMS   int     `json:"wait_ms,omitempty"`  // 0 to 60,000: wait so long for at least one event
	// FromTime leaves out what happened before.
	FromTime *time.Time `json:"from_time,omitempty"`
	// Query leaves out what it does not select, by types and tags: it has no stream prefixes here.
	Query *Query `json:"query,omitempty"`
	// Snapshot asks for the newest snapshot too. When From is left out, the events are those behind
	// it: an aggregate in one request.
	Snapshot   bool    `json:"snapshot,omitempty"`
	SnapshotAt *uint64 `json:"snapshot_at,omitempty"` // with Snapshot: the newest that is not above this version
	// Incarnation is that of the store in which From was remembered. If the versions below From are
	// not those that the store has, the read is refused with ErrPositionUnknown.
	Incarnation uint64 `json:"incarnation,omitempty"`
}

// ReadAllRequest reads the store in position order, or what a query selects of it.
type ReadAllRequest struct {
	ReadOptions
	After    *uint64 `json:"after,omitempty"` // exclusive; default 0, or the end when backward
	Limit    int     `json:"limit,omitempty"`
	Backward bool    `json:"backward,omitempty"`
	WaitMS   int     `json:"wait_ms,omitempty"`
	Query    *Query  `json:"query,omitempty"` // left out: everything
	// FromTime leaves out what happened before.
	FromTime *time.Time `json:"from_time,omitempty"`
	// Incarnation is that of the store in which After was remembered. If the events up to After are
	// not those that the store has, the read is refused with ErrPositionUnknown.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Erasures is that of the last reply. The read does not wait if the store has more, so an erasure
	// between two reads is noticed at once. A node of 0.3.0 refuses the field with ErrBadRequest.
	Erasures *uint64 `json:"erasures,omitempty"`
}

// ReadResponse is a page of events.
type ReadResponse struct {
	Reply
	Store        string    `json:"store,omitempty"`
	Incarnation  uint64    `json:"incarnation,omitempty"` // of the store: another one's positions and versions say nothing about this one's
	Continues    uint64    `json:"continues,omitempty"`   // the incarnation that was asked for, when it is another one and what was read of it is in this store too
	Stream       string    `json:"stream,omitempty"`
	Snapshot     *Snapshot `json:"snapshot,omitempty"` // when it was asked for and there is one
	Events       []Event   `json:"events"`
	Next         uint64    `json:"next"`                    // from (stream) or after (all) of the page that follows
	End          bool      `json:"end"`                     // nothing lay beyond this page when it was read
	Scanned      *uint64   `json:"scanned,omitempty"`       // of a query: everything up to this position was looked at; backward: down to it
	LastVersion  *int64    `json:"last_version,omitempty"`  // of the stream, when one was read
	LastPosition uint64    `json:"last_position,omitempty"` // of the store
	Erasures     uint64    `json:"erasures,omitempty"`      // of all and query: how many streams of the store were erased
	Applied      uint64    `json:"applied"`                 // Raft index the serving node had applied
}

// StreamsRequest lists streams in name order.
type StreamsRequest struct {
	ReadOptions
	After  string `json:"after,omitempty"`  // exclusive name to go on from
	Prefix string `json:"prefix,omitempty"` // only names that begin so
	Limit  int    `json:"limit,omitempty"`  // 1 to 10,000; default 100
}

// StreamInfo describes one stream.
type StreamInfo struct {
	Name    string `json:"name"`
	Events  uint64 `json:"events"`
	Version int64  `json:"version"` // of the last event
}

// StreamsResponse is a page of streams.
type StreamsResponse struct {
	Reply
	Store   string       `json:"store,omitempty"`
	Streams []StreamInfo `json:"streams"`
	Next    string       `json:"next,omitempty"` // after of the page that follows
	End     bool         `json:"end"`
	Applied uint64       `json:"applied"`
}

// InfoRequest asks what a store is.
type InfoRequest struct{ ReadOptions }

// StoreInfoResponse describes a store as the serving node sees it.
type StoreInfoResponse struct {
	Reply
	Store        string   `json:"store,omitempty"`
	Incarnation  uint64   `json:"incarnation"`
	Leader       string   `json:"leader"` // node name; empty while there is none
	Term         uint64   `json:"term"`
	Asleep       bool     `json:"asleep,omitempty"` // the store is closed until its next write; Leader is where it will wake
	Node         string   `json:"node"`             // the node that answered
	Members      []string `json:"members"`
	Readers      []string `json:"readers,omitempty"` // nodes whose replicas never vote
	Streams      uint64   `json:"streams"`
	Events       uint64   `json:"events"`
	LastPosition uint64   `json:"last_position"`
	DiskBytes    int64    `json:"disk_bytes"` // that this node's replica takes on disk, without the shared log
	Bytes        int64    `json:"bytes"`      // of disk_bytes what is in use, and what is to be written yet; limits.max_bytes is about this
	Limits       Limits   `json:"limits,omitzero"`
	Restoring    bool     `json:"restoring,omitempty"` // a backup is being restored; the store takes nothing else and answers no other reads
	Applied      uint64   `json:"applied"`
}

// StoreOptions are a store's options. A put replaces all of them.
type StoreOptions struct {
	Description string `json:"description,omitempty"` // free text, at most MaxDescription bytes
	Limits      Limits `json:"limits,omitzero"`
	// Replicas is how many nodes have a replica; left out: as many as the cluster's other stores.
	Replicas int `json:"replicas,omitempty"`
	// Nodes names the nodes that have a replica; left out: the cluster chooses.
	Nodes NodeNames `json:"nodes,omitempty"`
	// Leaders names the nodes that are to lead the store, the first one first, when they can.
	Leaders NodeNames `json:"leaders,omitempty"`
	// Readers names the nodes that have a further replica, which never votes.
	Readers NodeNames `json:"readers,omitempty"`
}

// NodeNames are names of nodes, joined by commas; in JSON they are an array. So options can be
// compared.
type NodeNames string

// List returns the names.
func (n NodeNames) List() []string {
	if n == "" {
		return nil
	}
	return strings.Split(string(n), ",")
}

// MarshalJSON implements json.Marshaler.
func (n NodeNames) MarshalJSON() ([]byte, error) { return json.Marshal(n.List()) }

// UnmarshalJSON implements json.Unmarshaler.
func (n *NodeNames) UnmarshalJSON(raw []byte) error {
	var names []string
	if err := json.Unmarshal(raw, &names); err != nil {
		return err
	}
	*n = NodeNames(strings.Join(names, ","))
	return nil
}

// SameAs names a store that a backup was taken from: its events up to the position are also those of
// the store that the backup was restored into.
type SameAs struct {
	Incarnation uint64 `json:"incarnation"`
	Position    uint64 `json:"position"`
}

// ConfigPutRequest creates a store or changes its options.
type ConfigPutRequest struct {
	Options         *StoreOptions `json:"options,omitempty"`
	ExpectedVersion *int64        `json:"expected_version,omitempty"` // of the record; -1: the store must not exist
	// SameAs is of a store that is created to restore a backup into it. It gets a higher incarnation
	// than these have.
	SameAs []SameAs `json:"same_as,omitempty"`
}

// ConfigDeleteRequest drops a store.
type ConfigDeleteRequest struct {
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
}

// ConfigPutResponse is the result of a put or delete.
type ConfigPutResponse struct {
	Reply
	Store       string `json:"store,omitempty"`
	Version     uint64 `json:"version"`     // of the record
	Incarnation uint64 `json:"incarnation"` // numbers the stores that have had the name
	Created     bool   `json:"created,omitempty"`
	Deleted     bool   `json:"deleted,omitempty"`
	Leader      string `json:"leader,omitempty"` // who serves the store, after a create
}

// StoreRecord is what the config store keeps of a store.
type StoreRecord struct {
	Store       string       `json:"store"`
	ID          uint64       `json:"id"` // position of the record's creation; unique forever
	Version     uint64       `json:"version"`
	Incarnation uint64       `json:"incarnation"`
	SameAs      []SameAs     `json:"same_as,omitempty"` // of a store that was created to restore a backup into it
	Options     StoreOptions `json:"options"`
	Members     []string     `json:"members"`           // server ids: name~disk
	Readers     []string     `json:"readers,omitempty"` // the same of replicas that never vote
	Created     time.Time    `json:"created"`
	Updated     time.Time    `json:"updated"`
}

// ConfigGetResponse is one record.
type ConfigGetResponse struct {
	Reply
	*StoreRecord
	Applied uint64 `json:"applied"`
}

// ConfigListRequest asks for the records of all stores, or for a page of them.
type ConfigListRequest struct {
	ReadOptions
	After string `json:"after,omitempty"` // exclusive name to go on from
	Limit int    `json:"limit,omitempty"` // 0: as many as a message holds
	// Contains leaves out the stores that do not have it in their names, in letters of either case.
	Contains string `json:"contains,omitempty"`
}

// ConfigListResponse is all records, in name order, or a page of them.
type ConfigListResponse struct {
	Reply
	Stores  []StoreRecord `json:"stores"`
	Next    string        `json:"next,omitempty"` // after of the page that follows; empty: there is none
	Applied uint64        `json:"applied"`
	// Position is that of the last change that the records show: read.changes goes on behind it.
	Position uint64 `json:"position,omitempty"`
}

// ConfigEvent is a change of a record. It is published on es.config.event.<store>, and read.history
// and read.changes give it.
type ConfigEvent struct {
	Type        string    `json:"type"`
	ID          string    `json:"id"`
	Time        time.Time `json:"time"`
	Kind        string    `json:"kind"` // created, updated, deleted
	Store       string    `json:"store"`
	Version     uint64    `json:"version"`
	Incarnation uint64    `json:"incarnation"`

	Position uint64        `json:"position,omitempty"` // among the changes of all records: read.changes goes on behind it
	Options  *StoreOptions `json:"options,omitempty"`  // as they are from then on; not of a deletion
	On       []string      `json:"on,omitempty"`       // names of the nodes that have a replica from then on
	// RequestID is the id of the submission or transaction that made the change.
	RequestID string `json:"request_id,omitempty"`
	// More counts the changes of the same transaction that follow.
	More int `json:"more,omitempty"`
	// Erased is the incarnation up to which the change erases the stores of the name. Kind is then
	// deleted, also if the store was deleted before, or updated if a later store has the name.
	Erased uint64 `json:"erased,omitempty"`
}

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
	// AcceptLoss lets replace, or remove with Lost, give up a disk without which some stores never
	// have a majority again.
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
	// Ends counts the stores that the change leaves without a majority for good. Ended names the
	// first thousand of them.
	Ends  int      `json:"ends,omitempty"`
	Ended []string `json:"ended,omitempty"`
	// Spreads counts the replicas that move later, to spread them. ZoneRisks are those that remain then.
	Spreads   int        `json:"spreads,omitempty"`
	ZoneRisks []ZoneRisk `json:"zone_risks,omitempty"`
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

// Marshal encodes v as JSON without escaping HTML characters, so that event data comes back as it
// was sent.
func Marshal(v any) ([]byte, error) { return marshal(v) }

// Unmarshal decodes one JSON object strictly: an empty payload equals {}, unknown fields, wrong
// types and trailing text are refused with a sentence that names them. v may hold on to slices of
// the payload.
func Unmarshal(payload []byte, v any) *Error { return unmarshal(payload, v) }
