package api

import "time"

// Types of replies about backups.
const (
	TypeBackup     = "io.quorate.v1.backup_response"
	TypeBackupKeys = "io.quorate.v1.backup_keys_response"
	TypeRestore    = "io.quorate.v1.restore_response"
)

// BackupRequest asks for a page of events in the form in which a backup holds them, including hidden events.
type BackupRequest struct {
	ReadOptions
	After uint64 `json:"after,omitempty"` // start after this position
	UpTo  uint64 `json:"up_to,omitempty"` // last position to return; 0 means the store's last position
}

// BackupResponse is a page of events.
type BackupResponse struct {
	Reply
	Store        string `json:"store,omitempty"` // the store's name
	Incarnation  uint64 `json:"incarnation"`     // the store's incarnation, which grows when its name is reused
	Page         []byte `json:"page,omitempty"`  // the events, in the binary format of backups
	Events       int    `json:"events"`          // number of events on the page
	Next         uint64 `json:"next"`            // the After of the next page
	End          bool   `json:"end"`             // true if no requested event comes after this page
	LastPosition uint64 `json:"last_position"`   // the position of the store's last event
	Applied      uint64 `json:"applied"`         // the Raft index that the answering node had applied
	// Follows is the history of the events that precede this page, up to the request's After.
	Follows History `json:"follows,omitempty"`
}

// BackupKeysRequest asks for a store's state other than its events, as of one moment.
type BackupKeysRequest struct {
	ReadOptions
	Set  string `json:"set,omitempty"`  // the Set of the first reply; if empty, the node reads the keys afresh
	Page int    `json:"page,omitempty"` // the number of the page, from 0
	// Since is the history that an earlier reply had. It asks for only the keys that have changed since.
	Since History `json:"since,omitempty"`
}

// BackupKeysResponse is a page of a set, which is a snapshot of the store's keys. The node keeps the set for a minute
// after the last request for a page.
type BackupKeysResponse struct {
	Reply
	Store       string    `json:"store,omitempty"`   // the store's name
	Incarnation uint64    `json:"incarnation"`       // the store's incarnation, which grows when its name is reused
	Set         string    `json:"set,omitempty"`     // the id for requesting further pages; empty if there are none
	Pages       int       `json:"pages"`             // the number of pages in the set
	Page        []byte    `json:"page,omitempty"`    // the keys, in the binary format of backups
	Keys        uint64    `json:"keys"`              // the number of keys on all pages
	Position    uint64    `json:"position"`          // the store's last position when the keys were read
	Time        time.Time `json:"time,omitzero"`     // just after the keys were read, by the clock that stamps events
	Applied     uint64    `json:"applied"`           // the Raft index that the answering node had applied
	History     History   `json:"history,omitempty"` // the store's history when the keys were read
	// Changes is true if the set has only the keys that have changed. The value of a deleted key is then empty, and
	// any other begins with an extra byte. If the node does not know the changes, the set has all keys.
	Changes bool `json:"changes,omitempty"`
	// Subscriptions is true if those changes concern which subscriptions exist, or which of them follow erasures.
	Subscriptions bool `json:"subscriptions,omitempty"`
}

// Steps of a restore.
const (
	RestoreBegin  = "begin"  // the store must be empty
	RestoreEvents = "events" // a page, which must follow the events restored so far
	RestoreKeys   = "keys"   // a page, which must follow the keys restored so far
	RestoreErased = "erased" // sends erasures, which RestoreEnd then carries out
	RestoreEnd    = "end"    // counts and digests must match; the store accepts appends again
)

// RestoreRequest carries out a step of a restore. Any step may be sent again, and nothing is written twice.
type RestoreRequest struct {
	// Restore identifies the restore: 1 to 64 of A-Z a-z 0-9 _ -. All steps of a restore use the same id, and
	// no other restore uses it.
	Restore string `json:"restore"`
	// Step is RestoreBegin, RestoreEvents, RestoreKeys, RestoreErased or RestoreEnd.
	Step         string    `json:"step"`
	Page         []byte    `json:"page,omitempty"`         // a page of the backup, for RestoreEvents and RestoreKeys
	Events       uint64    `json:"events,omitempty"`       // for RestoreEnd: the number of events in the backup
	Keys         uint64    `json:"keys,omitempty"`         // for RestoreEnd: the number of keys in the backup
	Erased       []Erasure `json:"erased,omitempty"`       // for RestoreErased: 1 to MaxErasures erasures
	EventsDigest Digest    `json:"events_digest,omitzero"` // for RestoreEnd: the digest of all events, in hex
	KeysDigest   Digest    `json:"keys_digest,omitzero"`   // for RestoreEnd: the digest of all keys, in hex
	// Restart is for RestoreEnd, which deletes these subscriptions, except those of views and those that push.
	Restart []string `json:"restart,omitempty"`
}

// RestoreResponse reports the progress of a restore. A page that does not follow the data restored so far
// changes nothing, and the response shows where to resume.
type RestoreResponse struct {
	Reply
	Store    string `json:"store,omitempty"` // the store's name
	Position uint64 `json:"position"`        // the position of the last event restored so far
	Keys     uint64 `json:"keys"`            // number of keys restored so far
	Done     bool   `json:"done"`            // true once the step RestoreEnd was carried out
}
