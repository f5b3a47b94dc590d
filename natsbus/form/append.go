package form

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/stores/replica"
)

// Request is an append, or several, as it arrived.
type Request struct {
	Msg       *nats.Msg
	Asked     string      // the subject that the client used
	Subject   api.Subject // Asked, parsed
	Limits    api.Limits  // the store's limits; adding trace headers never exceeds them
	Came      time.Time
	Forwarded bool // whether another node has forwarded the request

	User    string // recorded in each event, unless empty
	Imports bool   // the user may send events that name another user
	Basis   *Basis // may be nil; decoding adds the points

	Added   int    // set by decoding: the bytes that headers and the user's name add to the events
	Warning string // set by decoding; see api.Reply
	Afters  Afters // set by decoding
	Key     string // the idempotency key of a single append; set by decoding, unless the leader is to apply it
	events  int    // that were decoded
}

// Held returns the memory that the decoded appends take beyond the request's own bytes, apart from a few events.
func (r *Request) Held() int {
	const few, perEvent = 16, 2 * objectSize // with its id, and its place in the log's entry
	return r.Added + max(r.events-few, 0)*perEvent
}

// Append decodes and checks a request of one append. The result is nil for an empty batch of CloudEvents, which
// succeeds without a write.
func (r *Request) Append() (*replica.Append, *api.Error) {
	a, traced, err := r.readAppend()
	if a == nil {
		return nil, err
	}
	r.noteAfters(0, a)
	r.Basis.addAppend(a)
	return a, r.complete(a, traced)
}

// EmptyBatch is the reply to an empty batch. Any version or position in it would be wrong.
var EmptyBatch = &api.Reply{Type: api.TypeAppend}

// IsOfEmptyBatch reports whether the reply is EmptyBatch.
func IsOfEmptyBatch(reply []byte) bool { return string(reply) == `{"type":"`+api.TypeAppend+`"}` }

// complete records the user in a decoded append's events, and validates the append.
func (r *Request) complete(a *replica.Append, traced int) *api.Error {
	named, err := r.nameUser(a.Events)
	if err != nil {
		return err
	}
	r.Added, r.events = r.Added+traced+named, r.events+len(a.Events)
	a.Came, r.Warning = timing.At(r.Came), Join(r.Warning, WarningOfConditions(a.Conditions))
	lacksID := func(e api.NewEvent) bool { return e.ID == "" }
	if r.Msg.Header[MayRepeat] != nil && slices.ContainsFunc(a.Events, lacksID) {
		r.Warning = Join(r.Warning, WarnNoIDs)
	}
	if slices.ContainsFunc(a.Events, func(e api.NewEvent) bool { return e.ID != r.Key && SeemsMissing(e.ID) }) {
		r.Warning = Join(r.Warning, warnMissingID)
	}
	return a.Check()
}

// Payload returns the append as it is forwarded: every event has its id.
func Payload(a *replica.Append) ([]byte, error) {
	replica.StampIDs(a)
	return Encode(a)
}

// Encode returns the append as a client would send it in JSON.
func Encode(a *replica.Append) ([]byte, error) { return api.Marshal(requestOf(a)) }

func requestOf(a *replica.Append) api.AppendRequest {
	r := api.AppendRequest{Events: a.Events, Conditions: a.Conditions}
	if a.Stream != "" {
		r.ExpectedVersion = &a.Expected
	}
	return r
}

// MustExist is the header with which the HTTP API adds a condition to an append: its stream exists. An expected
// version alone also holds for a stream that was deleted at that version.
const MustExist = "quorate-must-exist"

// readAppend decodes an append in any of its forms: our JSON, a CloudEvent in binary mode
// (attributes in ce-* headers, any body), or CloudEvents in structured or batched mode. See
// CloudEvents 1.0.2 with its JSON format, and the NATS binding 1.0.3, the first one with a binary
// mode.
//
// If the subject names no stream, every event names its own. added is the number of bytes that
// headers add to the events.
func (r *Request) readAppend() (a *replica.Append, added int, _ *api.Error) {
	m, to := r.Msg, r.Subject
	stream := to.Name
	h := Lower(m.Header)
	r.Key = cmp.Or(h["nats-msg-id"], r.Key)
	expected, err := expectedVersion(valuesOf(m.Header, "expected-version"))
	if err != nil {
		return nil, 0, err
	}
	if expected, err = forJetStream(h, to, expected); err != nil {
		return nil, 0, err
	}
	mediaType := mediaTypeOf(h["content-type"])
	a = &replica.Append{Stream: stream, Expected: api.ExpectAny}
	if expected != nil {
		if stream == "" {
			return nil, 0, errNoStreamToExpect
		}
		a.Expected = *expected
	}
	mislabelled := isOnlyData(mediaType, m.Data, h)
	structured := mediaType == StructuredMode && !mislabelled ||
		!hasAttributes(h) && (mediaType == anyFormat || mediaType == "" && isStructured(m.Data))
	formatted := structured || strings.HasPrefix(mediaType, anyFormat) && !hasAttributes(h)
	isCloudEvent := formatted || hasAttributes(h)
	switch {
	case isCloudEvent && stream == "":
		return nil, 0, api.ErrBadName.With("the stream name is missing; "+
			"a CloudEvent goes to the one stream that the subject names: append to %s.<stream>", r.Asked)
	case structured:
		e, err := r.structuredEvent(m.Data)
		if err != nil {
			return nil, 0, err
		}
		a.Events = []api.NewEvent{*e}
		r.Warning = Join(r.Warning, ofHeadersBeside(a.Events, h))
	case isBinary(h), mislabelled:
		e, err := binaryEvent(h, m.Data)
		if err != nil {
			return nil, 0, err
		}
		a.Events = []api.NewEvent{*e}
		r.Warning = Join(ofData(e, h["content-type"]), ofTime(h["ce-time"]), ofType(h), r.ofBinary(e, h, m.Data))
		if mislabelled {
			r.Warning = Join(r.Warning, warnMode)
		}
	case mediaType == BatchedMode:
		if a.Events, err = r.batchedEvents(m.Data); err != nil {
			return nil, 0, err
		}
		if len(a.Events) == 0 && a.Expected == api.ExpectAny {
			return nil, 0, api.CheckStreamName(stream)
		}
		r.Warning = Join(r.Warning, ofHeadersBeside(a.Events, h))
	case formatted:
		return nil, 0, api.ErrBadRequest.With("content-type is %s; of the formats of CloudEvents, JSON is known: "+
			"send %s or %s, or the attributes in ce- headers", mediaType, StructuredMode, BatchedMode)
	default:
		var r api.AppendRequest
		if err := api.Unmarshal(m.Data, &r); err != nil {
			return nil, 0, err
		}
		if err := sameVersion(r.ExpectedVersion, expected); err != nil {
			return nil, 0, err
		}
		if err := fill(a, &r); err != nil {
			return nil, 0, err
		}
	}
	if h[MustExist] != "" && stream != "" {
		a.Conditions = append(a.Conditions, api.Condition{Stream: stream, Version: new(int64(api.ExpectExists))})
	}
	if isCloudEvent {
		if added, err = addTags(a.Events, h, len(m.Data)); err != nil {
			return nil, 0, err
		}
	} else if h["tags"] != "" {
		r.Warning = Join(r.Warning, warnNoTags)
	}
	added += r.addTraces(a.Events, h, len(m.Data)+added)
	r.Warning = Join(r.Warning, warningOfAppend(a.Events, h))
	if id := h["nats-msg-id"]; id != "" {
		identify(a.Events, id)
	}
	return a, added, nil
}

// fill copies the request's fields into an append whose stream is already set.
func fill(a *replica.Append, r *api.AppendRequest) *api.Error {
	a.Events, a.Conditions = r.Events, r.Conditions
	if r.ExpectedVersion != nil {
		if a.Stream == "" {
			return errNoStreamToExpect
		}
		a.Expected = *r.ExpectedVersion
	}
	DropNulls(a.Events)
	return nil
}

// DropNulls removes the fields that are null only because many encoders write every field.
func DropNulls(events []api.NewEvent) {
	for i := range events {
		e := &events[i]
		if string(e.Metadata) == "null" {
			e.Metadata = nil
		}
		if string(e.Data) == "null" && e.DataBase64 != nil {
			e.Data = nil
		}
	}
}

// errNoStreamToExpect refuses an expected version without a stream. It refuses -2 (any) too, because a client
// that sends it must have meant to name a stream.
var errNoStreamToExpect = api.ErrBadRequest.With(
	`expected_version is about one stream, and the subject names none; use conditions: [{"stream":…,"version":…}]`,
)
