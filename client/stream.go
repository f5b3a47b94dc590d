package client

import (
	"context"

	"github.com/quorate/quorate/api"
)

// DeleteStream deletes the stream. Its events cannot be read any more, and the next append recreates it at
// the next version. With Hard, it can never be written again. Set RequestID, or ExpectedVersion to the version that
// you have read, so that the request can be retried. With neither, a retry might delete events that another client
// has appended meanwhile, so the error after a timeout is ErrOutcomeUnknown. The error is also
// ErrOutcomeUnknown if a retry after a timeout is refused, because another client may have recreated the
// stream after the first try deleted it. StreamState reports the current state.
func (s *Store) DeleteStream(
	ctx context.Context, stream string, r api.DeleteStreamRequest,
) (*api.StreamStateResponse, error) {
	return s.changeStream(ctx, "delete", stream, r)
}

// TruncateStream deletes the oldest events of the stream; Before is the first version to keep. If the stream
// uses snapshots, first store one of version Before-1 or later.
func (s *Store) TruncateStream(
	ctx context.Context, stream string, r api.TruncateStreamRequest,
) (*api.StreamStateResponse, error) {
	return s.changeStream(ctx, "truncate", stream, r)
}

// SetStreamMetadata replaces the stream's metadata: the maximum age and number of its events, and a custom
// JSON object. Without a RequestID it is not retried after a timeout, and the error is then ErrOutcomeUnknown. A
// retry might overwrite what another client has set since, even with an ExpectedVersion, because metadata does not
// change the version.
func (s *Store) SetStreamMetadata(
	ctx context.Context, stream string, r api.StreamMetadataRequest,
) (*api.StreamStateResponse, error) {
	return s.changeStream(ctx, "metadata", stream, r)
}

// changeStream sends a change. If the stream is already in the requested state, the reply reports that,
// whatever the expected version is.
func (s *Store) changeStream(
	ctx context.Context, verb, stream string, r api.WriteRequest,
) (*api.StreamStateResponse, error) {
	return call[api.StreamStateResponse](ctx, s.client,
		request{subject: s.client.subjects.Write(s.name, verb, stream), body: r})
}

// StreamState returns the state of the stream apart from its events: its metadata, its first and last
// version, and whether it is deleted.
func (s *Store) StreamState(ctx context.Context, stream string) (*api.StreamState, error) {
	res, err := call[api.StreamStateResponse](ctx, s.client,
		request{subject: s.client.subjects.Read(s.name, "metadata", stream), body: api.ReadOptions{}})
	if err != nil {
		return nil, err
	}
	return &res.StreamState, nil
}
