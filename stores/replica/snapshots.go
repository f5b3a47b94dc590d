package replica

import (
	"bytes"
	"context"
	"math"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// PutSnapshot keeps a snapshot of an aggregate; see Begin for what it returns and when done is
// called. The result is an *api.SnapshotPutResponse.
func (s *writer) PutSnapshot(stream string, r api.SnapshotPutRequest, done Done) *api.Error {
	r.Metadata = unlessNull(r.Metadata)
	if err := r.Check(); err != nil {
		return err
	}
	c := &fsm.SnapshotChange{
		Op: fsm.SnapshotPut, Stream: stream, Version: r.Version, Time: s.Stamp(), Keep: r.Keep, Type: r.Type,
		Data: r.DataBase64, Metadata: api.CompactJSON(r.Metadata),
	}
	if r.Data != nil {
		c.Data, c.JSON = api.CompactJSON(r.Data), true
	}
	leadership := s.Leadership()
	if err := s.admitSnapshot(c); err != nil {
		return s.Refuse(leadership, err, done)
	}
	return s.Change(c, func(value any) any {
		v := value.(fsm.SnapshotResult)
		return &api.SnapshotPutResponse{
			Type: api.TypeSnapshotPut, Store: s.Name(), Stream: stream, Version: r.Version,
			Replaced: v.Replaced, Dropped: v.Dropped,
		}
	}, done)
}

// admitSnapshot refuses a snapshot if the store is full, or if the stream no longer has its version. Such a
// snapshot may predate a delete, which dropped the stream's snapshots, and would be combined with the
// events written after the delete. A snapshot that already exists is let through, as a retry.
//
// The check does not see writes in flight, so a snapshot is kept if it arrives just as its stream is
// deleted and appended to again. The check cannot be made on apply, because members of an older version
// would not refuse the snapshot.
func (s *writer) admitSnapshot(c *fsm.SnapshotChange) *api.Error {
	refused := s.AdmitBytes()
	if refused == nil {
		state, _, _, err := s.Machine.StreamState(c.Stream)
		switch {
		case err != nil:
			return s.APIError(err)
		// A snapshot of a deleted or tombstoned stream is refused later, on apply.
		case c.Version >= state.FirstVersion || state.Deleted || state.Tombstoned:
			return nil
		}
		refused = api.ErrWrongVersion.With("the snapshot is of version %d, "+
			"and of stream %s there are the versions %d to %d: its events are gone; base it on a version that exists",
			c.Version, c.Stream, state.FirstVersion, state.Version)
		refused.ActualVersion = &state.Version
	}
	there, _, err := s.Machine.AggregateSnapshot(c.Stream, c.Version)
	switch {
	case err != nil:
		return s.APIError(err)
	case there == nil || there.Version != c.Version || there.Type != c.Type || (there.Data != nil) != c.JSON ||
		!bytes.Equal(there.Body(), c.Data) || !bytes.Equal(there.Metadata, c.Metadata):
		return refused
	}
	return nil
}

// DeleteSnapshots drops snapshots of a stream. The result is an *api.SnapshotDeleteResponse.
func (s *writer) DeleteSnapshots(stream string, r api.SnapshotDeleteRequest, done Done) *api.Error {
	c := &fsm.SnapshotChange{Op: fsm.SnapshotDropAll, Stream: stream}
	switch {
	case r.Version != nil && r.UpTo != nil:
		return api.ErrBadRequest.With("version and up_to are both given; " +
			"send one of them, or none to drop all snapshots of the stream")
	case r.Version != nil:
		c.Op, c.Version = fsm.SnapshotDrop, *r.Version
	case r.UpTo != nil:
		c.Op, c.Version = fsm.SnapshotDropUpTo, *r.UpTo
	}
	return s.Change(fsm.Once(r.RequestID, c), func(value any) any {
		return &api.SnapshotDeleteResponse{
			Type:    api.TypeSnapshotDelete,
			Store:   s.Name(),
			Stream:  stream,
			Deleted: value.(fsm.SnapshotResult).Dropped,
		}
	}, done)
}

// Snapshot reads the newest snapshot of the stream, or the newest that is not above a version.
func (s *reader) Snapshot(
	ctx context.Context, stream string, r api.SnapshotRequest,
) (*api.SnapshotResponse, *api.Error) {
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	found, applied, err := s.Machine.AggregateSnapshot(stream, atMost(r.At))
	switch {
	case err != nil:
		return nil, s.APIError(err)
	case found == nil && r.At != nil:
		return nil, api.ErrSnapshotNotFound.With("stream %s has no snapshot at version %d or below", stream, *r.At)
	case found == nil:
		return nil, api.ErrSnapshotNotFound.With("stream %s has no snapshot; keep one with write.snapshot.%s",
			stream, stream)
	}
	return &api.SnapshotResponse{
		Type: api.TypeSnapshot, Store: s.Name(), Stream: stream, Snapshot: found, Applied: applied,
	}, nil
}

// Snapshots lists the snapshots of the stream, newest first.
func (s *reader) Snapshots(
	ctx context.Context, stream string, r api.SnapshotsRequest,
) (*api.SnapshotsResponse, *api.Error) {
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	list, applied, err := s.Machine.AggregateSnapshots(stream)
	if err != nil {
		return nil, s.APIError(err)
	}
	if list == nil {
		list = []api.SnapshotInfo{}
	}
	return &api.SnapshotsResponse{
		Type: api.TypeSnapshots, Store: s.Name(), Stream: stream, Snapshots: list, Applied: applied,
	}, nil
}

// withSnapshot copies a stream read's snapshot options into the query. The events begin after the snapshot,
// unless the read specifies From.
func withSnapshot(r *api.ReadStreamRequest, q *fsm.StreamQuery) *api.Error {
	switch {
	case r.SnapshotAt != nil && !r.Snapshot:
		return api.ErrBadRequest.With("snapshot_at goes with \"snapshot\":true")
	case r.Snapshot && r.Backward:
		return api.ErrBadRequest.With("snapshot and backward do not go together: " +
			"the events after a snapshot are read forward")
	}
	q.Snapshot, q.SnapshotAt, q.Behind = r.Snapshot, atMost(r.SnapshotAt), r.From == nil
	return nil
}

func atMost(version *uint64) uint64 {
	if version == nil {
		return math.MaxUint64
	}
	return *version
}

// LocalSnapshots returns the data of the newest snapshots that this replica has, by stream: for the named
// stream, or for all if stream is empty.
func (s *reader) LocalSnapshots(stream string) (map[string][]byte, error) {
	return s.Machine.NewestSnapshots(stream)
}
