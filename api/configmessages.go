package api

import "time"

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

// Bounds of what a put says of the stores that a backup comes from.
const (
	MaxSameAs      = 16
	maxIncarnation = 1 << 53 // what every JSON parser reads exactly
)

func checkSameAs(same []SameAs) *Error {
	if len(same) > MaxSameAs {
		return ErrTooLarge.With("same_as names %d incarnations; at most %d are allowed; leave the oldest out", len(same), MaxSameAs)
	}
	for i, s := range same {
		if s.Incarnation == 0 || s.Incarnation >= maxIncarnation {
			return ErrBadRequest.With("same_as[%d]: incarnation %d is out of range; 1 to %d", i, s.Incarnation, maxIncarnation-1)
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
	// RequestID names the request: sent again with the same one, it is carried out once and gets
	// the first result.
	RequestID string `json:"request_id,omitempty"`
}

// Check returns what is wrong with the request.
func (r *ConfigTxnRequest) Check() *Error {
	if len(r.Changes) == 0 {
		return ErrBadRequest.With("changes is empty; a transaction needs at least one: {\"changes\":[{\"store\":\"orders\",\"put\":{}}]}")
	}
	if len(r.Changes) > MaxStoreChanges {
		return ErrTooLarge.With("%d changes; at most %d go into one transaction; split it", len(r.Changes), MaxStoreChanges)
	}
	stores := make(map[string]int, len(r.Changes))
	for i := range r.Changes {
		c := &r.Changes[i]
		if err := c.Check(); err != nil {
			return err.With("changes[%d]: %s", i, err.Description)
		}
		if first, twice := stores[c.Store]; twice {
			return ErrBadRequest.With("changes[%d]: store %s is in changes[%d] already; a transaction changes a store once", i, c.Store, first)
		}
		stores[c.Store] = i
	}
	if r.RequestID != "" {
		return CheckRequestID(r.RequestID)
	}
	return nil
}

// CheckRequestID returns nil when id may name a submission or a transaction: the grammar of store
// names.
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

// ConfigSubmitPutRequest is a put that is accepted now and delivered later.
type ConfigSubmitPutRequest struct {
	ConfigPutRequest
	RequestID string `json:"request_id,omitempty"` // becomes the submission's id; left out: one is drawn
}

// ConfigSubmitDeleteRequest is a delete that is accepted now and delivered later.
type ConfigSubmitDeleteRequest struct {
	ConfigDeleteRequest
	RequestID string `json:"request_id,omitempty"`
}

// States of a submission.
const (
	SubmissionWaiting = "waiting" // one node has it on its disk
	SubmissionDone    = "done"    // it is written
	SubmissionRefused = "refused" // it was not written and never will be; Reason says why
)

// SubmissionResponse says how far a submission is.
type SubmissionResponse struct {
	Reply
	Submission string `json:"submission"` // its id
	State      string `json:"state,omitempty"`
	Store      string `json:"store,omitempty"`
	// Of one that is done.
	Version     *uint64 `json:"version,omitempty"` // of the record
	Incarnation uint64  `json:"incarnation,omitempty"`
	Position    uint64  `json:"position,omitempty"`
	// Changes stands in for store, version and incarnation when the id is that of a transaction.
	Changes []ChangedStore `json:"changes,omitempty"`
	// Of one that is not: who has it, since when, and why it was refused or still waits.
	Node     string    `json:"node,omitempty"`
	Accepted time.Time `json:"accepted,omitzero"`
	Reason   *Error    `json:"reason,omitempty"`
}

// ConfigHistoryRequest reads the changes of one record.
type ConfigHistoryRequest struct {
	ReadOptions
	From     *uint64 `json:"from,omitempty"`     // first version given; default 0, or the last one when backward
	Limit    int     `json:"limit,omitempty"`    // changes, 1 to 10,000; default 100
	Backward bool    `json:"backward,omitempty"` // newest first
}

// ConfigHistoryResponse is a page of a record's changes.
type ConfigHistoryResponse struct {
	Reply
	Store   string        `json:"store,omitempty"`
	Changes []ConfigEvent `json:"changes"`
	Next    uint64        `json:"next"` // the from of the next page
	End     bool          `json:"end"`
	Applied uint64        `json:"applied"`
}

// ConfigChangesRequest reads, in position order, the changes of the stores that the asker has a role
// for.
type ConfigChangesRequest struct {
	ReadOptions
	After  uint64 `json:"after,omitempty"`   // a position, exclusive
	Limit  int    `json:"limit,omitempty"`   // changes, 1 to 10,000; default 100; a transaction is never parted
	WaitMS int    `json:"wait_ms,omitempty"` // 0 to 60,000: wait so long for at least one change
}

// ConfigChangesResponse is a page of changes.
type ConfigChangesResponse struct {
	Reply
	Changes []ConfigEvent `json:"changes"`
	Next    uint64        `json:"next"` // the after of the next page
	End     bool          `json:"end"`
	Applied uint64        `json:"applied"`
}
