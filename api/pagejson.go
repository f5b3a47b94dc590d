package api

import (
	"bytes"
	"encoding/base64"
	"strconv"
)

// Pages of events are most of the bytes that a store and its readers exchange. Package encoding/json takes
// several microseconds for an event on either side, more than everything else in a catch-up read. This file
// writes the same JSON in a fraction of that, and pagescan.go reads it.
//
// The writer leaves everything but the events to encoding/json. The reader falls back to encoding/json for
// any input that the writer would not produce. A fuzz test compares the results. The price is that a new
// field of an event must be added to both, which a test enforces. A binary format was rejected because it
// would be a second public interface to support.

// noEvents is how encoding/json encodes a page without events. No string values follow it in a page.
var noEvents = []byte(`"events":[]`)

// appendPage writes the response as encoding/json would, except that data and metadata stay as they
// were sent, with their white space.
func appendPage(r *ReadResponse) ([]byte, error) {
	rest := *r
	rest.Events = []Event{}
	return spliceEvents(&rest, len(r.Events), func(i int) *Event { return &r.Events[i] }, appendEvent)
}

// appendFetch is like appendPage, for the events that a subscription delivers.
func appendFetch(r *SubscriptionFetchResponse) ([]byte, error) {
	rest := *r
	rest.Events = []DeliveredEvent{}
	at := 0
	return spliceEvents(&rest, len(r.Events),
		func(i int) *Event { at = i; return &r.Events[i].Event }, func(b []byte, e *Event) []byte {
			return append(appendDelivered(b, &r.Events[at]), '}')
		})
}

// appendFetched is like appendFetch, for the events of several stores.
func appendFetched(r *FetchResponse) ([]byte, error) {
	rest := *r
	rest.Events = []FetchedEvent{}
	var at *FetchedEvent
	return spliceEvents(&rest, len(r.Events),
		func(i int) *Event { at = &r.Events[i]; return &at.Event }, func(b []byte, _ *Event) []byte {
			b = appendText(append(appendDelivered(b, &at.DeliveredEvent), `,"store":`...), at.Store)
			b = strconv.AppendUint(append(b, `,"incarnation":`...), at.Incarnation, 10)
			b = appendText(append(b, `,"receipt":`...), at.Receipt)
			if at.AckWaitMS != 0 {
				b = strconv.AppendInt(append(b, `,"ack_wait_ms":`...), int64(at.AckWaitMS), 10)
			}
			return append(b, '}')
		})
}

// appendDelivered writes the event without its closing brace. The reader falls back to encoding/json for a
// page with the field due, erasure or recoveries.
func appendDelivered(b []byte, e *DeliveredEvent) []byte {
	b = appendEvent(b, &e.Event)
	b = strconv.AppendInt(append(b[:len(b)-1], `,"attempt":`...), int64(e.Attempt), 10)
	if !e.Due.IsZero() {
		b = append(appendTime(append(b, `,"due":"`...), e.Due), '"')
	}
	if e.Erasure > 0 {
		b = strconv.AppendUint(append(b, `,"erasure":`...), e.Erasure, 10)
	}
	if e.Recoveries > 0 {
		b = strconv.AppendUint(append(b, `,"recoveries":`...), e.Recoveries, 10)
	}
	return b
}

// spliceEvents encodes rest, a page without events, with encoding/json, and inserts n events.
func spliceEvents(rest any, n int, event func(i int) *Event, write func([]byte, *Event) []byte) ([]byte, error) {
	head, err := marshalAny(rest)
	if err != nil || n == 0 {
		return head, err
	}
	at := bytes.LastIndex(head, noEvents) + len(noEvents) - 1
	size := len(head)
	for i := range n {
		e := event(i)
		size += 180 + len(e.Stream) + len(e.ID) + len(e.Type) + len(e.Data) + len(e.DataBase64)*4/3 +
			len(e.Metadata) + 16*len(e.Tags)
	}
	b := append(make([]byte, 0, size), head[:at]...)
	for i := range n {
		if i > 0 {
			b = append(b, ',')
		}
		b = write(b, event(i))
	}
	return append(b, head[at:]...), nil
}

// AppendJSON appends the event as a page has it. Unlike Marshal, it takes data and metadata for valid JSON, and needs
// no memory for their depth.
func (e *Event) AppendJSON(b []byte) []byte { return appendEvent(b, e) }

func appendEvent(b []byte, e *Event) []byte {
	b = strconv.AppendUint(append(b, `{"position":`...), e.Position, 10)
	b = appendText(append(b, `,"stream":`...), e.Stream)
	b = strconv.AppendUint(append(b, `,"version":`...), e.Version, 10)
	b = appendText(append(b, `,"id":`...), e.ID)
	b = appendText(append(b, `,"type":`...), e.Type)
	b = append(appendTime(append(b, `,"time":"`...), e.Time), '"')
	if !e.Taken.IsZero() {
		b = append(appendTime(append(b, `,"taken":"`...), e.Taken), '"')
	}
	return append(appendContent(b, e.Data, e.DataBase64, e.Metadata, e.Tags), '}')
}

// appendContent writes the fields that an Event and a NewEvent have in the same order.
func appendContent(b, data, binary, metadata []byte, tags []string) []byte {
	if len(data) > 0 {
		b = append(append(b, `,"data":`...), data...)
	}
	if len(binary) > 0 {
		b = append(base64.StdEncoding.AppendEncode(append(b, `,"data_base64":"`...), binary), '"')
	}
	if len(metadata) > 0 {
		b = append(append(b, `,"metadata":`...), metadata...)
	}
	if len(tags) > 0 {
		b = append(b, `,"tags":`...)
		for i, tag := range tags {
			b = appendText(append(b, "[,"[min(i, 1)]), tag)
		}
		b = append(b, ']')
	}
	return b
}

// appendText writes s as a JSON string. Most strings need no escapes; the others take the slow path.
func appendText(b []byte, s string) []byte {
	for i := 0; i < len(s); i++ {
		if c := s[i]; c < 0x20 || c >= 0x7f || c == '"' || c == '\\' {
			text, _ := marshalAny(s) // encoding a string cannot fail
			return append(b, text...)
		}
	}
	return append(append(append(b, '"'), s...), '"')
}
