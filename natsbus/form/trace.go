package form

import (
	"bytes"
	"encoding/json"
	"slices"
	"unicode/utf8"

	"github.com/quorate/quorate/api"
)

// severalParents stands for traceparent headers that contradict one another: none of them is known
// to be the cause.
const severalParents = ","

// traceOf returns the headers that say what caused an append: W3C trace context, correlation and
// causation. CloudEvents' extensions for them, which speak of the event itself, go before headers,
// which speak of the message.
//
// None of them refuses a write. The store hands trace context on and takes no part in it, so it
// does not look into a traceparent (W3C Trace Context, "Versioning of traceparent": pass-through
// services only disallow prohibitively large headers). One that is too long is left out, with its
// tracestate; a tracestate that is too long is cut between its entries. Correlation and causation
// are kept whole, or left out if they are not UTF-8: a changed one would stand for something else.
func traceOf(h map[string]string) map[string]string {
	if !hasTrace(h) {
		return nil
	}
	trace := map[string]string{}
	for _, name := range []string{api.HeaderCorrelation, api.HeaderCausation} {
		value := h["ce-"+api.ExtensionOf(name)]
		if value == "" {
			value = h[name]
		}
		if value != "" && utf8.ValidString(value) {
			trace[name] = value
		}
	}
	parent, state := h["ce-"+api.HeaderTraceparent], h["ce-"+api.HeaderTracestate]
	if parent == "" && (state == "" || h[api.HeaderTraceparent] != "") { // a state belongs to its parent: both are of one place
		parent, state = h[api.HeaderTraceparent], h[api.HeaderTracestate]
	}
	if parent != "" {
		if parent == severalParents || api.CheckTraceHeader(api.HeaderTraceparent, parent) != nil {
			return trace
		}
		trace[api.HeaderTraceparent] = parent
	}
	if state = api.FitTracestate(state); state != "" {
		trace[api.HeaderTracestate] = state
	}
	return trace
}

// isTrace reports whether a CloudEvents attribute, as its header is named, is kept as the trace
// header it stands for.
func isTrace(header string) bool { return slices.Contains(traceAttributes, header) }

var traceAttributes = func() (headers []string) {
	for _, name := range api.TraceHeaders {
		headers = append(headers, "ce-"+api.ExtensionOf(name))
	}
	return headers
}()

func hasTrace(h map[string]string) bool {
	for i, name := range api.TraceHeaders {
		if h[name] != "" || h[traceAttributes[i]] != "" {
			return true
		}
	}
	return false
}

// addTraces adds the trace to the events, as far as no limit is exceeded, and returns how many
// bytes it has added. When there is no room for it at all of them, the first has it: an append is
// written as one piece. sent is how many bytes the request has.
func addTraces(events []api.NewEvent, trace map[string]string, sent int, limits api.Limits) (added int) {
	if len(trace) == 0 || len(events) == 0 {
		return 0
	}
	var alone api.NewEvent
	addTrace(&alone, trace)
	most, total := len(alone.Metadata), 0
	for i := range events {
		total += size(&events[i])
	}
	if limits.MaxAppendBytes > 0 && total+most > limits.MaxAppendBytes {
		return 0
	}
	if all := most * len(events); sent+all > api.MaxAppendRequest || limits.MaxAppendBytes > 0 && total+all > limits.MaxAppendBytes {
		events = events[:1]
	}
	room := api.MaxEventData
	if limits.MaxEventBytes > 0 {
		room = limits.MaxEventBytes
	}
	for i := range events {
		with := events[i]
		if addTrace(&with, trace); size(&with) <= room {
			added += len(with.Metadata) - len(events[i].Metadata)
			events[i] = with
		}
	}
	return added
}

// size is what limits are about.
func size(e *api.NewEvent) int { return len(e.Data) + len(e.DataBase64) + len(e.Metadata) }

// addTrace adds to the event's metadata what of the trace it does not have itself. Metadata that is
// no object is left for the check to refuse.
func addTrace(e *api.NewEvent, trace map[string]string) {
	if len(trace) == 0 {
		return
	}
	own := map[string]json.RawMessage{}
	if len(e.Metadata) > 0 && json.Unmarshal(e.Metadata, &own) != nil {
		return
	}
	raw := bytes.TrimRight(e.Metadata, " \t\r\n")
	if len(raw) == 0 {
		raw = []byte("{}")
	}
	raw = bytes.Clone(raw[:len(raw)-1]) // what is there stays as it was sent, without the closing brace
	first := len(own) == 0
	_, caused := own[api.HeaderTraceparent]
	for _, name := range api.TraceHeaders {
		value, given := trace[name]
		if _, has := own[name]; !given || has || caused && name == api.HeaderTracestate { // that would be the state of another parent
			continue
		}
		text, err := api.Marshal(value)
		if err != nil {
			continue // no text fails to become JSON
		}
		if !first {
			raw = append(raw, ',')
		}
		first = false
		raw = append(append(append(raw, '"'), name...), `":`...)
		raw = append(raw, text...)
	}
	e.Metadata = append(raw, '}')
}
