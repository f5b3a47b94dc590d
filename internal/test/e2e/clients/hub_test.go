package clients

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestContractThroughAHub tests the API as it is seen by the clients of a hub, a NATS system to which the
// nodes connect as leaves. The clients and some of the nodes use different servers of the hub. It skips what
// differs there: any node may answer a read, and events are pushed only to es.<store>.push. See
// TestEventsForAHub.
func TestContractThroughAHub(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		h := e2e.NewHub(t, "app")
		h.Opts.MaxPayload = api.MaxPayload
		second := h.Second()
		h.Start()
		c := testcluster.New(t, 3, "--leaf-creds", h.Creds["app"], "--leaf-max-payload", "8MiB")
		for i, n := range c.Nodes {
			n.Flags("--leaf-remote", []string{h.Remote(), second.Remote(), h.Remote()}[i])
			n.Start()
		}
		c.WaitReady()
		h.Through(c, "app")
		contract(t, c, "every node reads", "pushes")
	})
}

// TestNodesEndUnderAHub: every write that was acknowledged to a hub's clients is stored once, even when the
// leader dies. When nodes are stopped one after the other, every request of any client is answered.
func TestNodesEndUnderAHub(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		h := e2e.NewHub(t, "app").Start()
		c := testcluster.Start(t, 3, "--leaf-remote", h.Remote(), "--leaf-creds", h.Creds["app"])
		direct := c.Client()
		c.CreateStore(direct, "orders")
		h.Through(c, "app")
		load := testcluster.StartLoad(e2e.Clients(c, 4), "orders", 8)
		load.WaitAcks(t, 500)
		killed := c.Node(c.Leader(direct, "orders").Leader)
		killed.Kill()
		load.WaitAcks(t, 500)
		killed.Start()
		h.Serves("app", 3)
		load.WaitAcks(t, 100)
		load.Stop(t)
		t.Logf("%d appends were acknowledged", load.Acks())
		load.Check(t, client.New(h.Connect("app")), "")

		c.WaitReady()
		stop, ended := make(chan struct{}), make(chan int)
		var again atomic.Int64
		const askers = 8
		for i := range askers {
			nc := h.Connect("app")
			go func() { // exits on stop, or when a request fails
				answered := 0
				defer func() { ended <- answered }()
				for {
					select {
					case <-stop:
						return
					default:
					}
					m, err := nc.Request(fmt.Sprintf("es.orders.write.append.plain-%d", i),
						[]byte(`{"events":[{"type":"T"}]}`), e2e.RequestTimeout)
					// The hub routed the request to a node just as that node left.
					if errors.Is(err, nats.ErrNoResponders) {
						again.Add(1)
						continue
					}
					if err != nil || m.Header.Get(api.HeaderError) != "" {
						t.Errorf("request %d of client %d: %v, %+v", answered, i, err, m)
						return
					}
					answered++
				}
			}()
		}
		for _, n := range c.Nodes {
			if code := n.Stop(); code != 0 {
				t.Errorf("%s exits with %d", n.Name, code)
			}
			n.Start()
			c.WaitReady()
			h.Serves("app", 3)
		}
		close(stop)
		answered := 0
		for range askers {
			answered += <-ended
		}
		if answered < 100*len(c.Nodes) {
			t.Errorf("only %d requests were answered: the test has seen too little", answered)
		}
		if n := again.Load(); n > 1 {
			t.Errorf("%d requests found no responders", n)
		}
		c.Via, c.Login = "", nil
		c.WaitSame("orders")
		streams, failed := e2e.Request[api.StreamsResponse](t, c.Nodes[0].Connect(),
			"es.orders.read.streams", `{"prefix":"plain-"}`)
		if failed != nil {
			t.Fatal(failed)
		}
		written := 0
		for _, s := range streams.Streams {
			written += int(s.Events)
		}
		if written != answered {
			t.Errorf("%d appends were answered, and %d events are there", answered, written)
		}
	})
}

// TestEventsForAHub: a hub's clients receive each live event once, whichever node leads, and subscriptions
// push events to them. A message that is too large for the hub does not disconnect the nodes.
func TestEventsForAHub(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		h := e2e.NewHub(t, "app").Start()
		c := testcluster.Start(t, 3, "--leaf-remote", h.Remote(), "--leaf-creds", h.Creds["app"])
		direct := c.Client()
		c.CreateStore(direct, "orders")
		h.Serves("app", 3)
		nc := h.Connect("app")
		subscribe := func(subject string) *nats.Subscription {
			t.Helper()
			sub, err := nc.SubscribeSync(subject)
			if err != nil {
				t.Fatal(err)
			}
			return sub
		}
		live, structured := subscribe("es.orders.event.>"), subscribe("es.orders.cloudevent.>")
		hear(t, c, direct, "orders", live, structured)
		const each = 20
		for round, n := range c.Nodes {
			e2e.Lead(t, c, direct, "orders", n.Name)
			for i := range each {
				if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.s",
					fmt.Sprintf(`{"events":[{"type":"T","data":%d}]}`, round*each+i)); failed != nil {
					t.Fatal(failed)
				}
			}
		}
		for i := range each * len(c.Nodes) {
			m, err := live.NextMsg(testcluster.Patience)
			if err != nil || string(m.Data) != fmt.Sprint(i) || m.Header.Get("ce-version") != fmt.Sprint(i) {
				t.Fatalf("live event %d: %v, %+v", i, err, m)
			}
			if m, err = structured.NextMsg(testcluster.Patience); err != nil ||
				!strings.Contains(string(m.Data), fmt.Sprintf(`"data":%d`, i)) {
				t.Fatalf("live event %d as JSON: %v, %+v", i, err, m)
			}
		}

		large := func(stream string, size int) {
			t.Helper()
			ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
			defer cancel()
			data := []byte(`"` + strings.Repeat("x", size) + `"`)
			if _, err := direct.Store("orders").Append(ctx, stream, []api.NewEvent{{Type: "Large", Data: data}},
				client.Any); err != nil {
				t.Fatal(err)
			}
		}
		before := h.Srv.NumLeafNodes()
		large("huge", api.MaxEventData-len(`""`))
		_, failed := e2e.Request[api.ReadResponse](t, nc, "es.orders.read.stream.huge", "")
		if err := e2e.WantError(failed, api.ErrTooLarge); err != nil {
			t.Error(err)
		}
		for range 7 {
			large("pages", 300_000)
		}
		for _, way := range []struct{ subject, from, more string }{
			{"stream.pages", "from", ""}, {"stream.pages", "from", `,"backward":true`},
			{"query", "after", `,"query":{"items":[{"stream_prefixes":["pages"]}]}`},
			{"query", "after", `,"query":{"items":[{"stream_prefixes":["pages"]}]},"backward":true`},
		} {
			got, pages, from := map[uint64]bool{}, 0, ""
			for end := false; !end; pages++ {
				page, failed := e2e.Request[api.ReadResponse](t, nc, "es.orders.read."+way.subject,
					"{"+strings.TrimPrefix(from+way.more, ",")+"}")
				if failed != nil {
					t.Fatalf("%+v: %v", way, failed)
				}
				for _, e := range page.Events {
					if got[e.Version] {
						t.Fatalf("%+v: version %d came twice", way, e.Version)
					}
					got[e.Version] = true
				}
				end, from = page.End, fmt.Sprintf(`,%q:%d`, way.from, page.Next)
			}
			if len(got) != 7 || pages < 3 {
				t.Errorf("%+v: %d of 7 events came on %d pages", way, len(got), pages)
			}
		}
		if after := h.Srv.NumLeafNodes(); before != 3 || after != 3 {
			t.Errorf("the hub had %d leaf connections, and has %d", before, after)
		}

		create := func(subject string) *api.Error {
			_, failed := e2e.Request[api.Reply](t, nc, "es.orders.write.subscription.create.mail",
				`{"deliver_subject":"`+subject+`","query":{"items":[{"stream_prefixes":["s"]}]}}`)
			return failed
		}
		if err := e2e.WantError(create("mail"), api.ErrBadRequest); err != nil {
			t.Errorf("a subject where it could publish to programs of the hub: %v", err)
		}
		if failed := create("es.orders.push.mail"); failed != nil {
			t.Fatal(failed)
		}
		pushed := make(chan *nats.Msg, each*len(c.Nodes))
		for range 2 { // consumers that share the work
			if _, err := h.Connect("app").ChanQueueSubscribe("es.orders.push.mail", "mailers", pushed); err != nil {
				t.Fatal(err)
			}
		}
		late := time.NewTimer(testcluster.Patience)
		defer late.Stop()
		for got := map[string]bool{}; len(got) < each*len(c.Nodes); {
			select {
			case m := <-pushed:
				if got[string(m.Data)] || m.Header.Get("Quorate-Attempt") != "1" {
					t.Fatalf("event %s was pushed again: %v", m.Data, m.Header)
				}
				got[string(m.Data)] = true
				if ack, failed := e2e.Request[api.SubscriptionAckResponse](t, nc, m.Reply, ""); failed != nil ||
					ack.Done != 1 {
					t.Fatalf("acknowledge %s: %v %+v", m.Data, failed, ack)
				}
			case <-late.C:
				t.Fatalf("%d events were pushed", len(got))
			}
		}
	})
}

// hear returns when every node knows about the hub's clients that subscribe to the store's events, which is a
// moment after the hub knows. It drains the messages that those clients have received until then.
func hear(t testing.TB, c *testcluster.Cluster, cl *client.Client, store string, live ...*nats.Subscription) {
	t.Helper()
	for _, n := range c.Nodes {
		e2e.Lead(t, c, cl, store, n.Name)
		testcluster.Eventually(t, n.Name+" knows who listens at the hub", func() error {
			e2e.AppendAs(t, cl, store, "warm")
			_, err := live[len(live)-1].NextMsg(100 * time.Millisecond) // the last to subscribe
			return err
		})
	}
	e2e.AppendAs(t, cl, store, "begin")
	for _, sub := range live {
		skip(t, sub, "begin")
	}
}

// skip discards events until an event of the stream has arrived.
func skip(t testing.TB, sub *nats.Subscription, stream string) {
	t.Helper()
	for {
		m, err := sub.NextMsg(testcluster.Patience)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(m.Subject, "."+stream) {
			return
		}
	}
}
