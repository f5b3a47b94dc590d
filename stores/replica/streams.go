package replica

import (
	"bytes"
	"context"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// DeleteStream deletes a stream; see Begin for what it returns and when done is called. The result is an
// *api.StreamStateResponse, as for the other stream changes in this file.
func (s *writer) DeleteStream(stream string, r api.DeleteStreamRequest, done Done) *api.Error {
	if err := r.Check(); err != nil {
		return err
	}
	c := &fsm.StreamChange{Op: fsm.StreamDelete, Stream: stream, Expected: orAny(r.ExpectedVersion)}
	if r.Hard {
		c.Op = fsm.StreamTombstone
	}
	return s.changeStream(c, r.RequestID, done)
}

// TruncateStream deletes the oldest events of a stream.
func (s *writer) TruncateStream(stream string, r api.TruncateStreamRequest, done Done) *api.Error {
	if err := r.Check(); err != nil {
		return err
	}
	return s.changeStream(&fsm.StreamChange{
		Op: fsm.StreamTruncate, Stream: stream, Expected: orAny(r.ExpectedVersion), Before: r.Before,
	}, "", done)
}

// PutStreamMetadata replaces the metadata of a stream.
func (s *writer) PutStreamMetadata(stream string, r api.StreamMetadataRequest, done Done) *api.Error {
	r.Custom = unlessNull(r.Custom)
	if err := r.Check(); err != nil {
		return err
	}
	if !utf8.Valid(r.Custom) { // not in Check, which also runs on apply and must match members of older versions
		return api.ErrBadRequest.With("custom is not valid UTF-8, and so not JSON")
	}
	c := &fsm.StreamChange{
		Op: fsm.StreamMetadata, Stream: stream, Expected: orAny(r.ExpectedVersion), MaxAge: r.MaxAge,
		MaxCount: r.MaxCount, Custom: api.CompactJSON(r.Custom),
	}
	if len(c.Custom) > 0 {
		leadership := s.Leadership()
		if err := s.admitMetadata(c, r.RequestID); err != nil {
			return s.Refuse(leadership, err, done)
		}
	}
	return s.changeStream(c, r.RequestID, done)
}

// admitMetadata refuses metadata when the store is full, unless the stream has it, or the request is a retry.
func (s *writer) admitMetadata(c *fsm.StreamChange, requestID string) *api.Error {
	refused := s.AdmitBytes()
	if refused == nil {
		return nil
	}
	if repeats, err := s.Machine.HasApplied(fsm.Once(requestID, c)); repeats && err == nil {
		return nil
	}
	state, _, _, err := s.Machine.StreamState(c.Stream)
	switch {
	case err != nil:
		return s.APIError(err)
	case state.MaxAge != c.MaxAge || state.MaxCount != c.MaxCount || !bytes.Equal(state.Custom, c.Custom):
		return refused
	}
	return nil
}

func (s *writer) changeStream(c *fsm.StreamChange, requestID string, done Done) *api.Error {
	identified := fsm.Once(requestID, c)
	c.Time = s.Stamp()
	return s.Change(identified, func(value any) any {
		v := value.(fsm.StreamResult)
		s.cfg.OnGone()
		return &api.StreamStateResponse{
			Type: api.TypeStreamState, Store: s.Name(), StreamState: v.State, Changed: v.Changed,
		}
	}, done)
}

// StreamState returns a stream's deletion state and metadata.
func (s *reader) StreamState(
	ctx context.Context, stream string, r api.StreamStateRequest,
) (*api.StreamStateResponse, *api.Error) {
	if err := s.Catchup(ctx, r.ReadOptions); err != nil {
		return nil, err
	}
	state, exists, applied, err := s.Machine.StreamState(stream)
	switch {
	case err != nil:
		return nil, s.APIError(err)
	case !exists:
		return nil, api.ErrStreamNotFound.With("stream %s has neither events nor metadata; check the name", stream)
	}
	return &api.StreamStateResponse{
		Type: api.TypeStreamState, Store: s.Name(), StreamState: state, Applied: applied,
	}, nil
}

func orAny(expected *int64) int64 {
	if expected == nil {
		return api.ExpectAny
	}
	return *expected
}

// EraseStream erases a stream; see Begin for what it returns and when done is called. The result is
// an *api.EraseResponse. The nodes scrub their files afterwards.
func (s *writer) EraseStream(stream string, r api.EraseRequest, done Done) *api.Error {
	if err := r.Check(); err != nil {
		return err
	}
	c, err := s.Machine.Erase(stream, orAny(r.ExpectedVersion))
	if err != nil {
		return s.APIError(err)
	}
	c.Time = s.Stamp()
	return s.propose(c, func(value any) any {
		v := value.(fsm.EraseResult)
		s.cfg.OnGone()
		return &api.EraseResponse{
			Type: api.TypeErase, Store: s.Name(), Erasure: v.Erasure, Changed: v.Changed,
		}
	}, done)
}

// AckErased records how far a subscription has acknowledged erasures. The result is an *api.ErasedAckResponse.
func (s *writer) AckErased(name string, r api.ErasedAckRequest, done Done) *api.Error {
	if err := api.CheckSubscriptionName(name); err != nil {
		return err
	}
	leadership := s.Leadership()
	if last := s.Machine.Gone().Erasures; r.UpTo > last || r.Incarnation != 0 && r.Incarnation != s.spec.Incarnation {
		return s.Refuse(leadership, api.ErrBadRequest.With("store %s is incarnation %d and has %d erasures; "+
			"give up_to the number of one that read.erased lists, or 0", s.Name(), s.spec.Incarnation, last), done)
	}
	return s.Change(&fsm.ErasedAck{Name: name, UpTo: r.UpTo}, func(upTo any) any {
		return &api.ErasedAckResponse{Type: api.TypeErasedAck, Store: s.Name(), UpTo: upTo.(uint64)}
	}, done)
}

// refuseErased keeps a command that names an erased stream out of the log. An erasure is permanent, so the
// refusal needs no proof of leadership.
func (s *writer) refuseErased(command any) *api.Error {
	refused, err := s.Machine.RefuseErased(command)
	if err != nil {
		return s.APIError(err)
	}
	return refused
}

// unlessNull returns nil for an object that is null, since many encoders write every field.
func unlessNull(object []byte) []byte {
	if string(object) == "null" {
		return nil
	}
	return object
}
