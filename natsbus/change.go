package natsbus

import (
	"errors"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
	"github.com/quorate/quorate/stores"
)

// change returns a write that is not an append.
func change(raw []byte) *write {
	w := newWrite(raw)
	// A second try may find that the stream has gone on since the first, or a store that the first
	// has filled.
	w.proves = func(refusal *api.Error) bool {
		return !errors.Is(refusal, api.ErrWrongVersion) && !errors.Is(refusal, api.ErrStoreFull)
	}
	return w
}

// decode fills q in from the body, and takes the rule for a second try from it.
func (w *write) decode(body []byte, q api.WriteRequest) *api.Error {
	err := api.Unmarshal(body, q)
	w.of(q)
	return err
}

// of takes the rule for a second try from the decoded request.
func (w *write) of(q api.WriteRequest) *write {
	if w.Repeatable = q.Retry() != api.RetryNever; q.Retry() == api.RetryGuarded {
		w.proves = provesNothing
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
		return streamChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.DeleteSnapshots(name, q, done) })
	case "restore":
		var q api.RestoreRequest
		if name != "" {
			return nil, api.ErrBadSubject.With("write.restore takes no name; leave %q out", name)
		}
		return storeChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.Restore(q, done) })
	case "view":
		var q api.ViewRequest
		return storeChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.ReportView(name, q, done) })
	case "delete":
		var q api.DeleteStreamRequest
		return guardedChange(r, &q, &q.ExpectedVersion, func(s *stores.Store, done stores.Done) *api.Error { return s.DeleteStream(name, q, done) })
	case "erase":
		var q api.EraseRequest
		return guardedChange(r, &q, &q.ExpectedVersion, func(s *stores.Store, done stores.Done) *api.Error { return s.EraseStream(name, q, done) })
	case "erased_ack":
		var q api.ErasedAckRequest
		return storeChange(r, &q, func(s *stores.Store, done stores.Done) *api.Error { return s.AckErased(name, q, done) })
	case "truncate":
		var q api.TruncateStreamRequest
		return guardedChange(r, &q, &q.ExpectedVersion, func(s *stores.Store, done stores.Done) *api.Error { return s.TruncateStream(name, q, done) })
	case "metadata":
		var q api.StreamMetadataRequest
		return guardedChange(r, &q, &q.ExpectedVersion, func(s *stores.Store, done stores.Done) *api.Error { return s.PutStreamMetadata(name, q, done) })
	}
	if strings.HasPrefix(r.subject.Verb, "subscription.") {
		return newSubscriptionChange(r)
	}
	return nil, api.UnknownVerb(r.subject)
}

// guardedChange is streamChange for a request with an expected version, which a header may give.
// That goes into the payload, because a write is forwarded without its headers.
func guardedChange(r *request, into api.WriteRequest, expected **int64, start begin) (*write, *api.Error) {
	w, err := streamChange(r, into, start)
	if err != nil {
		return nil, err
	}
	version, err := form.ExpectedVersion(r.msg, *expected)
	if err != nil || version == *expected {
		return w, err
	}
	*expected = version
	w.Payload = func() ([]byte, error) { return api.Marshal(into) }
	return w.of(into), nil
}

// streamChange decodes the request of a verb behind which a stream is named.
func streamChange(r *request, into api.WriteRequest, start begin) (*write, *api.Error) {
	if err := api.CheckStreamName(r.subject.Name); err != nil {
		return nil, err
	}
	return storeChange(r, into, start)
}

func storeChange(r *request, into api.WriteRequest, start begin) (*write, *api.Error) {
	w := change(r.msg.Data).begins(start)
	return w, w.decode(r.msg.Data, into)
}
