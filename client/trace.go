package client

import (
	"context"
	"encoding/json"
	"unicode/utf8"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// Trace identifies what caused a write. It travels in the context, and the cluster keeps it in the metadata
// of every event that is appended, unless an event has its own.
type Trace struct {
	Parent      string // W3C traceparent
	State       string // W3C tracestate
	Correlation string // shared by all events of one conversation
	Causation   string // the id of the event or command that caused this one
}

type traceKey struct{}

// WithTrace returns a context whose appends are caused by t. Empty fields are inherited from the trace of
// ctx. State belongs to Parent, so it is inherited only if Parent is.
func WithTrace(ctx context.Context, t Trace) context.Context {
	old := TraceFrom(ctx)
	if t.Parent != "" {
		old.State = ""
	}
	for _, f := range []struct{ got, was *string }{
		{&t.Parent, &old.Parent}, {&t.State, &old.State},
		{&t.Correlation, &old.Correlation}, {&t.Causation, &old.Causation},
	} {
		if *f.got == "" {
			*f.got = *f.was
		}
	}
	return context.WithValue(ctx, traceKey{}, t)
}

// TraceFrom returns the context's trace.
func TraceFrom(ctx context.Context) Trace {
	t, _ := ctx.Value(traceKey{}).(Trace)
	return t
}

// TraceOf returns the trace that is stored in the event's metadata.
func TraceOf(e api.Event) Trace {
	var m map[string]any
	if len(e.Metadata) == 0 || json.Unmarshal(e.Metadata, &m) != nil {
		return Trace{}
	}
	text := func(key string) string { s, _ := m[key].(string); return s }
	return Trace{
		text(api.HeaderTraceparent), text(api.HeaderTracestate), text(api.HeaderCorrelation), text(api.HeaderCausation),
	}
}

// CausedBy returns a context for writes that the event causes. The context continues the event's trace, and
// its causation is the event's id. Its correlation is the event's correlation, or the event's id if the event
// has none. A correlation of more than 512 bytes is treated as missing.
func CausedBy(ctx context.Context, e api.Event) context.Context {
	t := TraceOf(e).sound()
	// An event's metadata is arbitrary, so its correlation may be invalid.
	if api.CheckTraceHeader(api.HeaderCorrelation, t.Correlation) != nil {
		t.Correlation = ""
	}
	t.Causation = e.ID
	if t.Correlation == "" {
		t.Correlation = e.ID
	}
	return WithTrace(ctx, t)
}

func traceHeader(ctx context.Context) nats.Header { return TraceFrom(ctx).header() }

// sound leaves out the invalid parts of the trace, so that they are not passed on.
func (t Trace) sound() Trace {
	if t.Parent != "" && api.CheckTraceHeader(api.HeaderTraceparent, t.Parent) != nil {
		t.Parent, t.State = "", "" // a tracestate is meaningless without its traceparent
	}
	t.State = api.FitTracestate(t.State)
	if !utf8.ValidString(t.Correlation) {
		t.Correlation = ""
	}
	if !utf8.ValidString(t.Causation) {
		t.Causation = ""
	}
	return t
}

func (t Trace) header() nats.Header {
	t = t.sound()
	if t == (Trace{}) {
		return nil
	}
	h := nats.Header{}
	for i, value := range []string{t.Parent, t.State, t.Correlation, t.Causation} {
		if value != "" {
			h[api.TraceHeaders[i]] = []string{value}
		}
	}
	return h
}
