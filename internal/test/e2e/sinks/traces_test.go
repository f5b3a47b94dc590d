package sinks

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	sdk "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/otelquorate"
)

func TestTraces(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3, "--trace-url", "https://traces.example/?id={trace_id}")
		for _, row := range []struct {
			name string
			test func(*tracedShop)
		}{
			{"chain", (*tracedShop).chain}, {"gathered", (*tracedShop).gathered}, {"links", (*tracedShop).links},
			{"hooks", (*tracedShop).webhooks},
		} {
			t.Run(row.name, func(t *testing.T) {
				s := &tracedShop{feedShop: newFeedShop(t, c, row.name), spans: tracetest.NewSpanRecorder()}
				s.provider = sdk.NewTracerProvider(sdk.WithSpanProcessor(s.spans))
				s.traced = s.storeWith()
				row.test(s)
			})
		}
	})
}

// tracedShop is a store with a client that records its spans.
type tracedShop struct {
	*feedShop
	spans    *tracetest.SpanRecorder
	provider *sdk.TracerProvider
	traced   *client.Store
}

func (s *tracedShop) storeWith(options ...otelquorate.Option) *client.Store {
	tracing := otelquorate.Tracing(append(options, otelquorate.WithProvider(s.provider))...)
	return client.New(s.cl.Conn(), tracing).Store(s.name)
}

// request appends within a new trace, and returns its id.
func (s *tracedShop) request(stream string, e api.NewEvent) string {
	ctx, span := s.provider.Tracer("shop").Start(s.Context(), "request")
	defer span.End()
	if _, err := s.traced.Append(ctx, stream, []api.NewEvent{e}, client.Any); err != nil {
		s.Error(err)
	}
	return span.SpanContext().TraceID().String()
}

// consume calls handle for so many messages.
func (s *tracedShop) consume(store *client.Store, name string, count int, handle func(*client.Message)) {
	s.ok(store.Subscription(name).Create(s.Context(), api.SubscriptionConfig{}))
	for m, err := range store.Subscription(name).Messages(s.Context(), client.ConsumeOptions{}) {
		s.must(err)
		if handle(m); count == 1 {
			return
		}
		count--
	}
}

// has compares the spans, each as its name, its parent's name and the number of its links.
func (s *tracedShop) has(want ...string) {
	s.Helper()
	var got []string
	names := map[trace.SpanID]string{{}: "none"}
	for _, span := range s.spans.Started() {
		names[span.SpanContext().SpanID()] = span.Name()
	}
	for _, span := range s.spans.Ended() {
		got = append(got, fmt.Sprint(span.Name(), " of ", names[span.Parent().SpanID()], " ", len(span.Links())))
		if all := fmt.Sprint(span.Attributes(), span.Status(), span.Events()); strings.Contains(all, "secret") {
			s.Errorf("a span has %s", all)
		}
	}
	if !slices.Equal(got, want) {
		s.Fatalf("the spans are\n%q, want\n%q", got, want)
	}
}

// hooks starts a feed, and returns the header traceparent of each of its requests.
func (s *tracedShop) hooks(args ...string) <-chan string {
	got := make(chan string, 10)
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		got <- r.Header.Get("traceparent")
	}))
	s.Cleanup(receiver.Close)
	args = append([]string{"feed", s.name, "--to", receiver.URL, "--secret", webhookSecret, "--ordered"}, args...)
	s.quorate(args...)
	return got
}

func (s *tracedShop) next(hooks <-chan string) string {
	select {
	case header := <-hooks:
		return header
	case <-time.After(testcluster.Patience):
		s.Fatal("there is no webhook")
		return ""
	}
}

// chain: a request, its append, a consumer, its append and the webhook share a trace, although the leader dies.
func (s *tracedShop) chain() {
	leader := s.c.Node(s.c.Leader(s.cl, s.name).Leader)
	leader.Kill()
	id := s.request("secret", client.Event("Placed", 1))
	leader.Start()
	s.c.WaitReady()
	s.consume(s.traced, "mail", 1, func(m *client.Message) {
		_, err := s.traced.Append(m.Context(), "secret", []api.NewEvent{client.Event("Mailed", 1)}, 7)
		if !errors.Is(err, api.ErrWrongVersion) {
			s.Error(err)
		}
		s.ok(s.traced.Append(m.Context(), "secret", []api.NewEvent{client.Event("Mailed", 1)}, client.Any))
		m.Fail(0, errors.New("secret"))
	})
	s.has("append of request 0", "request of none 0",
		"append of process 0", "append of process 0", "process of append 1")
	events := s.events()
	if header := s.next(s.hooks("--type", "Mailed")); !strings.Contains(header, id) ||
		client.TraceOf(events[1]).Causation != events[0].ID {
		s.Errorf("the webhook has %q, want the trace %s; its event has %s", header, id, events[1].Metadata)
	}
	e2e.NewVisitor(s.T, leader).EventuallySees("event?store=chain&position=2", `href="https://traces.example/?id=`+id)
}

// gathered: appends that travel in one request keep their traces, and a view's batch links to some of them.
func (s *tracedShop) gathered() {
	var all sync.WaitGroup
	var ids sync.Map
	for i := range 64 {
		all.Go(func() { ids.Store(fmt.Sprint("s", i), s.request(fmt.Sprint("s", i), client.Event("A", i))) })
	}
	all.Wait()
	for _, e := range s.events() {
		if id, _ := ids.Load(e.Stream); !strings.Contains(client.TraceOf(e).Parent, id.(string)) {
			s.Errorf("%s has %s, want %s", e.Stream, e.Metadata, id)
		}
	}
	s.spans.Reset()
	view := &client.View{Store: s.traced, Apply: func(context.Context, client.Batch) error { return nil }}
	s.must(view.CatchUp(s.Context()))
	if !slices.ContainsFunc(s.spans.Ended(), func(span sdk.ReadOnlySpan) bool {
		return span.Name() == "apply" && len(span.Links()) == 32 && !span.Parent().IsValid()
	}) {
		s.Error("no span of the view has 32 links")
	}
}

// links: a repeated or postponed event begins a trace of its own, and so does any with LinksOnly.
func (s *tracedShop) links() {
	s.request("s", client.Event("A", 1))
	s.consume(s.traced, "again", 3, func(m *client.Message) {
		if m.Attempt == 1 && m.Due.IsZero() {
			m.Nack(0)
		} else if m.Due.IsZero() {
			m.Later(time.Second)
		}
	})
	s.consume(s.storeWith(otelquorate.LinksOnly()), "browser", 1, func(*client.Message) {})
	s.has("append of request 0", "request of none 0",
		"process of append 1", "process of none 1", "process of none 1", "process of none 1")
}

// webhooks: a trace that no header can have stops nothing, and --no-trace sends none.
func (s *tracedShop) webhooks() {
	s.request("s", api.NewEvent{Type: "A", Metadata: []byte(`{"traceparent":"a\r\nb"}`)})
	id := s.request("s", client.Event("A", 1))
	with, without := s.hooks("--name", "with"), s.hooks("--name", "without", "--no-trace")
	if got := []string{s.next(with), s.next(without), s.next(without), s.next(with)}; got[0]+got[1]+got[2] != "" ||
		!strings.Contains(got[3], id) {
		s.Errorf("the webhooks have %q", got)
	}
}
