// Package otelquorate records the operations of Quorate's Go client as spans of OpenTelemetry:
//
//	cl := client.New(nc, otelquorate.Tracing())
//
// It is a module of its own, so that programs without it do not depend on OpenTelemetry. Traces are outside
// the reach of an erasure, so spans have no stream names, ids, tags or data, and errors appear by name only.
package otelquorate

import (
	"context"
	"errors"
	"fmt"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// OpenTelemetry's conventions for messaging are not stable, so their package is not imported.
const (
	keySystem    = attribute.Key("messaging.system")
	keyOperation = attribute.Key("messaging.operation.name")
	keyStore     = attribute.Key("messaging.destination.name")
	keyName      = attribute.Key("messaging.destination.subscription.name")
	keyEvents    = attribute.Key("messaging.batch.message_count")
	keyError     = attribute.Key("error.type")
)

const scope = "github.com/quorate/quorate/otelquorate"

// Option changes what Tracing records.
type Option func(*tracer)

// WithProvider records the spans with p, instead of the global provider.
func WithProvider(p trace.TracerProvider) Option {
	return func(t *tracer) { t.spans = p.Tracer(scope) }
}

// LinksOnly begins a new trace for each message, with a link to the event's trace. Use it if browsers append:
// they choose their traces, and could thus force sampling in consumers.
func LinksOnly() Option { return func(t *tracer) { t.linksOnly = true } }

// Tracing returns the option of client.New that turns tracing on.
func Tracing(options ...Option) client.Option {
	t := &tracer{spans: otel.Tracer(scope)}
	for _, o := range options {
		o(t)
	}
	return client.WithTracer(t)
}

type tracer struct {
	spans     trace.Tracer
	linksOnly bool
}

// ownKey holds the traceparent that Start has put into a context. If the context has another, the caller has
// chosen that one, with client.WithTrace or client.CausedBy.
type ownKey struct{}

var kinds = map[client.OperationKind]trace.SpanKind{
	client.OperationAppend: trace.SpanKindProducer, client.OperationRead: trace.SpanKindClient,
	client.OperationProcess: trace.SpanKindConsumer, client.OperationApply: trace.SpanKindConsumer,
}

func (t *tracer) Start(ctx context.Context, op client.Operation) (context.Context, func(error)) {
	options := []trace.SpanStartOption{trace.WithSpanKind(kinds[op.Kind]), trace.WithAttributes(attributesOf(op)...)}
	var parent trace.SpanContext
	for _, cause := range op.Causes {
		if linked := spanContextOf(cause); linked.IsValid() {
			options = append(options, trace.WithLinks(trace.Link{SpanContext: linked}))
			if op.Continues && !t.linksOnly {
				parent = linked
			}
		}
	}
	reacts := kinds[op.Kind] == trace.SpanKindConsumer
	if chosen := client.TraceFrom(ctx); !reacts && chosen.Parent != "" && ctx.Value(ownKey{}) != chosen.Parent {
		parent = spanContextOf(chosen)
	}
	if parent.IsValid() {
		ctx = trace.ContextWithRemoteSpanContext(ctx, parent)
	} else if reacts {
		options = append(options, trace.WithNewRoot())
	}
	ctx, span := t.spans.Start(ctx, string(op.Kind), options...)
	if span.SpanContext().IsValid() { // also if it is not sampled, so that consumers make the same choice
		headers := propagation.MapCarrier{}
		propagation.TraceContext{}.Inject(ctx, headers)
		own := client.Trace{Parent: headers[api.HeaderTraceparent], State: headers[api.HeaderTracestate]}
		ctx = context.WithValue(client.WithTrace(ctx, own), ownKey{}, own.Parent)
	}
	return ctx, func(err error) {
		// Every aggregate begins with the read of a stream that does not exist.
		if err != nil && (op.Kind != client.OperationRead || !errors.Is(err, api.ErrStreamNotFound)) {
			span.SetAttributes(keyError.String(nameOf(err)))
			span.SetStatus(codes.Error, "")
		}
		span.End()
	}
}

func attributesOf(op client.Operation) []attribute.KeyValue {
	list := append(make([]attribute.KeyValue, 0, 5), keySystem.String("quorate"), keyOperation.String(string(op.Kind)))
	if op.Store != "" {
		list = append(list, keyStore.String(op.Store))
	}
	if op.Name != "" {
		list = append(list, keyName.String(op.Name))
	}
	if op.Events > 1 {
		list = append(list, keyEvents.Int(op.Events))
	}
	return list
}

func spanContextOf(t client.Trace) trace.SpanContext {
	headers := propagation.MapCarrier{api.HeaderTraceparent: t.Parent, api.HeaderTracestate: t.State}
	return trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), headers))
}

func nameOf(err error) string {
	switch answer, answered := errors.AsType[*api.Error](err); {
	case answered:
		return answer.Name
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	case errors.Is(err, context.Canceled):
		return "canceled"
	}
	return fmt.Sprintf("%T", err)
}
