package cluster

import (
	"os"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/natsbus/route"
)

// compat is set under make compat, which allows time for long upgrade tests.
var compat = os.Getenv("QUORATE_COMPAT") != ""

// roll restarts one node after the other under traffic, each with the binary, as docs/operations/upgrading.md says.
func roll(t *testing.T, c *testcluster.Cluster, tr *traffic, binary, what string) {
	t.Helper()
	c.Use(binary)
	for _, n := range c.Nodes {
		tr.mark(n.Name + " stops, " + what)
		if code := n.Stop(); code != 0 {
			t.Errorf("%s ended with exit code %d on SIGTERM", n.Name, code)
		}
		tr.mark(n.Name + " starts, " + what)
		n.Start()
		c.WaitReady()
		tr.mark(n.Name + " is ready, " + what)
		tr.waitCalls(500)
	}
}

// TestRollingRestart: during a rolling restart, each request is answered at its first try.
func TestRollingRestart(t *testing.T) {
	e2e.Virtual(t, e2e.Always, func(t *testing.T) {
		stores, rounds := 30, 1
		if compat {
			stores, rounds = 1000, 3
		}
		c := testcluster.Start(t, 3)
		tr := startTraffic(t, c, stores, 12, 4)
		standstills := watchStandstills(t, tr.began)
		tr.waitCalls(500)
		for range rounds {
			roll(t, c, tr, testcluster.Binary(t), "restart")
		}
		tr.stop()
		tr.check()
		if lost, refused := tr.tries(); lost+refused > 0 {
			t.Errorf("%d tries got no answer and %d were refused", lost, refused)
		}
		paused := standstills()
		if err := checkStandstills(paused); compat && err != nil {
			t.Error(err)
		}
		if slowest := tr.slowest(paused); compat && slowest > time.Second {
			t.Errorf("a request took %v", slowest)
		}
	})
}

// TestReadyAfterAPlannedStop: a node that is ready has reopened its stores, so the next one may stop.
func TestReadyAfterAPlannedStop(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		const stores = 400 // far more than a node opens before it begins to serve
		c := testcluster.Start(t, 3)
		newSleepers(t, c).CreateMany("store", stores, api.StoreOptions{})
		n := c.Nodes[0]
		n.Stop()
		n.Start()
		c.WaitReady()
		if open := len(n.OpenStores()) - 1; open != stores { // not counting the store config
			t.Errorf("the node is ready with %d of %d stores open", open, stores)
		}
	})
}

// TestAStartingLeaderRepliesAtOnce: before a node serves, it waits until another node has replied to the writes
// that it has. Those that the starting node leads must not wait for it to serve.
func TestAStartingLeaderRepliesAtOnce(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		s, n := newSleepers(t, c), c.Nodes[0]
		s.Create("own", api.StoreOptions{Nodes: "n1"})
		n.Stop()
		var replies []*nats.Subscription
		for _, other := range c.Nodes[1:] {
			nc := s.At(other)
			reply, err := nc.SubscribeSync(nats.NewInbox())
			s.Must(nil, err)
			s.Must(nil, nc.PublishRequest("es.own.write.append.s", reply.Subject, []byte(`{"events":[{"type":"T"}]}`)))
			replies = append(replies, reply)
		}
		began := time.Now()
		n.Start()
		for _, reply := range replies {
			m, err := reply.NextMsg(testcluster.Patience)
			s.Must(nil, err)
			if took := time.Since(began); m.Header.Get(api.HeaderError) != "" || took > time.Second {
				t.Errorf("after %v, a write got %s", took, m.Data)
			}
		}
	})
}

// TestRollingUpgrade upgrades a cluster of the last release node by node to the present build. Under make
// compat it also downgrades, several times. Clients that retry notice nothing. Then the cluster gets users,
// one program after the other, and requires them.
func TestRollingUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	stores, rounds := 10, 1
	if compat {
		stores, rounds = 100, 3
	}
	c := testcluster.New(t, 3)
	c.Use(old)
	c.StartAll()
	tr := startTraffic(t, c, stores, 12, 4)
	tr.waitCalls(500)
	c.CreateStore(c.Client(), "service")
	service := testcluster.StartLoad([]*client.Client{c.Client()}, "service", 16) // its appends share requests
	for round := range rounds {
		if round > 0 {
			roll(t, c, tr, old, "back to the release")
		}
		roll(t, c, tr, testcluster.Binary(t), "upgrade")
	}
	testcluster.Eventually(t, "the upgrade is finished", func() error {
		_, err := c.Client().FinishUpgrade(e2e.Patiently(t), api.FinishUpgradeRequest{})
		return err
	})
	service.WaitAcks(t, 100)
	service.Stop(t)
	service.Check(t, c.Client(), api.Linearizable)
	requireUsers(t, c, tr)
	info, failed := e2e.Request[api.ClusterInfoResponse](t, c.Nodes[0].Connect(), "es.cluster.read.info", "")
	if failed != nil {
		t.Fatal(failed)
	}
	for _, n := range info.Nodes {
		if n.Version != api.Version {
			t.Errorf("%s runs version %s, want %s", n.Name, n.Version, api.Version)
		}
	}
}

// TestSleepBesideTheLastRelease: stores wake and sleep, with and without a write subscription, whichever
// release leads them and whichever receives the write. Replicas of both releases are verified.
func TestSleepBesideTheLastRelease(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c := testcluster.New(t, 3, e2e.SleepSoon...)
	for i, binary := range []string{testcluster.Binary(t), old, old} {
		c.Use(binary)
		c.Nodes[i].Start()
	}
	c.Use(testcluster.Binary(t))
	c.WaitReady()
	s, stores := newSleepers(t, c), []string{"new", "old", "shared"}
	for i, options := range []api.StoreOptions{{Nodes: "n1"}, {Nodes: "n2"}, {Leaders: "n1"}} {
		s.Create(stores[i], options)
	}
	events := 1
	for _, writes := range []int{1, 2 * route.SubscribeAfter, 1} {
		for _, n := range []*testcluster.Node{c.Nodes[0], c.Nodes[2]} {
			s.Closed(stores...)
			for range writes {
				for _, store := range stores {
					s.Asks(n, store+".write.append.s", `{"events":[{"type":"T"}]}`)
				}
			}
			events += writes
		}
	}
	s.have(events, stores...)
	s.verifies("new shared", 0, "new: sound", "shared: sound")
}

// requireUsers gives a program credentials while others have none, stops the other clients, and requires
// users. The program notices none of it, and all other clients are shut out. It leaves the cluster with
// an admin's login.
func requireUsers(t *testing.T, c *testcluster.Cluster, open *traffic) {
	t.Helper()
	boss, shop := e2e.NewIdentity(t), e2e.NewIdentity(t)
	admin := c.Client()
	for name, put := range map[string]api.UserPutRequest{
		"boss": {Keys: []string{boss.Key}, Grants: []api.Grant{{Role: api.ClusterAdmin}}},
		"shop": {Keys: []string{shop.Key}, Grants: []api.Grant{{Role: api.Writer, Stores: []string{"shop-*"}}}},
	} {
		if _, err := admin.PutUser(t.Context(), name, put); err != nil {
			t.Fatal(err)
		}
	}
	program := startTrafficAs(t, c, "shop", 4, 6, 2, shop.Login())
	program.waitCalls(200)
	open.waitCalls(200)
	open.stop()
	open.check()
	required := true
	c.Login = boss.Login()
	if _, err := c.Client().SetAuth(t.Context(), api.AuthRequest{Required: &required}); err != nil {
		t.Fatal(err)
	}
	program.waitCalls(200)
	for _, n := range c.Nodes {
		if !e2e.Refused(t, n) {
			t.Errorf("%s lets a client in without credentials", n.Name)
		}
	}
	program.stop()
	program.check()
	if lost, refused := program.tries(); lost+refused > 0 {
		t.Errorf("of the program with credentials, %d tries got no answer and %d were refused", lost, refused)
	}
}
