package api

import (
	"encoding/json"
	"errors"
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
	Store  string    `json:"store"`            // the store's name
	Put    *StorePut `json:"put,omitempty"`    // create the store or change its options
	Delete bool      `json:"delete,omitempty"` // delete the store, instead of Put
	// ExpectedVersion is the version that the store's record must have; -1 means that the store must not exist.
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
}

// StorePut creates a store or changes its options.
type StorePut struct {
	Options *StoreOptions `json:"options,omitempty"` // if given, replaces all of the store's options
	SameAs  []SameAs      `json:"same_as,omitempty"` // for a restore: the stores that the backup was taken from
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
		if max(len(s.Cluster), len(s.Store)) > MaxStoreName {
			return ErrTooLarge.With("same_as[%d]: cluster and store have at most %d bytes each", i, MaxStoreName)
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
	Changes []StoreChange `json:"changes"` // 1 to MaxStoreChanges changes, each of a different store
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
	Store       string `json:"store"`       // the store's name
	Kind        string `json:"kind"`        // "created", "updated" or "deleted"
	Version     uint64 `json:"version"`     // the record's version after the change
	Incarnation uint64 `json:"incarnation"` // the store's incarnation, which grows when its name is reused
}

// ConfigTxnResponse is the result of a transaction.
type ConfigTxnResponse struct {
	Reply
	RequestID string         `json:"request_id,omitempty"` // the id that the request gave
	Position  uint64         `json:"position"`             // the position of the last change in the config store
	Changes   []ChangedStore `json:"changes"`              // the changed records, in the order of the request
}

// ConfigSubmitPutRequest is a ConfigPutRequest that one node accepts at once, and passes to the leader later.
type ConfigSubmitPutRequest struct {
	ConfigPutRequest
	RequestID string `json:"request_id,omitempty"` // the submission's id, which makes a retry safe; generated if empty
}

// ConfigSubmitDeleteRequest is a ConfigDeleteRequest that one node accepts at once, and passes to the leader
// later.
type ConfigSubmitDeleteRequest struct {
	ConfigDeleteRequest
	RequestID string `json:"request_id,omitempty"` // the submission's id, which makes a retry safe; generated if empty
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
	Submission  string  `json:"submission"`            // the submission's id
	State       string  `json:"state,omitempty"`       // SubmissionWaiting, SubmissionDone or SubmissionRefused
	Store       string  `json:"store,omitempty"`       // the store that the submission changes
	Version     *uint64 `json:"version,omitempty"`     // once done: the version of the store's record
	Incarnation uint64  `json:"incarnation,omitempty"` // once done: the store's incarnation
	Position    uint64  `json:"position,omitempty"`    // once done: the change's position in the config store
	// Changes is set instead of Store, Version and Incarnation if the id belongs to a transaction.
	Changes  []ChangedStore `json:"changes,omitempty"`
	Node     string         `json:"node,omitempty"`    // unless done: the node that has the submission
	Accepted time.Time      `json:"accepted,omitzero"` // unless done: when a node accepted the submission
	Reason   *Error         `json:"reason,omitempty"`  // why the submission was refused, or is still waiting
}

// ConfigHistoryRequest reads the changes of one record.
type ConfigHistoryRequest struct {
	ReadOptions
	From     *uint64 `json:"from,omitempty"`     // first version to return; default 0, or the last if Backward
	Limit    int     `json:"limit,omitempty"`    // the most changes to return, 1 to 10,000; default 100
	Backward bool    `json:"backward,omitempty"` // return the newest first
}

// ConfigHistoryResponse is a page of a record's changes.
type ConfigHistoryResponse struct {
	Reply
	Store   string        `json:"store,omitempty"` // the store's name
	Changes []ConfigEvent `json:"changes"`         // the record's changes, in the requested order
	Next    uint64        `json:"next"`            // the From of the next page
	End     bool          `json:"end"`             // true if no change comes after this page
	Applied uint64        `json:"applied"`         // the Raft index that the answering node had applied
}

// ConfigChangesRequest reads, in position order, the changes of the stores that the user has a role for.
type ConfigChangesRequest struct {
	ReadOptions
	After uint64 `json:"after,omitempty"` // start after this position of the config store
	// Limit is the most changes to return, 1 to 10,000; default 100. A transaction is never split.
	Limit  int `json:"limit,omitempty"`
	WaitMS int `json:"wait_ms,omitempty"` // how long to wait for a change, 0 to MaxWait ms
}

// ConfigChangesResponse is a page of changes.
type ConfigChangesResponse struct {
	Reply
	Changes []ConfigEvent `json:"changes"` // the changes in position order; may be empty although End is false
	Next    uint64        `json:"next"`    // the After of the next page
	End     bool          `json:"end"`     // true if no change comes after this page
	Applied uint64        `json:"applied"` // the Raft index that the answering node had applied
}

// StoreOptions are a store's options. A put replaces all of them.
type StoreOptions struct {
	Description string `json:"description,omitempty"` // free text, at most MaxDescription bytes
	Limits      Limits `json:"limits,omitzero"`       // limits on the store's size and appends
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
	if json.Unmarshal(raw, &names) != nil {
		return errors.New(`the options nodes, leaders and readers need an array of node names, such as ["n1"]`)
	}
	*n = NodeNames(strings.Join(names, ","))
	return nil
}

// SameAs names the store that a restored backup was taken from. Up to Position, that store and the restored
// one have the same events.
type SameAs struct {
	Incarnation uint64 `json:"incarnation"`       // the incarnation of the store that was backed up
	Position    uint64 `json:"position"`          // the position up to which both stores have the same events
	Cluster     string `json:"cluster,omitempty"` // the id of that store's cluster, if it is known
	Store       string `json:"store,omitempty"`   // that store's name, if it is known
}

// Matches reports whether both can name the same store and position.
func (s SameAs) Matches(other SameAs) bool {
	return s.Incarnation == other.Incarnation && s.Position == other.Position && s.MayName(other.Cluster, other.Store)
}

// MayName reports whether s names the cluster and the store, as far as those are known on both sides.
func (s SameAs) MayName(cluster, store string) bool {
	fits := func(a, b string) bool { return a == b || a == "" || b == "" }
	return fits(s.Cluster, cluster) && fits(s.Store, store)
}

// ConfigPutRequest creates a store or changes its options.
type ConfigPutRequest struct {
	Options *StoreOptions `json:"options,omitempty"` // if given, replaces all of the store's options
	// ExpectedVersion is the version that the store's record must have; -1 means that the store must not exist.
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
	// SameAs is set when a store is created to restore a backup into it. The store gets a higher incarnation
	// than any in the list.
	SameAs    []SameAs `json:"same_as,omitempty"`
	RequestID string   `json:"request_id,omitempty"` // makes a retry of the same request safe
}

// ConfigDeleteRequest drops a store.
type ConfigDeleteRequest struct {
	ExpectedVersion *int64 `json:"expected_version,omitempty"` // the version that the store's record must have
	RequestID       string `json:"request_id,omitempty"`       // makes a retry of the same request safe
}

// ConfigPutResponse is the result of a put or delete.
type ConfigPutResponse struct {
	Reply
	Store       string `json:"store,omitempty"`   // the store's name
	Version     uint64 `json:"version"`           // the version of the store's record
	Incarnation uint64 `json:"incarnation"`       // counts the stores that have had this name
	Created     bool   `json:"created,omitempty"` // true if the request created the store
	Deleted     bool   `json:"deleted,omitempty"` // true if the request deleted the store
	Leader      string `json:"leader,omitempty"`  // after a create: the node that serves the store
}

// StoreRecord is a store's record in the config store.
type StoreRecord struct {
	Store       string       `json:"store"`             // the store's name
	ID          uint64       `json:"id"`                // position of the record's creation; unique forever
	Version     uint64       `json:"version"`           // the record's version, which grows with each change
	Incarnation uint64       `json:"incarnation"`       // the store's incarnation, which grows when its name is reused
	SameAs      []SameAs     `json:"same_as,omitempty"` // the stores whose backup this one was created to restore
	Options     StoreOptions `json:"options"`           // the store's current options
	Members     []string     `json:"members"`           // the server ids (name~disk) of the voting replicas
	Readers     []string     `json:"readers,omitempty"` // server ids of the replicas that never vote
	Created     time.Time    `json:"created"`           // when the store was created
	Updated     time.Time    `json:"updated"`           // when the record last changed
}

// ConfigGetResponse is one record.
type ConfigGetResponse struct {
	Reply
	*StoreRecord
	Applied uint64 `json:"applied"` // the Raft index that the answering node had applied
}

// ConfigListRequest asks for the records of all stores, or for a page of them.
type ConfigListRequest struct {
	ReadOptions
	After string `json:"after,omitempty"` // continue after this name
	Limit int    `json:"limit,omitempty"` // the most records to return; 0 means as many as fit into a message
	// Contains selects only the stores whose names contain this text, ignoring case.
	Contains string `json:"contains,omitempty"`
}

// ConfigListResponse is all records, in name order, or a page of them.
type ConfigListResponse struct {
	Reply
	Stores  []StoreRecord `json:"stores"`         // the records of the stores that the user has a role for
	Next    string        `json:"next,omitempty"` // the After of the next page; empty on the last page
	Applied uint64        `json:"applied"`        // the Raft index that the answering node had applied
	// Position is the position of the last change that the records reflect. Pass it to read.changes to get
	// the later changes.
	Position uint64 `json:"position,omitempty"`
}

// ConfigEvent is a change of a record. It is published on es.config.event.<store>, and read.history and
// read.changes return it.
type ConfigEvent struct {
	Type        string    `json:"type"`        // always TypeConfigEvent
	ID          string    `json:"id"`          // the change's unique id
	Time        time.Time `json:"time"`        // when the change was made
	Kind        string    `json:"kind"`        // "created", "updated" or "deleted"
	Store       string    `json:"store"`       // the store's name
	Version     uint64    `json:"version"`     // the record's version after the change
	Incarnation uint64    `json:"incarnation"` // the store's incarnation, which grows when its name is reused

	Position uint64        `json:"position,omitempty"` // the position among the changes of all records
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
