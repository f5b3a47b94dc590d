package api

import (
	"encoding/json"
	"strings"
	"time"
)

// Types of the replies below.
const (
	TypeConfigTxn     = "io.quorate.v1.config_txn_response"
	TypeConfigHistory = "io.quorate.v1.config_history_response"
	TypeConfigChanges = "io.quorate.v1.config_changes_response"
	TypeSubmission    = "io.quorate.v1.submission_response"
)

// MaxStoreChanges bounds the changes of one transaction.
const MaxStoreChanges = 128

// StoreChange is a change of one store's record: Put or Delete.
type StoreChange struct {
	Store           string    `json:"store"`
	Put             *StorePut `json:"put,omitempty"`
	Delete          bool      `json:"delete,omitempty"`
	ExpectedVersion *int64    `json:"expected_version,omitempty"` // of the record; -1: the store must not exist
}

// StorePut creates a store or changes its options.
type StorePut struct {
	Options *StoreOptions `json:"options,omitempty"`
	SameAs  []SameAs      `json:"same_as,omitempty"` // as in ConfigPutRequest
}

// Limits of the SameAs list of a put.
const (
	MaxSameAs      = 16
	maxIncarnation = 1 << 53 // every JSON parser reads integers up to this exactly
)

func checkSameAs(same []SameAs) *Error {
	if len(same) > MaxSameAs {
		return ErrTooLarge.With("same_as names %d incarnations; at most %d are allowed; leave the oldest out",
			len(same), MaxSameAs)
	}
	for i, s := range same {
		if s.Incarnation == 0 || s.Incarnation >= maxIncarnation {
			return ErrBadRequest.With("same_as[%d]: incarnation %d is out of range; 1 to %d",
				i, s.Incarnation, maxIncarnation-1)
		}
	}
	return nil
}

// Check returns what is wrong with the change.
func (c *StoreChange) Check() *Error {
	if err := CheckStoreName(c.Store); err != nil {
		return err
	}
	if c.Delete == (c.Put != nil) {
		return ErrBadRequest.With("the change of store %s needs one of \"put\":{} and \"delete\":true", c.Store)
	}
	if c.Put == nil {
		return nil
	}
	if err := checkSameAs(c.Put.SameAs); err != nil {
		return err
	}
	if c.Put.Options != nil {
		return c.Put.Options.Check()
	}
	return nil
}

// ConfigTxnRequest changes the records of several stores, all or none.
type ConfigTxnRequest struct {
	Changes []StoreChange `json:"changes"`
	// RequestID makes the request idempotent. A request that is sent again with the same id is carried out
	// only once, and gets the first result.
	RequestID string `json:"request_id,omitempty"`
}

// Check returns what is wrong with the request.
func (r *ConfigTxnRequest) Check() *Error {
	if len(r.Changes) == 0 {
		return ErrBadRequest.With("changes is empty; a transaction needs at least one: " +
			"{\"changes\":[{\"store\":\"orders\",\"put\":{}}]}")
	}
	if len(r.Changes) > MaxStoreChanges {
		return ErrTooLarge.With("%d changes; at most %d go into one transaction; split it",
			len(r.Changes), MaxStoreChanges)
	}
	stores := make(map[string]int, len(r.Changes))
	for i := range r.Changes {
		c := &r.Changes[i]
		if err := c.Check(); err != nil {
			return err.With("changes[%d]: %s", i, err.Description)
		}
		if first, twice := stores[c.Store]; twice {
			return ErrBadRequest.With("changes[%d]: store %s is in changes[%d] already; "+
				"a transaction changes a store once", i, c.Store, first)
		}
		stores[c.Store] = i
	}
	if r.RequestID != "" {
		return CheckRequestID(r.RequestID)
	}
	return nil
}

// CheckRequestID returns nil if id is valid for a submission or a transaction. The rules are those of store names.
func CheckRequestID(id string) *Error {
	if err := checkStoreToken(id); err != nil {
		return ErrBadName.With("request_id %q: needs 1 to %d of A-Z a-z 0-9 _ -", id, MaxStoreName)
	}
	return nil
}

// ChangedStore is a record as a change has left it.
type ChangedStore struct {
	Store       string `json:"store"`
	Kind        string `json:"kind"`    // created, updated, deleted
	Version     uint64 `json:"version"` // of the record
	Incarnation uint64 `json:"incarnation"`
}

// ConfigTxnResponse is the result of a transaction.
type ConfigTxnResponse struct {
	Reply
	RequestID string         `json:"request_id,omitempty"`
	Position  uint64         `json:"position"` // of the last change
	Changes   []ChangedStore `json:"changes"`  // in the order of the request
}

// ConfigSubmitPutRequest is a ConfigPutRequest that one node accepts at once, and passes to the leader later.
type ConfigSubmitPutRequest struct {
	ConfigPutRequest
	RequestID string `json:"request_id,omitempty"` // becomes the submission's id; generated if empty
}

// ConfigSubmitDeleteRequest is a ConfigDeleteRequest that one node accepts at once, and passes to the leader
// later.
type ConfigSubmitDeleteRequest struct {
	ConfigDeleteRequest
	RequestID string `json:"request_id,omitempty"`
}

// States of a submission.
const (
	SubmissionWaiting = "waiting" // one node has saved it, and has yet to pass it to the leader
	SubmissionDone    = "done"    // the change is part of the configuration
	SubmissionRefused = "refused" // the change was not made and never will be; Reason says why
)

// SubmissionResponse reports the state of a submission.
type SubmissionResponse struct {
	Reply
	Submission string `json:"submission"` // its id
	State      string `json:"state,omitempty"`
	Store      string `json:"store,omitempty"`
	// Set if the submission is done.
	Version     *uint64 `json:"version,omitempty"` // of the record
	Incarnation uint64  `json:"incarnation,omitempty"`
	Position    uint64  `json:"position,omitempty"`
	// Changes is set instead of Store, Version and Incarnation if the id belongs to a transaction.
	Changes []ChangedStore `json:"changes,omitempty"`
	// Set if the submission is not done: the node that has it, when that node accepted it, and why it was
	// refused or is still waiting.
	Node     string    `json:"node,omitempty"`
	Accepted time.Time `json:"accepted,omitzero"`
	Reason   *Error    `json:"reason,omitempty"`
}

// ConfigHistoryRequest reads the changes of one record.
type ConfigHistoryRequest struct {
	ReadOptions
	From     *uint64 `json:"from,omitempty"`     // first version to return; default 0, or the last if Backward
	Limit    int     `json:"limit,omitempty"`    // changes, 1 to 10,000; default 100
	Backward bool    `json:"backward,omitempty"` // newest first
}

// ConfigHistoryResponse is a page of a record's changes.
type ConfigHistoryResponse struct {
	Reply
	Store   string        `json:"store,omitempty"`
	Changes []ConfigEvent `json:"changes"`
	Next    uint64        `json:"next"` // the From of the next page
	End     bool          `json:"end"`
	Applied uint64        `json:"applied"`
}

// ConfigChangesRequest reads, in position order, the changes of the stores that the user has a role for.
type ConfigChangesRequest struct {
	ReadOptions
	After  uint64 `json:"after,omitempty"`   // a position, exclusive
	Limit  int    `json:"limit,omitempty"`   // changes, 1 to 10,000; default 100; a transaction is never split
	WaitMS int    `json:"wait_ms,omitempty"` // 0 to 60,000: how long to wait for at least one change
}

// ConfigChangesResponse is a page of changes.
type ConfigChangesResponse struct {
	Reply
	Changes []ConfigEvent `json:"changes"`
	Next    uint64        `json:"next"` // the After of the next page
	End     bool          `json:"end"`
	Applied uint64        `json:"applied"`
}

// StoreOptions are a store's options. A put replaces all of them.
type StoreOptions struct {
	Description string `json:"description,omitempty"` // free text, at most MaxDescription bytes
	Limits      Limits `json:"limits,omitzero"`
	// Replicas is how many nodes have a replica. The default is the cluster's setting.
	Replicas int `json:"replicas,omitempty"`
	// Nodes names the nodes that have a replica. If it is empty, the cluster chooses them.
	Nodes NodeNames `json:"nodes,omitempty"`
	// Leaders names the nodes that should lead the store when they can, in order of preference.
	Leaders NodeNames `json:"leaders,omitempty"`
	// Readers names the nodes that have a further replica, which never votes.
	Readers NodeNames `json:"readers,omitempty"`
}

// NodeNames is a list of node names joined by commas, which keeps StoreOptions comparable. In JSON it is an array.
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

// SameAs names the store that a restored backup was taken from. Up to Position, that store and the restored
// one have the same events.
type SameAs struct {
	Incarnation uint64 `json:"incarnation"`
	Position    uint64 `json:"position"`
}

// ConfigPutRequest creates a store or changes its options.
type ConfigPutRequest struct {
	Options         *StoreOptions `json:"options,omitempty"`
	ExpectedVersion *int64        `json:"expected_version,omitempty"` // of the record; -1: the store must not exist
	// SameAs is set when a store is created to restore a backup into it. The store gets a higher incarnation
	// than any in the list.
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
	Incarnation uint64 `json:"incarnation"` // counts the stores that have had this name
	Created     bool   `json:"created,omitempty"`
	Deleted     bool   `json:"deleted,omitempty"`
	Leader      string `json:"leader,omitempty"` // after a create: the node that serves the store
}

// StoreRecord is a store's record in the config store.
type StoreRecord struct {
	Store       string       `json:"store"`
	ID          uint64       `json:"id"` // position of the record's creation; unique forever
	Version     uint64       `json:"version"`
	Incarnation uint64       `json:"incarnation"`
	SameAs      []SameAs     `json:"same_as,omitempty"` // set if the store was created to restore a backup into it
	Options     StoreOptions `json:"options"`
	Members     []string     `json:"members"`           // server ids: name~disk
	Readers     []string     `json:"readers,omitempty"` // server ids of the replicas that never vote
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
	After string `json:"after,omitempty"` // continue after this name
	Limit int    `json:"limit,omitempty"` // 0 means as many as fit into a message
	// Contains selects only the stores whose names contain this text, ignoring case.
	Contains string `json:"contains,omitempty"`
}

// ConfigListResponse is all records, in name order, or a page of them.
type ConfigListResponse struct {
	Reply
	Stores  []StoreRecord `json:"stores"`
	Next    string        `json:"next,omitempty"` // the After of the next page; empty on the last page
	Applied uint64        `json:"applied"`
	// Position is the position of the last change that the records reflect. Pass it to read.changes to get
	// the later changes.
	Position uint64 `json:"position,omitempty"`
}

// ConfigEvent is a change of a record. It is published on es.config.event.<store>, and read.history and
// read.changes return it.
type ConfigEvent struct {
	Type        string    `json:"type"`
	ID          string    `json:"id"`
	Time        time.Time `json:"time"`
	Kind        string    `json:"kind"` // created, updated, deleted
	Store       string    `json:"store"`
	Version     uint64    `json:"version"`
	Incarnation uint64    `json:"incarnation"`

	Position uint64        `json:"position,omitempty"` // among all records' changes; read.changes resumes after it
	Options  *StoreOptions `json:"options,omitempty"`  // the new options; nil for a deletion
	On       []string      `json:"on,omitempty"`       // nodes that have a replica after the change
	// RequestID is the id of the submission or transaction that made the change.
	RequestID string `json:"request_id,omitempty"`
	// More counts the changes of the same transaction that follow.
	More int `json:"more,omitempty"`
	// Erased is set if the change erases the stores of this name, and is the last incarnation that it erases.
	// Kind is then "deleted", even if the store was deleted earlier, or "updated" if a later store has the
	// name.
	Erased uint64 `json:"erased,omitempty"`
}
