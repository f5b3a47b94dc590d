package e2e

import (
	"context"
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/testcluster"
)

// TestADeleteIsNotRepeated: the followers get a delete, and the leader does not hear their answers.
// What is appended at the next leader outlives that delete.
func TestADeleteIsNotRepeated(t *testing.T) {
	t.Parallel()
	nw := testcluster.NewNetwork(t, 3)
	c := testcluster.NewAt(t, nw.Places())
	c.StartAll()
	cl := c.Client()
	c.CreateStore(cl, "orders")
	ctx, cancel := context.WithTimeout(t.Context(), 3*testcluster.Patience)
	defer cancel()
	for _, expected := range []int{api.ExpectAny, api.ExpectExists} {
		c.WaitReady()
		leader := c.Node(c.Leader(cl, "orders").Leader)
		other := c.Nodes[0]
		if other == leader {
			other = c.Nodes[1]
		}
		near, orders := leader.Connect(), client.New(other.Connect()).Store("orders")
		add := func(s *client.Store) {
			t.Helper()
			if _, err := s.Append(ctx, "cart", []api.NewEvent{{Type: "T"}}, client.Any); err != nil {
				t.Fatal(err)
			}
		}
		add(client.New(near).Store("orders"))
		c.WaitSame("orders")
		replies, err := near.SubscribeSync(nats.NewInbox())
		if err != nil {
			t.Fatal(err)
		}
		host := hostOf(nw, c, leader.Name)
		host.Deafen(host.Others()...)
		if err := near.PublishRequest("es.orders.write.delete.cart", replies.Subject, fmt.Appendf(nil, `{"expected_version":%d}`, expected)); err != nil {
			t.Fatal(err)
		}
		at := map[string]*client.Client{other.Name: client.New(other.Connect())}
		testcluster.Eventually(t, "another node leads", func() error { return leadsElsewhere(at, leader.Name) })
		before, err := orders.StreamState(ctx, "cart")
		if err != nil {
			t.Fatal(err)
		}
		add(orders)
		nw.Heal()
		reply, err := replies.NextMsgWithContext(ctx)
		if err != nil {
			t.Fatal(err)
		}
		t.Logf("the first try had taken effect: %v; the reply: %s", before.Deleted, reply.Data)
		// On a slow machine the leader may give up before it proposes: then the next one deletes, once.
		if after, err := orders.StreamState(ctx, "cart"); err != nil || before.Deleted && after.Deleted {
			t.Fatalf("one request deleted the stream twice, and with it an acknowledged event: %+v, %v", after, err)
		}
	}
}
