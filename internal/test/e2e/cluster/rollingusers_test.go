package cluster

import (
	"fmt"
	"net"
	"net/url"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestRollingRestartWithUsers is TestRollingRestart for clients that log in as a user.
func TestRollingRestartWithUsers(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 3)
		shop := g.AddUser("shop", api.Grant{Role: api.Writer, Stores: []string{"store-*"}})
		tr := startTrafficAs(t, g.Cluster, "store", 6, 12, 3, shop.Login())
		tr.waitCalls(300)
		roll(t, g.Cluster, tr, testcluster.Binary(t), "restart")
		tr.stop()
		tr.check()
		if lost, refused := tr.tries(); lost+refused > 0 {
			t.Errorf("%d tries got no answer and %d were refused", lost, refused)
		}
	})
}

// TestRequestsOfUsersOfANodeThatStops: however many requests of a user wait when a node is stopped,
// each is answered, once.
func TestRequestsOfUsersOfANodeThatStops(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 3)
		g.CreateStore(g.Admin, "orders")
		tr := &traffic{t: t, c: g.Cluster, login: []nats.Option{
			g.AddUser("shop", api.Grant{Role: api.Writer, Stores: []string{"orders"}}).Login(),
		}}
		nc := tr.connect(0)
		const requests = 300
		inbox := nc.NewInbox()
		answers, err := nc.SubscribeSync(inbox + ".*")
		if err != nil {
			t.Fatal(err)
		}
		for i := range requests { // these requests wait for events that never come
			if err := nc.PublishRequest("es.orders.read.all", fmt.Sprint(inbox, ".", i),
				[]byte(`{"after":0,"wait_ms":20000}`)); err != nil {
				t.Fatal(err)
			}
		}
		// This request is processed after the waiting ones.
		if _, err := nc.Request("es.config.read.whoami", nil, testcluster.Patience); err != nil {
			t.Fatal(err)
		}
		if code := g.Nodes[0].Stop(); code != 0 {
			t.Errorf("the node ended with exit code %d", code)
		}
		got := map[string]int{}
		for len(got) < requests {
			m, err := answers.NextMsg(testcluster.Patience)
			if err != nil {
				t.Fatalf("%d of %d requests were answered: %v", len(got), requests, err)
			}
			got[m.Subject]++
			if got[m.Subject] > 1 {
				t.Errorf("%s was answered twice", m.Subject)
			}
		}
	})
}

// TestOrderOfUsersOfANodeThatStops is TestOrderOfClientsOfANodeThatStops for clients with a user.
// It stops one node.
func TestOrderOfUsersOfANodeThatStops(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 3)
		g.CreateStore(g.Admin, "orders")
		tr := &traffic{t: t, c: g.Cluster, login: []nats.Option{
			g.AddUser("shop", api.Grant{Role: api.Writer, Stores: []string{"orders"}}).Login(),
		}}
		flow(t, "while a node is stopped", "orders", []*nats.Conn{tr.connect(0), tr.connect(0), tr.connect(1)},
			func() { g.Nodes[0].Stop() })
	})
}

// TestRollingRestartThroughOthers: clients of another NATS system lose no request either, whether the nodes
// are leaves of that system or it is a leaf of theirs. While its server reaches no node, or has just chosen a
// node that is leaving, it replies that there are no responders.
func TestRollingRestartThroughOthers(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		through := func(t *testing.T, c *testcluster.Cluster, login ...nats.Option) {
			tr := startTrafficAs(t, c, "store", 6, 12, 3, login...)
			tr.waitCalls(300)
			roll(t, c, tr, testcluster.Binary(t), "restart")
			tr.stop()
			tr.check()
			if lost, _ := tr.tries(); lost > 0 {
				t.Errorf("%d tries got no answer", lost)
			}
			for _, call := range tr.calls {
				for _, why := range call.refused {
					if !strings.Contains(why, nats.ErrNoResponders.Error()) {
						t.Errorf("%s was refused: %s", call.what, why)
					}
				}
			}
		}
		t.Run("a hub", func(t *testing.T) {
			h := e2e.NewHub(t, "app").Start()
			c := testcluster.Start(t, 3, "--leaf-remote", h.Remote(), "--leaf-creds", h.Creds["app"])
			h.Through(c, "app")
			through(t, c, c.Login)
		})
		t.Run("a leaf", func(t *testing.T) {
			boss := e2e.NewIdentity(t)
			c := testcluster.New(t, 3, "--admin", boss.Key)
			var remotes []*url.URL
			for i, port := range testcluster.FreePorts(t, 3) {
				addr := net.JoinHostPort("127.0.0.1", fmt.Sprint(port))
				c.Nodes[i].Flags("--leaf-listen", addr)
				c.Nodes[i].Start()
				remotes = append(remotes, &url.URL{Scheme: "nats-leaf", Host: addr})
			}
			c.Login = boss.Login()
			c.WaitReady()
			team := (&e2e.Guarded{Cluster: c, Boss: boss, Admin: c.Client()}).AddUser("team",
				api.Grant{Role: api.ClusterAdmin})
			c.Via, c.Login = e2e.StartLeaf(t, e2e.CredsOf(t, team), remotes).ClientURL(), nil
			testcluster.Eventually(t, "clients of the leaf are served", func() error {
				_, err := c.Nodes[0].Connect().Request("es.config.read.whoami", nil, testcluster.Patience)
				return err
			})
			through(t, c)
		})
	})
}
