package clients

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// serviceNames: a store may have the same name as the nodes' micro service. NATS puts all queue subscriptions
// with one name into one group, and the store's leader must not share its group with the service.
func serviceNames(t *testing.T, c *testcluster.Cluster, nc *nats.Conn) {
	for _, name := range []string{"quorate", "nodes"} {
		if _, failed := e2e.Request[api.ConfigPutResponse](t, nc, "es.config.write.put."+name, ``); failed != nil {
			t.Fatal(failed)
		}
		for i := range 12 { // every request is answered
			res, failed := e2e.Request[api.AppendResponse](t, nc, "es."+name+".write.append.s",
				fmt.Sprintf(`{"events":[{"id":"%d","type":"A"}]}`, i))
			if failed != nil || res.Version != uint64(i) {
				t.Errorf("append %d to store %s: %v %+v", i, name, failed, res)
			}
		}
	}
}

// The micro library answers PING, INFO and STATS on any reply subject that the client names. Its answer must
// not reach a subject to which the client may not publish, and must not be executed as a request.
func serviceReplies(t *testing.T, c *testcluster.Cluster, nc *nats.Conn) {
	if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.srv",
		`{"events":[{"id":"srv-first","type":"A"}]}`); failed != nil {
		t.Fatal(failed)
	}
	events, err := nc.SubscribeSync("es.orders.event.srv")
	if err != nil {
		t.Fatal(err)
	}
	for _, verb := range []string{"PING", "INFO", "STATS"} {
		for _, reply := range []string{"es.orders.event.srv", "es.orders.write.append.srv"} {
			if err := nc.PublishRequest("$SRV."+verb+".quorate", reply, nil); err != nil {
				t.Fatal(err)
			}
		}
		// A request with an inbox is answered, which shows that the earlier requests were processed.
		if _, err := nc.Request("$SRV."+verb+".quorate", nil, e2e.RequestTimeout); err != nil {
			t.Errorf("%s: %v", verb, err)
		}
	}
	res, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.srv",
		`{"events":[{"id":"last","type":"A"}]}`)
	if failed != nil || res.Version != 1 {
		t.Errorf("the append after them: %v %+v", failed, res)
	}
	m, err := events.NextMsg(testcluster.Patience)
	// This earlier event may be published a moment after its append was answered.
	if err == nil && m.Header.Get("ce-id") == "srv-first" {
		m, err = events.NextMsg(testcluster.Patience)
	}
	if err != nil || m.Header.Get("ce-id") != "last" {
		t.Errorf("the first live event: %v %v %s", err, m.Header, m.Data)
	}
}

// TestListenerOfEverything: a client that subscribes to all subjects is not mistaken for a store's leader.
// Writes are answered while it listens, even when the store has no leader.
func TestListenerOfEverything(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		leader := c.Node(c.CreateStore(cl, "orders").Leader)
		at := c.Nodes[0]
		if at == leader {
			at = c.Nodes[1]
		}
		nc := at.Connect()
		if _, err := nc.Subscribe(">", func(*nats.Msg) {}); err != nil {
			t.Fatal(err)
		}
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
		if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.nosuch.write.append.s",
			`{"events":[{"type":"A"}]}`); e2e.WantError(failed, api.ErrStoreNotFound) != nil {
			t.Errorf("an unknown store: %v", failed)
		}
		leader.Kill()
		other := slices.IndexFunc(c.Nodes, func(n *testcluster.Node) bool { return n != at && n != leader })
		c.Nodes[other].Kill() // no leader can be elected
		subject, body := "es.orders.write.append.s", `{"events":[{"id":"1","type":"A"}]}`
		// The first request may be routed to a dead node before this server notices that the connection is
		// closed. It then gets no answer at all; see subjects.md.
		if _, err := nc.Request(subject, []byte(body), time.Second); err != nil && !errors.Is(err, nats.ErrTimeout) {
			t.Fatal(err)
		}
		for range 2 { // these appends must be answered, or e2e.Request fails the test
			if _, failed := e2e.Request[api.AppendResponse](t, nc, subject, body); failed == nil {
				t.Fatal("an append is acknowledged without a majority")
			}
		}
		c.Nodes[other].Start()
		for asked := time.Now(); ; {
			_, failed := e2e.Request[api.AppendResponse](t, nc, subject, body)
			if failed == nil {
				break
			}
			if time.Since(asked) > testcluster.Patience {
				t.Fatalf("no write was taken: %v", failed)
			}
		}
	})
}
