package natsbus

import (
	"errors"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores"
)

// change returns a write that is not an append. It is repeatable, unless a second try might undo
// what other clients did since the first.
func change(raw []byte) *write {
	w := newWrite(raw)
	// A second try may find that the stream has gone on since the first, or a store that the first
	// has filled.
	w.proves = func(refusal *api.Error) bool {
		return !errors.Is(refusal, api.ErrWrongVersion) && !errors.Is(refusal, api.ErrStoreFull)
	}
	return w
}

// only has the change tried once, if once is true.
func (w *write) only(once bool) *write {
	if w != nil {
		w.Repeatable = !once
	}
	return w
}

// newChange decodes the request of a verb that is not append.
func newChange(r *request) (*write, *api.Error) {
	name := r.subject.Name
	switch r.subject.Verb {
	case "snapshot":
		var q api.SnapshotPutRequest
		return streamChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.PutSnapshot(name, q, done) })
	case "snapshot_delete":
		var q api.SnapshotDeleteRequest
		w, err := streamChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.DeleteSnapshots(name, q, done) })
		return w.only(q.Version == nil && q.UpTo == nil), err
	case "restore":
		var q api.RestoreRequest
		if name != "" {
			return nil, api.ErrBadSubject.With("write.restore takes no name; leave %q out", name)
		}
		err := api.Unmarshal(r.msg.Data, &q)
		return change(r.msg.Data).begins(func(s *stores.Store, done stores.Done) *api.Error { return s.Restore(q, done) }), err
	case "view":
		var q api.ViewRequest
		err := api.Unmarshal(r.msg.Data, &q)
		return change(r.msg.Data).begins(func(s *stores.Store, done stores.Done) *api.Error { return s.ReportView(name, q, done) }), err
	case "delete":
		var q api.DeleteStreamRequest
		w, err := streamChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.DeleteStream(name, q, done) })
		return w.only(q.ExpectedVersion == nil), err
	case "erase":
		var q api.EraseRequest
		return streamChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.EraseStream(name, q, done) })
	case "erased_ack":
		var q api.ErasedAckRequest
		err := api.Unmarshal(r.msg.Data, &q)
		return change(r.msg.Data).begins(func(s *stores.Store, done stores.Done) *api.Error { return s.AckErased(name, q, done) }), err
	case "truncate":
		var q api.TruncateStreamRequest
		return streamChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.TruncateStream(name, q, done) })
	case "metadata":
		var q api.StreamMetadataRequest
		w, err := streamChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.PutStreamMetadata(name, q, done) })
		return w.only(true), err // what another client has set since the first try would be gone: the version that may be expected does not move with metadata
	}
	if strings.HasPrefix(r.subject.Verb, "subscription.") {
		return newSubscriptionChange(r)
	}
	return nil, api.UnknownVerb(r.subject)
}

// streamChange decodes the request of a verb behind which a stream is named.
func streamChange(r *request, into any, start begin) (*write, *api.Error) {
	if err := api.CheckStreamName(r.subject.Name); err != nil {
		return nil, err
	}
	return change(r.msg.Data).begins(start), api.Unmarshal(r.msg.Data, into)
}
