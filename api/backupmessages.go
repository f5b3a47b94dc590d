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
	After uint64 `json:"after,omitempty"` // exclusive position
	UpTo  uint64 `json:"up_to,omitempty"` // last position to return; 0 means the store's last position
}

// BackupResponse is a page of events.
type BackupResponse struct {
	Reply
	Store        string `json:"store,omitempty"`
	Incarnation  uint64 `json:"incarnation"`
	Page         []byte `json:"page,omitempty"` // see DecodeBackupEvents
	Events       int    `json:"events"`         // number of events on the page
	Next         uint64 `json:"next"`           // the After of the next page
	End          bool   `json:"end"`            // no requested event comes after this page
	LastPosition uint64 `json:"last_position"`
	Applied      uint64 `json:"applied"`
	// Follows is the History of the events that precede this page, up to BackupRequest.After.
	Follows History `json:"follows,omitempty"`
}

// BackupKeysRequest asks for a store's state other than its events, as of one moment.
type BackupKeysRequest struct {
	ReadOptions
	Set  string `json:"set,omitempty"`  // Set of the first reply; if empty, the node takes a new snapshot of the keys
	Page int    `json:"page,omitempty"` // from 0
}

// BackupKeysResponse is a page of a snapshot ("set") of the store's keys. The node keeps the set for a minute
// after the last request for a page.
type BackupKeysResponse struct {
	Reply
	Store       string    `json:"store,omitempty"`
	Incarnation uint64    `json:"incarnation"`
	Set         string    `json:"set,omitempty"` // empty if there are no more pages
	Pages       int       `json:"pages"`
	Page        []byte    `json:"page,omitempty"` // see DecodeBackupKeys
	Keys        uint64    `json:"keys"`           // total of all pages
	Position    uint64    `json:"position"`       // the store's last position when the keys were read
	Time        time.Time `json:"time,omitzero"`  // just after the keys were read, by the clock that stamps events
	Applied     uint64    `json:"applied"`
	History     History   `json:"history,omitempty"` // the store's History when the keys were read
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
	Restore      string    `json:"restore"`
	Step         string    `json:"step"`
	Page         []byte    `json:"page,omitempty"`         // for RestoreEvents and RestoreKeys
	Events       uint64    `json:"events,omitempty"`       // for RestoreEnd: the count, which is also the last position
	Keys         uint64    `json:"keys,omitempty"`         // for RestoreEnd: the count
	Erased       []Erasure `json:"erased,omitempty"`       // for RestoreErased: 1 to MaxErasures
	EventsDigest Digest    `json:"events_digest,omitzero"` // for RestoreEnd
	KeysDigest   Digest    `json:"keys_digest,omitzero"`   // for RestoreEnd
}

// RestoreResponse reports the progress of a restore. A page that does not follow the data restored so far
// changes nothing, and the response shows where to resume.
type RestoreResponse struct {
	Reply
	Store    string `json:"store,omitempty"`
	Position uint64 `json:"position"` // of the last event restored so far
	Keys     uint64 `json:"keys"`     // number of keys restored so far
	Done     bool   `json:"done"`     // the end step was carried out
}
