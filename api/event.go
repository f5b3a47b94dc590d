package api

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"
	"unicode/utf8"
)

// Expected versions that are not a version.
const (
	ExpectNoStream int64 = -1 // the stream must not exist
	ExpectAny      int64 = -2 // no expectation; the default
	ExpectExists   int64 = -4 // the stream must exist, at whatever version
)

// NewEvent is an event as a client asks for it to be appended.
type NewEvent struct {
	ID         string          `json:"id,omitempty"`          // unique in the store; stamped by the leader when missing
	Stream     string          `json:"stream,omitempty"`      // where it goes, in an append over several streams
	Type       string          `json:"type"`                  // 1 to 256 bytes
	Data       json.RawMessage `json:"data,omitempty"`        // kept as sent, without white space between its tokens
	DataBase64 []byte          `json:"data_base64,omitempty"` // instead of Data, for bytes that are not JSON
	Metadata   json.RawMessage `json:"metadata,omitempty"`    // a JSON object, kept as sent
	Tags       []string        `json:"tags,omitempty"`        // at most 64
	// Time is when the event happened, of one that comes from elsewhere: readers see it as the
	// event's time. Nil: when the store's leader accepts it. Retention goes by the latter in any
	// case.
	Time *time.Time `json:"time,omitempty"`
}

// Event is a committed event.
type Event struct {
	Position   uint64          `json:"position"` // in the store's total order, dense from 1
	Stream     string          `json:"stream"`
	Version    uint64          `json:"version"` // in its stream, dense from 0
	ID         string          `json:"id"`
	Type       string          `json:"type"`
	Time       time.Time       `json:"time"`           // when it happened; NewEvent.Time, or when the leader accepted it
	Taken      time.Time       `json:"taken,omitzero"` // when the leader accepted it, of an event with a time of its own
	Data       json.RawMessage `json:"data,omitempty"`
	DataBase64 []byte          `json:"data_base64,omitempty"`
	Metadata   json.RawMessage `json:"metadata,omitempty"`
	Tags       []string        `json:"tags,omitempty"`
}

// Body returns the event's data as bytes, whichever of the two forms holds it.
func (e *Event) Body() []byte {
	if e.Data != nil {
		return e.Data
	}
	return e.DataBase64
}

// Check reports the first thing that is wrong with the event, naming it as events[i].
func (e *NewEvent) Check(i int) *Error {
	if err := e.CheckKept(i); err != nil {
		return err
	}
	if what := notText(e.Data, e.Metadata); what != "" { // one such event would make every page it is on something else than JSON
		return ErrBadRequest.With("events[%d]: %s is not valid UTF-8, and so not JSON; send bytes as data_base64", i, what)
	}
	if err := checkDepth(e.Data, e.Metadata); err != nil {
		return err.With("events[%d]: %s", i, err.Description)
	}
	if hasBrokenSource(e.Metadata) {
		return ErrBadRequest.With(`events[%d]: metadata %q has half of a surrogate pair such as \ud83d; `+
			"it identifies the event, so cut text only between characters", i, metadataSource)
	}
	if e.Time != nil {
		if err := CheckEventTime(*e.Time, *e.Time); err != nil { // the leader knows what is ahead
			return err.With("events[%d]: %s", i, err.Description)
		}
	}
	return nil
}

// MaxAhead is how far the time of an event may lie ahead of the clock of the store's leader.
const MaxAhead = 24 * time.Hour

// CheckEventTime refuses a time at which no event can have happened, now being what the clock of
// the store's leader shows.
func CheckEventTime(t, now time.Time) *Error {
	var why string
	switch year := t.UTC().Year(); {
	case t.IsZero():
		why = "0001-01-01T00:00:00Z is what programs write for a missing time"
	case year < 1 || year > 9999:
		why = fmt.Sprintf("lies in the year %d; 1 to 9999 are possible", year)
	case t.After(now.Add(MaxAhead)):
		why = fmt.Sprintf("%s lies more than a day ahead of the clock of the store's leader, which shows %s", FormatTime(t), FormatTime(now))
	default:
		return nil
	}
	return ErrBadRequest.With("time %s; send when the event happened, or leave it out for the time at which the store takes it", why)
}

// CheckKept is Check of an event that a store has kept, in a backup for instance: stores took data
// and metadata that are not UTF-8 once.
func (e *NewEvent) CheckKept(i int) *Error {
	at := func(err *Error) *Error { return err.With("events[%d]: %s", i, err.Description) }
	if e.ID != "" {
		if err := CheckEventID(e.ID); err != nil {
			return at(err)
		}
	}
	if err := CheckEventType(e.Type); err != nil {
		return at(err)
	}
	if e.Data != nil && e.DataBase64 != nil {
		return ErrBadRequest.With("events[%d]: data and data_base64 are both given; send one of them", i)
	}
	if len(e.Tags) > MaxTags {
		return ErrBadRequest.With("events[%d]: %d tags; at most %d are allowed", i, len(e.Tags), MaxTags)
	}
	for _, tag := range e.Tags {
		if err := CheckTag(tag); err != nil {
			return at(err)
		}
	}
	if len(e.Metadata) > 0 && !isObject(e.Metadata) {
		return ErrBadRequest.With("events[%d]: metadata must be a JSON object", i)
	}
	if n := e.Size(); n > MaxEventData {
		return ErrTooLarge.With("events[%d]: data and metadata have %d bytes; at most %d are allowed; keep large bodies elsewhere and append a reference", i, n, MaxEventData)
	}
	return nil
}

// notText names the first of what a client sent as JSON that is not UTF-8, and empty when both are.
// Nobody else looks: package encoding/json takes any bytes inside a JSON string.
func notText(data, metadata json.RawMessage) string {
	switch {
	case !utf8.Valid(data):
		return "data"
	case !utf8.Valid(metadata):
		return "metadata"
	}
	return ""
}

func isObject(raw json.RawMessage) bool {
	t := bytes.TrimLeft(raw, " \t\r\n")
	return len(t) > 0 && t[0] == '{'
}
