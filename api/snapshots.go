package api

import (
	"encoding/json"
	"time"
)

// SnapshotPutRequest stores the state of an aggregate as it was after a version of its stream. A snapshot of
// the same version is replaced.
type SnapshotPutRequest struct {
	// Version is the version of the last event in the state. The stream must have reached it.
	Version uint64 `json:"version"`
	// Type names the kind of state and its format, in at most MaxEventType bytes.
	Type       string          `json:"type,omitempty"`
	Data       json.RawMessage `json:"data,omitempty"`        // the state as any JSON, kept as sent
	DataBase64 []byte          `json:"data_base64,omitempty"` // the state as bytes that are not JSON, instead of Data
	Metadata   json.RawMessage `json:"metadata,omitempty"`    // a JSON object; with the state, at most 1 MiB
	// Keep is how many of the newest snapshots are kept. 0 keeps all, up to MaxSnapshots.
	Keep int `json:"keep,omitempty"`
}

// SnapshotPutResponse is the result of a put.
type SnapshotPutResponse struct {
	Reply
	Store    string `json:"store,omitempty"`    // the store's name
	Stream   string `json:"stream,omitempty"`   // the stream's name
	Version  uint64 `json:"version"`            // the version of the stored snapshot
	Replaced bool   `json:"replaced,omitempty"` // true if a snapshot of that version existed
	Dropped  int    `json:"dropped,omitempty"`  // the number of older snapshots dropped because of Keep
}

// SnapshotDeleteRequest drops snapshots of a stream: one, those up to a version, or all.
type SnapshotDeleteRequest struct {
	Version *uint64 `json:"version,omitempty"` // drop only the snapshot of this version
	UpTo    *uint64 `json:"up_to,omitempty"`   // drop the snapshots up to and including this version
	// RequestID makes a retry safe: the same request with the same id changes nothing.
	RequestID string `json:"request_id,omitempty"`
}

// SnapshotDeleteResponse reports how many snapshots were dropped.
type SnapshotDeleteResponse struct {
	Reply
	Store   string `json:"store,omitempty"`  // the store's name
	Stream  string `json:"stream,omitempty"` // the stream's name
	Deleted int    `json:"deleted"`          // the number of snapshots dropped
}

// SnapshotRequest reads the newest snapshot of a stream, or the newest that is not above a version.
type SnapshotRequest struct {
	ReadOptions
	At *uint64 `json:"at,omitempty"` // the highest version to consider; if nil, the newest is returned
}

// Snapshot is a stored state of an aggregate.
type Snapshot struct {
	Version    uint64          `json:"version"`               // the version of the last event in the state
	Type       string          `json:"type,omitempty"`        // the kind of state and its format
	Time       time.Time       `json:"time"`                  // when the snapshot was stored
	Data       json.RawMessage `json:"data,omitempty"`        // the state, if it is JSON
	DataBase64 []byte          `json:"data_base64,omitempty"` // the state, if it is not JSON
	Metadata   json.RawMessage `json:"metadata,omitempty"`    // the snapshot's metadata, a JSON object
}

// Body returns the snapshot's data as bytes, whichever of the two forms holds it.
func (s *Snapshot) Body() []byte {
	if s.Data != nil {
		return s.Data
	}
	return s.DataBase64
}

// SnapshotResponse is one snapshot.
type SnapshotResponse struct {
	Reply
	Store    string    `json:"store,omitempty"`    // the store's name
	Stream   string    `json:"stream,omitempty"`   // the stream's name
	Snapshot *Snapshot `json:"snapshot,omitempty"` // the newest snapshot that the request allows
	Applied  uint64    `json:"applied"`            // the Raft index that the answering node had applied
}

// SnapshotsRequest lists the snapshots of a stream, newest first.
type SnapshotsRequest struct{ ReadOptions }

// SnapshotInfo describes a snapshot without its data.
type SnapshotInfo struct {
	Version uint64    `json:"version"`        // the version of the last event in the state
	Type    string    `json:"type,omitempty"` // the kind of state and its format
	Time    time.Time `json:"time"`           // when the snapshot was stored
	Bytes   int       `json:"bytes"`          // the size of the state, in bytes
}

// SnapshotsResponse lists snapshots, newest first.
type SnapshotsResponse struct {
	Reply
	Store     string         `json:"store,omitempty"`  // the store's name
	Stream    string         `json:"stream,omitempty"` // the stream's name
	Snapshots []SnapshotInfo `json:"snapshots"`        // the stream's snapshots, newest first
	Applied   uint64         `json:"applied"`          // the Raft index that the answering node had applied
}

// Check reports the first thing that is wrong with the request.
func (r *SnapshotPutRequest) Check() *Error {
	if string(r.Data) == "null" && r.DataBase64 != nil { // many encoders write every field
		r.Data = nil
	}
	switch {
	case r.Data == nil && r.DataBase64 == nil:
		return ErrBadRequest.With("data is missing; a snapshot is data, or data_base64 for bytes that are not JSON")
	case r.Data != nil && r.DataBase64 != nil:
		return ErrBadRequest.With("data and data_base64 are both given; send one of them")
	case r.Keep < 0 || r.Keep > MaxSnapshots:
		return ErrBadRequest.With("keep %d is out of range; use 0 (all) to %d", r.Keep, MaxSnapshots)
	case len(r.Metadata) > 0 && !isObject(r.Metadata):
		return ErrBadRequest.With("metadata must be a JSON object")
	}
	if what := notText(r.Data, r.Metadata); what != "" {
		return ErrBadRequest.With("%s is not valid UTF-8, and so not JSON; send bytes as data_base64", what)
	}
	if err := checkDepth(r.Data, r.Metadata); err != nil {
		return err
	}
	if r.Type != "" {
		if err := CheckEventType(r.Type); err != nil {
			return err.With("type: %s", err.Description)
		}
	}
	if n := len(r.Data) + len(r.DataBase64) + len(r.Metadata); n > MaxEventData {
		return ErrTooLarge.With("data and metadata of the snapshot have %d bytes; at most %d are allowed; "+
			"keep large states elsewhere and a reference here", n, MaxEventData)
	}
	return nil
}
