package fsm

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"

	"github.com/quorate/quorate/api"
)

// A stream's state records which of its events are deleted, and why. The command:
//
//	stream  op (1) · stream (text) · expected (varint) · time (varint, Unix µs) · before (uvarint) ·
//	        max age (uvarint, s) · max count (uvarint) · custom (bytes)
//
// and the value under the stream's key: flags (1: 1 = deleted, 2 = tombstoned) · first (uvarint) ·
// max age · max count · custom, encoded the same · with flag 4: its erasure (uvarint).
//
// Versions below first are permanently deleted: first never decreases, and events removed by a maximum
// count or a delete are below it. Events may also have expired, which depends on the reader's clock; the
// leader periodically proposes an expiry, which moves first past them. See visibility. The writer of a
// backup relies on these rules, and reads first with api.BackupKey.FirstVersion.
const keyStream = 's'

// The values of StreamChange.Op.
const (
	StreamDelete    = 1 // the stream does not exist until the next append
	StreamTombstone = 2 // the stream is deleted forever
	StreamTruncate  = 3 // deletes the versions below Before
	StreamMetadata  = 4 // replaces the metadata
	StreamExpire    = 5 // deletes up to expireStep events that have expired at Time
	StreamErase     = 6 // see erase.go
)

// expireStep is the most events that one StreamExpire deletes. It is limited because applying the command
// reads them.
const expireStep = 1000

// StreamChange changes a stream's state.
type StreamChange struct {
	Op               byte
	Stream           string
	Expected         int64 // api.Expect*, or the exact last version
	Time             int64 // Unix microseconds at the leader
	Before           uint64
	MaxAge, MaxCount uint64
	Custom           []byte // a JSON object, or nil
}

// StreamResult is the result of a StreamChange.
type StreamResult struct {
	State   api.StreamState
	Changed bool
}

// Kind implements Change.
func (c *StreamChange) Kind() int { return kindStream }

func (c *StreamChange) encode(b []byte) []byte {
	b = append(b, c.Op)
	b = appendBytes(b, c.Stream)
	b = binary.AppendVarint(b, c.Expected)
	b = binary.AppendVarint(b, c.Time)
	b = binary.AppendUvarint(b, c.Before)
	b = binary.AppendUvarint(b, c.MaxAge)
	b = binary.AppendUvarint(b, c.MaxCount)
	return appendBytes(b, c.Custom)
}

func decodeStreamChange(r *reader) *StreamChange {
	c := &StreamChange{
		Op: r.Byte(), Stream: r.text(), Expected: r.Varint(), Time: r.Varint(), Before: r.Uvarint(),
		MaxAge: r.Uvarint(), MaxCount: r.Uvarint(),
	}
	c.Custom = r.Bytes()
	if len(c.Custom) == 0 {
		c.Custom = nil
	}
	if c.Op < StreamDelete || c.Op > StreamErase {
		r.Fail()
	}
	return c
}

// streamState holds a stream's metadata and deletions, and is stored under the stream's key. The zero state
// is not stored.
type streamState struct {
	first               uint64 // versions below it are deleted
	deleted, tombstoned bool   // if either is set, first is past the last version
	maxAge, maxCount    uint64
	custom              []byte
	erasure             uint64 // number of the erasure; 0 if the stream is not erased
}

const (
	flagDeleted    = 1
	flagTombstoned = 2
	flagErased     = 4
)

func streamKey(stream string) string { return string(rune(keyStream)) + stream }

func (s *streamState) encode(b []byte) []byte {
	var flags byte
	if s.deleted {
		flags |= flagDeleted
	}
	if s.tombstoned {
		flags |= flagTombstoned
	}
	if s.erasure > 0 {
		flags |= flagErased
	}
	b = append(b, flags)
	b = binary.AppendUvarint(b, s.first)
	b = binary.AppendUvarint(b, s.maxAge)
	b = binary.AppendUvarint(b, s.maxCount)
	b = appendBytes(b, s.custom)
	if s.erasure > 0 {
		b = binary.AppendUvarint(b, s.erasure)
	}
	return b
}

// decodeStream shares value's memory. A nil value is the zero state.
func decodeStream(value []byte) (s streamState, err error) {
	if value == nil {
		return s, nil
	}
	r := newReader(value)
	flags := r.Byte()
	s = streamState{
		deleted: flags&flagDeleted != 0, tombstoned: flags&flagTombstoned != 0,
		first: r.Uvarint(), maxAge: r.Uvarint(), maxCount: r.Uvarint(), custom: r.Bytes(),
	}
	if len(s.custom) == 0 {
		s.custom = nil
	}
	if flags&flagErased != 0 {
		s.erasure = r.Uvarint()
	}
	if flags&^(flagDeleted|flagTombstoned|flagErased) != 0 || flags&flagErased != 0 && s.erasure == 0 {
		r.Fail()
	}
	if err := r.End(); err != nil {
		return s, fmt.Errorf("%w: the state of a stream: %w", ErrDamaged, err)
	}
	return s, nil
}

// zero reports whether the state is empty, and so need not be stored.
func (s *streamState) zero() bool {
	return s.first == 0 && !s.deleted && !s.tombstoned && s.maxAge == 0 && s.maxCount == 0 && len(s.custom) == 0
}

// there reports whether a stream with count events exists.
func (s *streamState) there(count uint64) bool { return count > 0 && !s.deleted && !s.tombstoned }

// last returns the last version of a stream with count events as clients see it: -1 when it does not exist.
func (s *streamState) last(count uint64) int64 {
	if !s.there(count) {
		return api.ExpectNoStream
	}
	return int64(count) - 1
}

// meets reports whether a stream with count events has the expected version. A deleted stream does not
// exist, but also matches its old last version, so a client that read it before the delete can continue, as
// in KurrentDB.
func (s *streamState) meets(expected int64, count uint64) bool {
	if meets(expected, s.last(count)) {
		return true
	}
	return s.deleted && !s.tombstoned && expected >= 0 && expected == int64(count)-1
}

// retain moves first so that only the newest maxCount of count events stay.
func (s *streamState) retain(count uint64) {
	if s.maxCount > 0 && count > s.maxCount {
		s.first = max(s.first, count-s.maxCount)
	}
}

// oldest returns the time before which events are too old at now, in Unix microseconds.
func (s *streamState) oldest(now int64) int64 {
	return now - int64(min(s.maxAge, api.MaxMaxAge))*1_000_000
}

// api converts the state. It copies custom, which may be in bbolt's memory.
func (s *streamState) api(stream string, count uint64) api.StreamState {
	if s.erasure > 0 { // the head may be stored under the alias, where a lookup by name misses it
		count = s.first
	}
	return api.StreamState{
		Stream: strings.Clone(stream), FirstVersion: s.first, Version: int64(count) - 1,
		Deleted: s.deleted, Tombstoned: s.tombstoned, Erased: s.erasure > 0, MaxAge: s.maxAge,
		MaxCount: s.maxCount, Custom: bytes.Clone(s.custom),
	}
}

// streamState returns the state of the stream; it may share the readTx's memory.
func (v *readTx) streamState(stream string) (streamState, error) {
	if v.st.trimmed == 0 {
		return streamState{}, nil
	}
	value, err := v.key(streamKey(stream))
	if value == nil && err == nil && v.st.gone.Erasures > 0 {
		value, err = v.key(streamKey(aliasOf(stream)))
	}
	if err != nil {
		return streamState{}, err
	}
	return decodeStream(value)
}

// streamState returns the stream's state as the batch sees it.
func (a *applier) streamState(stream string) (streamState, error) {
	if a.st.trimmed == 0 {
		return streamState{}, nil
	}
	v, err := a.readTx(true)
	if err != nil {
		return streamState{}, err
	}
	return v.streamState(stream)
}

// putStream sets the stream's state.
func (a *applier) putStream(stream string, s *streamState) error {
	if s.first > 0 {
		a.st.gone.CutAt = a.index
	}
	if s.zero() {
		_, err := a.dropKey(streamKey(stream))
		return err
	}
	return a.putKey(streamKey(stream), s.encode(make([]byte, 0, 32+len(s.custom))))
}

// written updates the stream's state after an append, given the new head h: a deleted stream exists again,
// and a stream with a maximum count loses its oldest events.
func (a *applier) written(stream string, h *head) error {
	old, err := a.streamState(stream)
	if err != nil {
		return err
	}
	s := old
	s.deleted = false
	s.retain(h.count)
	if s.deleted == old.deleted && s.first == old.first {
		return nil
	}
	return a.putStream(stream, &s)
}

// tombstoned refuses an append to a stream that is deleted forever.
func (a *applier) tombstoned(c *Append) (*api.Error, error) {
	if a.st.trimmed == 0 {
		return nil, nil
	}
	for i := range len(c.Others) + 1 {
		s, err := a.streamState(c.streamName(i))
		if err != nil {
			return nil, err
		}
		if s.tombstoned {
			return tombstoned(c.streamName(i)), nil
		}
	}
	return nil, nil
}

func tombstoned(stream string) *api.Error {
	return api.ErrStreamDeleted.With("stream %s was deleted forever by a hard delete; "+
		"nothing was written; use another name", stream)
}

// missing returns the reason why readers cannot see the stream, or nil if they can.
func missing(stream string, s *streamState, count uint64) *api.Error {
	forever := func(how string) *api.Error {
		err := api.ErrStreamNotFound.With("stream %s was %s", stream, how)
		err.Forever = true
		return err
	}
	switch {
	case s.erasure > 0:
		return forever("erased")
	case s.tombstoned:
		return forever("deleted forever by a hard delete")
	case count == 0:
		return api.ErrStreamNotFound.With("stream %s has no events; append one, or check the name", stream)
	case s.deleted:
		return api.ErrStreamNotFound.With("stream %s is deleted; an append brings it back, at version %d",
			stream, count)
	}
	return nil
}

func (c *StreamChange) check() *api.Error {
	if err := api.CheckStreamName(c.Stream); err != nil {
		return err
	}
	if c.Op == StreamMetadata {
		return (&api.StreamMetadataRequest{
			MaxAge: c.MaxAge, MaxCount: c.MaxCount, Custom: c.Custom, ExpectedVersion: &c.Expected,
		}).Check()
	}
	return (&api.DeleteStreamRequest{ExpectedVersion: &c.Expected}).Check()
}

// apply lets a change that is already in effect succeed whatever version is expected, so a retry is safe, as it is
// for appends.
func (c *StreamChange) apply(a *applier) (any, *api.Error, error) {
	if c.Op == StreamErase {
		return c.erase(a)
	}
	if err := c.check(); err != nil {
		return nil, err, nil
	}
	h, err := a.head(c.Stream)
	if err != nil {
		return nil, nil, err
	}
	old, err := a.streamState(c.Stream)
	if err != nil {
		return nil, nil, err
	}
	s, refused, err := c.change(a, h, old)
	if refused != nil || err != nil {
		return nil, refused, err
	}
	changed := !s.equal(&old)
	if changed {
		if !old.meets(c.Expected, h.count) {
			return nil, c.unexpected(&old, h.count), nil
		}
		// Drop the snapshots: their events are deleted, and a stream that is written again starts over.
		if s.deleted || s.tombstoned {
			if err := a.dropSnapshots(c.Stream); err != nil {
				return nil, nil, err
			}
		}
		if err := a.putStream(c.Stream, &s); err != nil {
			return nil, nil, err
		}
	}
	return StreamResult{State: s.api(c.Stream, h.count), Changed: changed}, nil, nil
}

// unexpected returns the error for a stream with count events that is not at the expected version.
func (c *StreamChange) unexpected(s *streamState, count uint64) *api.Error {
	last := s.last(count)
	e := api.ErrWrongVersion.With("stream %s %s; the request expected %s; nothing was changed; "+
		"read the stream and decide again", c.Stream, describeVersion(last), wanted(c.Expected))
	e.ActualVersion = &last
	return e
}

func (s *streamState) equal(o *streamState) bool {
	return s.first == o.first && s.deleted == o.deleted && s.tombstoned == o.tombstoned && s.maxAge == o.maxAge &&
		s.maxCount == o.maxCount && bytes.Equal(s.custom, o.custom)
}

// change returns the state as the change would leave it.
func (c *StreamChange) change(a *applier, h *head, s streamState) (streamState, *api.Error, error) {
	switch c.Op {
	case StreamMetadata:
		if s.tombstoned {
			return s, tombstoned(c.Stream), nil
		}
		s.maxAge, s.maxCount, s.custom = c.MaxAge, c.MaxCount, c.Custom
		s.retain(h.count)
	case StreamTombstone:
		if h.count == 0 {
			return s, missing(c.Stream, &s, 0), nil
		}
		s = streamState{first: h.count, tombstoned: true}
	case StreamDelete:
		if s.tombstoned {
			return s, tombstoned(c.Stream), nil
		}
		if h.count == 0 {
			return s, missing(c.Stream, &s, 0), nil
		}
		s.first, s.deleted = h.count, true
	case StreamTruncate:
		if s.tombstoned {
			return s, tombstoned(c.Stream), nil
		}
		if refused := missing(c.Stream, &s, h.count); refused != nil {
			return s, refused, nil
		}
		if last := int64(h.count) - 1; c.Before > h.count {
			e := api.ErrWrongVersion.With("stream %s is at version %d, so before can be %d at most; "+
				"nothing was changed", c.Stream, last, h.count)
			e.ActualVersion = &last
			return s, e, nil
		}
		s.first = max(s.first, c.Before)
	case StreamExpire:
		if s.maxAge == 0 || !s.there(h.count) {
			return s, nil, nil
		}
		first, err := a.expired(h, &s, c.Time)
		s.first = first
		return s, nil, err
	}
	return s, nil, nil
}

// expired returns the first version at or after s.first that has not expired at now, but at most
// s.first+expireStep.
func (a *applier) expired(h *head, s *streamState, now int64) (uint64, error) {
	v, err := a.readTx(true)
	if err != nil {
		return 0, err
	}
	version, oldest := s.first, s.oldest(now)
	for end := min(h.count, s.first+expireStep); version < end; {
		positions, err := v.positions(h, version, min(lastStretch, end-version))
		if err != nil {
			return 0, err
		}
		for _, position := range positions {
			value, err := v.record(position)
			if err != nil {
				return 0, err
			}
			rec, err := peekRecord(position, value)
			if err != nil {
				return 0, err
			}
			if rec.stream != h.number || rec.version != version {
				return 0, misled(h, version, position, rec.stream, rec.version)
			}
			if rec.time >= oldest {
				return version, nil
			}
			version++
		}
	}
	return version, nil
}

// misled returns the error for pointers that led to the wrong event.
func misled(h *head, version, position, stream, found uint64) error {
	return fmt.Errorf("%w: pointers of stream number %d version %d lead to event %d, "+
		"which is version %d of stream number %d", ErrDamaged, h.number, version, position, found, stream)
}

// StreamState returns a stream's state, and the index of the last applied entry. A stream that was never
// written exists if it has metadata.
func (f *FSM) StreamState(stream string) (state api.StreamState, exists bool, applied uint64, err error) {
	err = f.readWithHead(stream, func(v *readTx, h head) error {
		if err := v.checkNotRestoring(); err != nil {
			return err
		}
		s, err := v.streamState(stream)
		if err != nil {
			return err
		}
		state, exists, applied = s.api(stream, h.count), h.count > 0 || !s.zero(), v.st.applied
		return nil
	})
	return state, exists, applied, err
}
