package cluster

import (
	"encoding/json"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/natsbus/route"
)

// compat says that there is time for long upgrades: make compat.
var compat = os.Getenv("QUORATE_COMPAT") != ""

// roll restarts one node after the other under traffic, each with the binary, as docs/upgrading.md says.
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

// TestRollingRestart: a rolling restart costs clients nothing. Each request is answered at its first try.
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
		const stores = 400 // far more than open before the node serves
		c := testcluster.Start(t, 3)
		newSleepers(t, c).CreateMany("store", stores, api.StoreOptions{})
		n := c.Nodes[0]
		n.Stop()
		n.Start()
		c.WaitReady()
		if open := len(n.OpenStores()) - 1; open != stores { // without config
			t.Errorf("the node is ready with %d of %d stores open", open, stores)
		}
	})
}

// TestRollingUpgrade upgrades a cluster of the last release node by node to the present build. Under
// make compat it also goes back, several times. Clients that try again notice nothing. Then
// the cluster gets users, one program after the other, and requires them.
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
// release leads them and whichever takes the write. Replicas of both releases are verified.
func TestSleepBesideTheLastRelease(t *testing.T) {
	sleepBeside(t, testcluster.LastRelease).verifies("new shared", 0, "new: sound", "shared: sound")
}

// TestSleepBeside030: the same holds beside 0.3.0, but a verification cannot judge its replicas.
func TestSleepBeside030(t *testing.T) {
	s := sleepBeside(t, testcluster.Release030)
	s.verifies("new shared", 1, "new: sound", "shared on n2: unknown", "older than 0.4.0",
		"2 sound, 0 repaired, 0 damaged, 2 unknown")
}

// sleepBeside writes to sleeping stores of a cluster in which n2 and n3 run the release.
func sleepBeside(t *testing.T, release string) *sleepers {
	old := testcluster.Released(t, release)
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
	return s
}

// TestSkippingARelease: a node ends when it meets one of a release that is too old, and leaves that
// node's cluster and its own data intact. A cluster that is stopped as a whole can skip releases.
func TestSkippingARelease(t *testing.T) {
	old, present := testcluster.Released(t, testcluster.OldRelease), testcluster.Binary(t)
	t.Parallel()
	c := testcluster.New(t, 3)
	start := func(binary string, nodes ...*testcluster.Node) {
		c.Use(binary)
		for _, n := range nodes {
			n.Start()
		}
	}
	stop := func(nodes ...*testcluster.Node) {
		for _, n := range nodes {
			n.Stop()
		}
	}
	first := c.Nodes[0]
	refusals := 0
	refuses := func() {
		t.Helper()
		code := first.WaitExit()
		if refusals++; code != 1 || strings.Count(first.Log(), "upgrade every node to 0.3.0 first") != refusals {
			t.Fatalf("beside old nodes, the node ends with exit code %d:\n%s", code, first.Log())
		}
	}
	start(old, c.Nodes...)
	c.WaitReady()
	c.CreateStore(c.Client(), "orders")
	load := testcluster.StartLoad([]*client.Client{c.Client()}, "orders", 4)
	load.WaitAcks(t, 50)

	// A rolling upgrade ends at its first node, which can go back.
	stop(first)
	start(present, first)
	refuses()
	load.WaitAcks(t, 50)
	start(old, first)
	c.WaitReady()
	load.WaitAcks(t, 50)
	load.Stop(t)
	load.Check(t, c.Client(), api.Linearizable)

	// The old nodes come when the new one serves already.
	stop(c.Nodes...)
	logged := len(first.Log())
	start(present, first)
	testcluster.Eventually(t, "the node serves", func() error {
		if !strings.Contains(first.Log()[logged:], "the node serves") {
			return errors.New("it has not logged that")
		}
		return nil
	})
	start(old, c.Nodes[1:]...)
	refuses()
	start(old, first)
	c.WaitReady()
	load.Check(t, c.Client(), api.Linearizable)

	// All but one are upgraded in one step. The last one comes back old, and stops no other.
	stop(c.Nodes...)
	start(present, c.Nodes[1:]...)
	c.WaitReady()
	start(old, first)
	for _, n := range c.Nodes[1:] {
		testcluster.Eventually(t, "the old node is reported", func() error {
			if !strings.Contains(n.Log(), "stop or upgrade the older node") {
				return errors.New("it has not logged that")
			}
			return nil
		})
	}
	c.WaitReady()
	c.CreateStore(c.Client(), "beside")
	for i, n := range c.Nodes { // without ids, so a second copy would show
		nc := n.Connect()
		for j := range 20 {
			reply, err := nc.Request("es.beside.write.append.s", []byte(`{"events":[{"type":"T"}]}`), time.Minute)
			var res api.AppendResponse
			if err != nil || json.Unmarshal(reply.Data, &res) != nil || res.Position != uint64(20*i+j+1) {
				t.Fatalf("append %d at %s: %+v, %v", j, n.Name, res, err)
			}
		}
	}
	stop(first)
	start(present, first)
	c.WaitReady()
	load.Check(t, c.Client(), api.Linearizable)
}

// requireUsers gives a program credentials while others have none, ends the others, and requires users. The program notices none of it, and everybody else is shut out. It leaves the cluster with an admin's login.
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
