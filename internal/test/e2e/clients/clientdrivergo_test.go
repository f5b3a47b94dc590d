package clients

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// goDriver carries out the commands of a driver with the Go client. Each line is written in one call.
type goDriver struct {
	*driver
	t        *testing.T
	cluster  *testcluster.Cluster
	commands sync.Map // by number: *goCommand
	running  sync.WaitGroup
}

type goCommand struct {
	Op, Token, Trace, Store, Stream, Subject, Subscription, ID string
	Call, Client, Target, Take, Failures, Most, Attempts       int
	Erasures, Hold                                             bool
	Expected                                                   *int64
	Events                                                     []api.NewEvent
	Conditions                                                 []api.Condition
	Body                                                       json.RawMessage
	Create                                                     *api.SubscriptionConfig
	Selection                                                  struct {
		Stream                   string
		From, After, Incarnation uint64
		Limit                    int
		Backward                 bool
		Query                    *api.Query
	}

	d        *goDriver
	cl       *client.Client // of the command new, unless its token is refused
	stop     context.CancelFunc
	released chan struct{}
}

func startGoDriver(t *testing.T, c *testcluster.Cluster) *driver {
	g := &goDriver{driver: &driver{name: "go"}, t: t, cluster: c}
	g.in = g
	t.Cleanup(g.running.Wait)
	return g.driver
}

func (g *goDriver) Write(line []byte) (int, error) {
	ctx, stop := context.WithCancel(g.t.Context())
	c := &goCommand{d: g, stop: stop, released: make(chan struct{})}
	if err := json.Unmarshal(line, c); err != nil {
		g.t.Errorf("the driver in Go: %v", err)
	}
	g.commands.Store(c.Call, c)
	g.running.Go(func() { // ends with the test
		defer stop()
		end := driverLine{Call: c.Call, Done: true}
		result, err := c.run(ctx)
		end.Result, _ = api.Marshal(result)
		switch {
		case err == nil, ctx.Err() != nil:
		case errors.Is(err, client.ErrStoreRecreated):
			end.Error = api.ErrPositionUnknown
		case !errors.As(err, &end.Error):
			end.Error = &api.Error{Description: err.Error()}
		}
		g.take(end)
	})
	return len(line), nil
}

func (g *goDriver) command(number int) *goCommand {
	c, _ := g.commands.Load(number)
	return c.(*goCommand)
}

func (c *goCommand) run(ctx context.Context) (result any, err error) {
	switch c.Op {
	case "new":
		c.connect()
		return nil, nil
	case "stop":
		c.d.command(c.Target).stop()
		return nil, nil
	case "release":
		close(c.d.command(c.Target).released)
		return nil, nil
	}
	cl := c.d.command(c.Client).cl
	if cl == nil {
		return nil, api.ErrUnauthorized
	}
	store := cl.Store(c.Store)
	switch c.Op {
	case "append":
		res, err := store.Append(ctx, c.Stream, c.Events, *cmp.Or(c.Expected, new(client.Any)), c.Conditions...)
		if err != nil {
			return nil, err
		}
		appended := driverAppended{AppendResponse: *res}
		for _, e := range c.Events {
			appended.IDs = append(appended.IDs, e.ID)
		}
		return appended, nil
	case "request":
		m, err := cl.Conn().RequestWithContext(ctx, "es."+c.Subject, c.Body)
		if err != nil {
			return nil, err
		}
		return json.RawMessage(m.Data), nil
	case "update", "decide":
		return c.decide(ctx, store)
	case "consume":
		return nil, c.consume(ctx, cl)
	}
	return nil, c.read(ctx, store)
}

func (c *goCommand) connect() {
	var urls []string
	for _, n := range c.d.cluster.Nodes {
		urls = append(urls, n.URL())
	}
	nc, err := nats.Connect(strings.Join(urls, ","), nats.Token(c.Token), nats.MaxReconnects(-1),
		nats.ReconnectWait(50*time.Millisecond), nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))
	if err != nil {
		return
	}
	c.d.t.Cleanup(nc.Close)
	if c.cl = client.New(nc); c.Trace != "" {
		c.cl = client.New(nc, client.WithTracer(c))
	}
}

func (c *goCommand) Start(ctx context.Context, op client.Operation) (context.Context, func(error)) {
	span := &driverSpan{
		Kind: string(op.Kind), Store: op.Store, Subscription: op.Name, Events: op.Events, Continues: op.Continues,
	}
	for _, cause := range op.Causes {
		span.Cause.Traceparent = cause.Parent
	}
	return client.WithTrace(ctx, client.Trace{Parent: c.Trace}), func(err error) {
		span.Failed = err != nil && !errors.Is(err, api.ErrStreamNotFound)
		c.d.take(driverLine{Call: c.Call, Span: span})
	}
}

func (c *goCommand) report(e driverEvent) { c.d.take(driverLine{Call: c.Call, Event: &e}) }

func (c *goCommand) hold(ctx context.Context) {
	if c.Hold {
		select {
		case <-c.released:
		case <-ctx.Done():
		}
	}
}

func (c *goCommand) read(ctx context.Context, store *client.Store) error {
	s, incarnation := c.Selection, uint64(0)
	o := client.ReadOptions{
		From: s.From + s.After, FromEnd: s.Backward, Backward: s.Backward, Follow: c.Op == "follow", Query: s.Query,
		PageSize: s.Limit, Limit: c.Take, Incarnation: s.Incarnation, OnIncarnation: func(n uint64) { incarnation = n },
	}
	events := store.ReadAll(ctx, o)
	if s.Stream != "" {
		events = store.ReadStream(ctx, s.Stream, o)
	}
	for e, err := range events {
		if err != nil {
			return err
		}
		c.report(driverEvent{Event: e, Incarnation: incarnation})
	}
	return nil
}

func (c *goCommand) decide(ctx context.Context, store *client.Store) (d driverDecided, err error) {
	evolve := func(count int, _ api.Event) (int, error) { return count + 1, nil }
	decide := func(count int) ([]api.NewEvent, error) {
		c.report(driverEvent{Position: uint64(count)})
		if c.hold(ctx); count >= c.Most {
			return nil, nil
		}
		e := client.Event("Counted", count)
		e.ID, e.Tags = c.ID, []string{c.Stream}
		return []api.NewEvent{e}, nil
	}
	if c.Op == "decide" {
		d.State, _, err = client.Decide(ctx, store, client.Decision[int]{
			Query: client.Select(api.QueryItem{Tags: []string{c.Stream}}), Stream: c.Stream,
			Evolve: evolve, Decide: decide, Attempts: c.Attempts,
		})
		return d, err
	}
	counters := client.Aggregates[int]{Store: store, Evolve: evolve, Attempts: c.Attempts}
	g, err := counters.Update(ctx, c.Stream, decide)
	if err != nil {
		return d, err
	}
	return driverDecided{g.State, g.Position}, nil
}

func (c *goCommand) consume(ctx context.Context, cl *client.Client) error {
	var messages iter.Seq2[*client.Message, error]
	o, sub := client.ConsumeOptions{Erasures: c.Erasures}, cl.Store(c.Store).Subscription(c.Subscription)
	if api.IsPattern(c.Store) {
		messages = cl.Across(c.Store).Subscription(c.Subscription, *c.Create).Messages(ctx, o)
	} else if messages = sub.Messages(ctx, o); c.Create != nil {
		_, err := sub.Create(ctx, *c.Create)
		if errors.Is(err, api.ErrSubscriptionExists) {
			_, err = sub.Update(ctx, c.Create.AsUpdate())
		}
		if err != nil {
			return err
		}
	}
	for m, err := range messages {
		if err != nil {
			return err
		}
		c.report(driverEvent{Event: m.Event, Store: m.Store().Name(), Attempt: m.Attempt, Due: m.Due})
		switch ms := time.Duration(0); {
		case m.Type == "Waits": // a slow store holds up the others unless its messages leave the loop
			c.d.running.Go(func() { c.hold(ctx); m.Ack() })
		case m.Type == "Fails" && c.Failures > 0:
			c.Failures--
			m.Fail(0, errors.New(strings.Repeat("€", 200)))
		case m.Type == "Parks":
			m.Park("no use")
		case m.Type == "Later" && m.Due.IsZero() && json.Unmarshal(m.Data, &ms) == nil:
			m.Later(ms * time.Millisecond)
		default:
			m.Ack()
		}
		if m.Type == "Last" {
			break
		}
	}
	return nil
}
