package api

import "encoding/json"

// TypeStreamState is the type of a StreamStateResponse.
const TypeStreamState = "io.quorate.v1.stream_state_response"

// DeleteStreamRequest deletes a stream, after which its events cannot be read. If the stream is written
// again, its versions continue where they ended. Positions do not change.
type DeleteStreamRequest struct {
	// ExpectedVersion is the stream's exact last version, -2 (any, the default) or -4 (must exist).
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
	Hard            bool   `json:"hard,omitempty"` // delete forever: the stream can never be written again
	// RequestID makes a retry safe: the same request with the same id changes nothing.
	RequestID string `json:"request_id,omitempty"`
}

// TruncateStreamRequest deletes the oldest events of a stream.
type TruncateStreamRequest struct {
	Before uint64 `json:"before"` // first version to keep; a later request cannot lower it
	// ExpectedVersion is the stream's exact last version, -2 (any, the default) or -4 (must exist).
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
}

// StreamMetadataRequest replaces a stream's metadata. An omitted limit means no limit. The stream need not
// exist yet.
type StreamMetadataRequest struct {
	MaxAge   uint64          `json:"max_age,omitempty"`   // events older than this many seconds are deleted
	MaxCount uint64          `json:"max_count,omitempty"` // only this many of the newest events are kept
	Custom   json.RawMessage `json:"custom,omitempty"`    // any JSON object, at most MaxStreamMetadata bytes
	// ExpectedVersion is the stream's exact last version, -1 (must not exist), -2 (any, the default) or -4 (must
	// exist).
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
	// RequestID makes a retry safe: the same request with the same id changes nothing.
	RequestID string `json:"request_id,omitempty"`
}

// StreamState is the state of a stream apart from its events.
type StreamState struct {
	Stream       string          `json:"stream"`              // the stream's name
	FirstVersion uint64          `json:"first_version"`       // the first remaining version, or Version + 1 if none
	Version      int64           `json:"version"`             // the last version ever written; -1 if there was none
	Deleted      bool            `json:"deleted"`             // true if soft-deleted; the next append recreates it
	Tombstoned   bool            `json:"tombstoned"`          // true if hard-deleted; appends are refused forever
	Erased       bool            `json:"erased,omitempty"`    // true if the stream was erased, which implies Tombstoned
	MaxAge       uint64          `json:"max_age,omitempty"`   // events older than this many seconds are deleted
	MaxCount     uint64          `json:"max_count,omitempty"` // only this many of the newest events are kept
	Custom       json.RawMessage `json:"custom,omitempty"`    // the stream's own metadata, a JSON object
}

// StreamStateResponse answers write.delete, write.truncate, write.metadata and read.metadata.
type StreamStateResponse struct {
	Reply
	Store string `json:"store,omitempty"` // the store's name
	StreamState
	Changed bool   `json:"changed"`           // false for a read, and if the write changed nothing, as after a retry
	Applied uint64 `json:"applied,omitempty"` // in a read: the Raft index that the answering node had applied
}

// StreamStateRequest asks for the state of a stream apart from its events.
type StreamStateRequest struct{ ReadOptions }

// Limits of a stream's metadata.
const (
	MaxStreamMetadata = 64 << 10              // bytes of StreamMetadataRequest.Custom
	MaxMaxAge         = 300 * 366 * 24 * 3600 // seconds: three hundred years
)

// Check reports the first thing that is wrong with the request.
func (r *DeleteStreamRequest) Check() *Error { return checkWritten(r.ExpectedVersion) }

// Check reports the first thing that is wrong with the request.
func (r *TruncateStreamRequest) Check() *Error { return checkWritten(r.ExpectedVersion) }

// Check reports the first thing that is wrong with the request.
func (r *StreamMetadataRequest) Check() *Error {
	switch {
	case r.MaxAge > MaxMaxAge:
		return ErrBadRequest.With("max_age is %d seconds; at most %d are possible; leave it out for no limit",
			r.MaxAge, int64(MaxMaxAge))
	case len(r.Custom) > 0 && !isObject(r.Custom):
		return ErrBadRequest.With("custom must be a JSON object")
	case len(r.Custom) > MaxStreamMetadata:
		return ErrTooLarge.With("custom has %d bytes; at most %d are allowed; keep large things in events",
			len(r.Custom), MaxStreamMetadata)
	}
	return CheckExpected(r.ExpectedVersion)
}

// CheckExpected refuses a value that is not a valid expected version. nil means any version.
func CheckExpected(expected *int64) *Error {
	if expected != nil && *expected < ExpectAny && *expected != ExpectExists {
		return ErrBadRequest.With("expected_version %d is not a version; "+
			"use n, -1 (must not exist), -2 (any) or -4 (must exist)", *expected)
	}
	return nil
}

// checkWritten is CheckExpected for requests that need an existing stream.
func checkWritten(expected *int64) *Error {
	if expected != nil && *expected == ExpectNoStream {
		return ErrBadRequest.With("expected_version -1 (must not exist) cannot be used here, " +
			"because the stream must exist; use n, -2 (any) or -4 (must exist)")
	}
	return CheckExpected(expected)
}
