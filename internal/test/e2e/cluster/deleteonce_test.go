package cluster

import (
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestADeleteIsNotRepeated: the followers receive a delete, but the leader does not receive their answers.
// What is appended at the next leader survives that delete.
func TestADeleteIsNotRepeated(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		nw := testcluster.NewNetwork(t, 3)
		c := testcluster.NewAt(t, nw.Places())
		c.StartAll()
		cl := c.Client()
		c.CreateStore(cl, "orders")
		leader := c.Node(c.Leader(cl, "orders").Leader)
		other := c.Nodes[0]
		if other == leader {
			other = c.Nodes[1]
		}
		near, far := client.New(leader.Connect()), client.New(other.Connect())
		add := func(at *client.Client, stream string) {
			t.Helper()
			if _, err := at.Store("orders").Append(e2e.Patiently(t), stream, []api.NewEvent{{Type: "T"}},
				client.Any); err != nil {
				t.Fatal(err)
			}
		}
		deleted := func() bool {
			t.Helper()
			state, err := far.Store("orders").StreamState(e2e.Patiently(t), "cart")
			if err != nil {
				t.Fatal(err)
			}
			return state.Deleted
		}
		add(near, "cart")
		c.WaitSame("orders")
		host := hostOf(nw, c, leader.Name)
		host.Deafen(host.Others()...)
		if err := near.Conn().PublishRequest("es.orders.write.delete.cart", nats.NewInbox(),
			[]byte(`{"expected_version":-4}`)); err != nil {
			t.Fatal(err)
		}
		testcluster.Eventually(t, "another node leads", func() error {
			return leadsElsewhere(map[string]*client.Client{other.Name: far}, leader.Name)
		})
		first := deleted() // on a slow machine the leader may give up before it proposes
		add(far, "cart")
		nw.Heal()
		add(near, "other") // writes of one connection stay in order, so the delete has finished when this returns
		t.Logf("the first try took effect: %v", first)
		if first && deleted() {
			t.Error("one request deleted the stream twice, and with it an acknowledged event")
		}
	})
}
