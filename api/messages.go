package api

import (
	"time"
)

// Consistency of a read.
const (
	Linearizable = "linearizable" // sees every write acknowledged before the read began; the default; works on any node
	Local        = "local"        // reads this node's current state, without asking other nodes
)

// AppendRequest appends events atomically: all of them or none. Either the subject names the stream, or every
// event names its own.
type AppendRequest struct {
	Events []NewEvent `json:"events"` // 1 to 10,000 events, in the order in which they are written
	// ExpectedVersion is the version that the stream must have: its exact last version, -1 (must not exist), -2 (any,
	// the default) or -4 (must exist). An append to several streams uses Conditions instead.
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
	// Conditions lists up to MaxConditions conditions, which must all hold in the state before the append.
	Conditions []Condition `json:"conditions,omitempty"`
}

// HeaderIncarnation makes a write fail with ErrPositionUnknown unless the store has that incarnation. It is a header
// and no field, so that a node of 0.4.0 ignores it.
const HeaderIncarnation = "store-incarnation"

// HeaderHistory lists the History of each read from which a write's versions or positions were taken, separated by
// commas. The write fails with ErrPositionUnknown if the store has other events there by now.
const HeaderHistory = "store-history"

// NoHistory is a value of HeaderHistory that checks nothing. It only asks for the History in an append's reply.
const NoHistory = "none"

// AppendResponse is the result of an append.
type AppendResponse struct {
	Reply
	Store         string `json:"store,omitempty"`  // the store's name
	Stream        string `json:"stream,omitempty"` // the stream's name
	FirstVersion  uint64 `json:"first_version"`    // the version of the first appended event
	Version       uint64 `json:"version"`          // the version of the last appended event
	FirstPosition uint64 `json:"first_position"`   // the position of the first appended event
	Position      uint64 `json:"position"`         // the position of the last appended event
	// Duplicate is true if these event ids were already appended. The result is then that of the first append.
	Duplicate bool `json:"duplicate"`
	// History identifies the events up to Position. It is set only if the request has the header Store-History.
	History History `json:"history,omitempty"`
}

// AppendSeveralResponse is the result of an append over several streams.
type AppendSeveralResponse struct {
	Reply
	Store         string         `json:"store,omitempty"` // the store's name
	FirstPosition uint64         `json:"first_position"`  // the position of the first appended event
	Position      uint64         `json:"position"`        // the position of the last appended event
	Duplicate     bool           `json:"duplicate"`       // true if these event ids were already appended
	Results       []StreamResult `json:"results"`         // one result per stream, in the order of first appearance
	// History identifies the events up to Position. It is set only if the request has the header Store-History.
	History History `json:"history,omitempty"`
}

// StreamResult is the result for one stream of an append to several streams.
type StreamResult struct {
	Stream        string `json:"stream"`         // the stream's name
	FirstVersion  uint64 `json:"first_version"`  // the version of the append's first event in this stream
	Version       uint64 `json:"version"`        // the version of the append's last event in this stream
	FirstPosition uint64 `json:"first_position"` // the position of the append's first event in this stream
	Position      uint64 `json:"position"`       // the position of the append's last event in this stream
}

// Reply is the part every JSON reply has in common.
type Reply struct {
	Type  string `json:"type"`            // the kind of reply, such as TypeAppend
	Error *Error `json:"error,omitempty"` // what went wrong, if the request failed
	// Warning says why a request that has succeeded may not have done what its sender meant.
	Warning string `json:"warning,omitempty"`
}

// HeaderWarning repeats Reply.Warning.
const HeaderWarning = "Quorate-Warning"

// Caveat returns the reply's warning; "" when it has none.
func (r *Reply) Caveat() string { return r.Warning }

// Warn sets the warning.
func (r *Reply) Warn(warning string) { r.Warning = warning }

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

// ReadOptions are the options that every read accepts.
type ReadOptions struct {
	// Consistency is Linearizable (the default), which sees every acknowledged write, or Local, which reads the
	// answering node's state without asking other nodes.
	Consistency string `json:"consistency,omitempty"`
	MinPosition uint64 `json:"min_position,omitempty"` // the answering node must have applied this position first
}

// ReadStreamRequest reads one stream.
type ReadStreamRequest struct {
	ReadOptions
	From     *uint64 `json:"from,omitempty"`     // first version to return; default 0, or the last if Backward
	Limit    int     `json:"limit,omitempty"`    // the most events to return, 1 to 10,000; default 100
	Backward bool    `json:"backward,omitempty"` // return the newest first
	WaitMS   int     `json:"wait_ms,omitempty"`  // how long to wait for an event, 0 to MaxWait ms
	// FromTime skips events that happened before this time.
	FromTime *time.Time `json:"from_time,omitempty"`
	// NoIndex makes FromTime look at each event. Otherwise the end of a page can reveal times of other streams' events.
	NoIndex bool `json:"no_index,omitempty"`
	// Query filters the events by types and tags. Stream prefixes are not allowed here.
	Query *Query `json:"query,omitempty"`
	// Snapshot asks for the newest snapshot too. If From is nil, the events are those after the snapshot, so
	// one request loads an aggregate.
	Snapshot   bool    `json:"snapshot,omitempty"`
	SnapshotAt *uint64 `json:"snapshot_at,omitempty"` // with Snapshot: the newest one at or below this version
	// Incarnation is the store's incarnation at the time when the caller saved From. If the store does not
	// have the same events below From, the read is refused with ErrPositionUnknown.
	Incarnation uint64 `json:"incarnation,omitempty"`
}

// ReadAllRequest reads the store in position order, or what a query selects of it.
type ReadAllRequest struct {
	ReadOptions
	After    *uint64 `json:"after,omitempty"`    // start after this position; default 0, or the end if Backward
	Limit    int     `json:"limit,omitempty"`    // the most events to return, 1 to 10,000; default 100
	Backward bool    `json:"backward,omitempty"` // return the newest first
	WaitMS   int     `json:"wait_ms,omitempty"`  // how long to wait for an event, 0 to MaxWait ms
	Query    *Query  `json:"query,omitempty"`    // selects the events; if nil, all are returned
	// FromTime skips events that happened before this time.
	FromTime *time.Time `json:"from_time,omitempty"`
	// Incarnation is the store's incarnation at the time when the caller saved After. If the store does not
	// have the same events up to After, the read is refused with ErrPositionUnknown.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Erasures is the number of erasures that the last reply reported. If the store has more than that, the read
	// returns without waiting, so an erasure between two reads is noticed at once.
	Erasures *uint64 `json:"erasures,omitempty"`
	// Streams selects the events of these streams: names, or prefixes that end in *. The read then uses no index,
	// and reveals nothing of other streams but their share of the positions.
	Streams *NameSet `json:"streams,omitempty"`
	// WithHistory asks for the plain histories in a read with Streams, whose pages otherwise have ones that can only be
	// compared with each other. A token for some streams cannot set it.
	WithHistory bool `json:"with_history,omitempty"`
}

// ReadResponse is a page of events.
type ReadResponse struct {
	Reply
	Store string `json:"store,omitempty"` // the store's name
	// Incarnation is the store's incarnation. Positions and versions from another incarnation do not apply to it.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Continues repeats the request's Incarnation if the store has a different incarnation, but also has the events
	// that the caller has read so far.
	Continues uint64    `json:"continues,omitempty"`
	Stream    string    `json:"stream,omitempty"`   // the stream's name, if a stream was read
	Snapshot  *Snapshot `json:"snapshot,omitempty"` // the snapshot, if one was requested and exists
	Events    []Event   `json:"events"`             // the page's events; may be empty although End is false
	Next      uint64    `json:"next"`               // the From (stream) or After (all) of the next page
	End       bool      `json:"end"`                // true if no event came after this page when it was read
	// Scanned is set for a query. All events up to this position were examined, or down to it if Backward.
	Scanned      *uint64 `json:"scanned,omitempty"`
	LastVersion  *int64  `json:"last_version,omitempty"`  // the stream's last version, if a stream was read
	LastPosition uint64  `json:"last_position,omitempty"` // the position of the store's last event
	Erasures     uint64  `json:"erasures,omitempty"`      // in read.all and read.query: the number of erased streams
	Applied      uint64  `json:"applied"`                 // the Raft index that the answering node had applied
	// History identifies the events up to Next. Keep it with your position, and compare it with AfterHistory when you
	// resume. It is empty if unknown.
	History History `json:"history,omitempty"`
	// AfterHistory identifies the events up to the request's After or From. If it differs from the History that you
	// kept, the store has gone back in time. It is empty if unknown.
	AfterHistory History `json:"after_history,omitempty"`
	// Selection identifies the streams to which a token has limited a read.all or read.query over HTTP. A page with
	// another selection does not continue this one, since the earlier events of further streams would be missing.
	Selection string `json:"selection,omitempty"`
}

// StreamsRequest lists streams in name order.
type StreamsRequest struct {
	ReadOptions
	After  string `json:"after,omitempty"`  // continue after this name
	Prefix string `json:"prefix,omitempty"` // only names with this prefix
	Limit  int    `json:"limit,omitempty"`  // the most streams to return, 1 to 10,000; default 100
}

// StreamInfo describes one stream.
type StreamInfo struct {
	Name    string `json:"name"`    // the stream's name
	Events  uint64 `json:"events"`  // the number of events that readers can see
	Version int64  `json:"version"` // the version of the stream's last event
}

// StreamsResponse is a page of streams.
type StreamsResponse struct {
	Reply
	Store   string       `json:"store,omitempty"` // the store's name
	Streams []StreamInfo `json:"streams"`         // the streams that exist, in name order
	Next    string       `json:"next,omitempty"`  // the After of the next page
	End     bool         `json:"end"`             // true if no stream comes after this page
	Applied uint64       `json:"applied"`         // the Raft index that the answering node had applied
}

// InfoRequest asks for information about a store.
type InfoRequest struct {
	ReadOptions
	// At is the position whose history is wanted, or 0 for the last position. A node of 0.4.0 refuses the field.
	At uint64 `json:"at,omitempty"`
}

// StoreInfoResponse describes a store as the serving node sees it.
type StoreInfoResponse struct {
	Reply
	Store        string   `json:"store,omitempty"`   // the store's name
	Incarnation  uint64   `json:"incarnation"`       // the store's incarnation, which grows when its name is reused
	Leader       string   `json:"leader"`            // the leader's node name; empty while there is none
	Term         uint64   `json:"term"`              // the store's Raft term
	Asleep       bool     `json:"asleep,omitempty"`  // true if closed until its next write; it wakes at Leader
	Node         string   `json:"node"`              // the node that answered
	Members      []string `json:"members"`           // the names of the nodes that have a voting replica
	Readers      []string `json:"readers,omitempty"` // nodes whose replicas never vote
	Streams      uint64   `json:"streams"`           // the number of streams ever written, including deleted ones
	Events       uint64   `json:"events"`            // the number of events ever appended, including deleted ones
	LastPosition uint64   `json:"last_position"`     // the position of the store's last event
	DiskBytes    int64    `json:"disk_bytes"`        // size of this node's replica, without the shared log
	// Bytes is the part of DiskBytes that is in use, plus data that is yet to be written. The store's limit
	// Limits.MaxBytes applies to it.
	Bytes  int64  `json:"bytes"`
	Limits Limits `json:"limits,omitzero"` // the store's own limits
	// Restoring is true while a backup is being restored. Meanwhile the store refuses other requests, except read.info
	// and read.backup.
	Restoring bool   `json:"restoring,omitempty"`
	Applied   uint64 `json:"applied"` // the Raft index that the answering node had applied
	// History identifies the events up to the request's At. It is empty if At is beyond LastPosition.
	History History `json:"history,omitempty"`
}

// Marshal encodes v as JSON without escaping HTML characters, so that event data comes back as it
// was sent.
func Marshal(v any) ([]byte, error) { return marshal(v) }

// Unmarshal decodes one JSON object strictly. An empty payload equals {}. Unknown fields, wrong types,
// strings that are not Unicode and trailing text are refused with an error that names them. v may hold on to
// slices of the payload.
func Unmarshal(payload []byte, v any) *Error { return unmarshal(payload, v) }
