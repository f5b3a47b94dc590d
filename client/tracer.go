package client

import (
	"cmp"
	"context"
	"time"

	"github.com/quorate/quorate/api"
)

// Tracer records a client's operations as spans. The module otelquorate has one for OpenTelemetry.
type Tracer interface {
	// Start begins a span, and returns a context that has its Trace. end is called once, with the operation's
	// error. The text of that error may have the name of a stream, and so personal data.
	Start(ctx context.Context, op Operation) (_ context.Context, end func(error))
}

// WithTracer makes the client report its operations to t.
func WithTracer(t Tracer) Option { return func(c *Client) { c.tracer = t } }

// OperationKind is what a span stands for.
type OperationKind string

// Waiting reads, fetches and acknowledgements are no operations, so an idle consumer has no spans.
const (
	OperationAppend  OperationKind = "append"  // an append, with all its tries
	OperationRead    OperationKind = "read"    // a page of events, read without waiting
	OperationProcess OperationKind = "process" // a message, until its verdict or the end of its loop's body
	OperationApply   OperationKind = "apply"   // a batch of a view
)

// Operation describes a span that begins.
type Operation struct {
	Kind   OperationKind
	Store  string // empty for a batch of several stores
	Name   string // of the subscription or the view, if there is one
	Events int    // 0 for a read
	// Causes are the traces of the events that are processed or applied, at most 32.
	Causes []Trace
	// Continues is set if the span may be a child of its one cause; see Message.ContinuesTrace.
	Continues bool
}

const (
	maxCauses = 32
	traceLife = 5 * time.Minute // for which an event's reactions belong to its trace
)

// ContinuesTrace reports whether a reaction to the message belongs to the event's trace: this is the first
// attempt, it was not postponed, and the store took the event less than five minutes ago. Otherwise a replay
// would add spans to traces that are months old.
func (m *Message) ContinuesTrace() bool {
	return m.Attempt == 1 && m.Due.IsZero() && time.Since(m.Accepted()) < traceLife
}

// Context returns the context for reacting to the message: CausedBy its event, and within its span if the
// client has a Tracer. It is done when the loop over Messages ends.
func (m *Message) Context() context.Context {
	if m.endSpan != nil {
		return m.ctx
	}
	return CausedBy(cmp.Or(m.ctx, context.Background()), m.Event)
}

// causesOf adds the traces of the events that have one.
func causesOf(causes []Trace, events ...api.Event) []Trace {
	for i := 0; i < len(events) && len(causes) < maxCauses; i++ {
		// The events of one append share a trace.
		if t := TraceOf(events[i]).sound(); t.Parent != "" && (causes == nil || causes[len(causes)-1] != t) {
			causes = append(causes, t)
		}
	}
	return causes
}

func noSpan(error) {}

// span begins a span if the client has a Tracer.
func (c *Client) span(ctx context.Context, op Operation) (context.Context, func(error)) {
	if c.tracer == nil {
		return ctx, noSpan
	}
	return c.tracer.Start(ctx, op)
}

// readPage sends a request for a page of events.
func (s *Store) readPage(ctx context.Context, r request) (_ *api.ReadResponse, err error) {
	if r.wait == 0 {
		var end func(error)
		ctx, end = s.client.span(ctx, Operation{Kind: OperationRead, Store: s.name})
		defer func() { end(err) }()
	}
	return call[api.ReadResponse](ctx, s.client, r)
}

// applying calls apply, which passes the batches to the view of that name.
func (c *Client) applying(
	ctx context.Context, view string, batches []StoreBatch, apply func(context.Context) error,
) (err error) {
	if c.tracer == nil {
		return apply(ctx)
	}
	op := Operation{Kind: OperationApply, Name: view}
	for _, b := range batches {
		op.Events, op.Causes = op.Events+len(b.Events), causesOf(op.Causes, b.Events...)
	}
	if len(batches) == 1 {
		op.Store = batches[0].Store
	}
	if op.Events > 0 {
		var end func(error)
		ctx, end = c.tracer.Start(ctx, op)
		defer func() { end(err) }()
	}
	return apply(ctx)
}
