package cluster

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// oneInEachZone checks that each store has one replica in each zone, and returns how many replicas each node has.
func (s *sleepers) oneInEachZone(stores []string) map[string]int {
	s.T.Helper()
	zones, replicas, places := map[string]string{}, map[string]int{}, s.places()
	for _, n := range s.Info().Nodes {
		zones[n.Name] = n.Zone
	}
	for _, store := range stores {
		var in []string
		for name := range strings.SplitSeq(places[store], ",") {
			in = append(in, zones[name])
			replicas[name]++
		}
		slices.Sort(in)
		if !slices.Equal(in, []string{"a", "b", "c"}) {
			s.T.Errorf("%s is on %s, in the zones %v", store, places[store], in)
		}
	}
	return replicas
}

// The largest cluster forms, loses leaders and zones while clients write, and refuses another node.
func TestFifteenNodes(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		count, zones := 15, 1
		if e2e.Soaking {
			count, zones = 150, 3
		}
		s := startZoned(t, api.MaxNodes)
		stores := s.CreateMany("tenant", count, api.StoreOptions{})
		replicas := s.oneInEachZone(stores)
		for _, n := range s.Nodes {
			if want := 3 * count / len(s.Nodes); replicas[n.Name] != want {
				t.Errorf("%s has %d replicas, want %d", n.Name, replicas[n.Name], want)
			}
		}
		if risks := s.Info().ZoneRisks; risks != nil {
			t.Fatalf("%+v", risks)
		}

		w := s.keepWriting(stores, 250*time.Millisecond)
		without := func(what string, nodes ...*testcluster.Node) {
			for _, n := range nodes {
				n.Kill()
			}
			began := time.Now()
			var wg sync.WaitGroup
			for _, store := range stores { // all at once: the writers may pause through a failover
				wg.Go(func() {
					if _, err := s.Cl.Store(store).Append(e2e.Patiently(t), "s", []api.NewEvent{{Type: "T"}},
						client.Any); err != nil {
						t.Errorf("without %s, %s: %v", what, store, err)
					}
				})
			}
			// The request may reach the dead leader, so it has to be a kind that the client retries early.
			s.Must(s.Cl.ChangeStores(e2e.Patiently(t), api.StoreChange{Store: "without-" + what, Put: &api.StorePut{}}))
			s.Write("without-" + what)
			wg.Wait()
			took := max(time.Since(began), w.await(stores))
			t.Logf("without %s, all stores and a new one took writes within %v", what, took.Round(time.Millisecond))
			if testcluster.Virtual() && took > 2*time.Second {
				t.Errorf("without %s, that is more than 2 s", what)
			}
			for _, n := range nodes {
				n.Start()
			}
			s.WaitReady()
			w.await(stores)
		}
		without("a-leader", s.Node(s.Leader(s.Cl, stores[0]).Leader))
		without("the-leader-of-config", s.Node(s.Leader(s.Cl, api.ConfigStore).Leader))
		for i := range zones {
			var zone []*testcluster.Node
			for k := i; k < len(s.Nodes); k += 3 {
				zone = append(zone, s.Nodes[k])
			}
			without("zone-"+e2e.ZoneOf(i), zone...)
		}
		t.Logf("%d events are there", w.judge())

		extra := s.Add("--zone", "a")
		extra.Start()
		testcluster.Eventually(t, "the cluster hears "+extra.Name, func() error {
			if unlisted := s.Info().Unlisted; len(unlisted) != 1 {
				return fmt.Errorf("it hears %+v", unlisted)
			}
			return nil
		})
		for _, flags := range [][]string{{"--plan"}, nil} {
			s.StartCommand(t, nil, append([]string{"cluster", "add", extra.Name}, flags...)...).
				Ends(1, "the cluster has 15 nodes, which is the limit")
		}
		if nodes := s.Info().Nodes; len(nodes) != api.MaxNodes {
			t.Errorf("the cluster has %d nodes", len(nodes))
		}
	})
}

// No request fails during a rolling upgrade of the largest cluster. Virtual time cannot run an earlier build,
// so the nodes begin with the current build under another version. Outside the long suites, only the leaders
// of the configuration and of a store with consumers are upgraded.
func TestRollingUpgradeOfFifteenNodes(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		const before = "0.5.0-before"
		c := testcluster.New(t, api.MaxNodes)
		for i, n := range c.Nodes {
			n.Flags("--zone", e2e.ZoneOf(i))
		}
		c.Use(testcluster.BinaryAs(t, before))
		c.StartAll()
		s, tr := newSleepers(t, c), startTraffic(t, c, 15, 6, 2)
		places, nodes, upgraded := s.places(), c.Nodes, map[string]bool{}
		if !e2e.Soaking {
			nodes = []*testcluster.Node{
				c.Node(c.Leader(s.Cl, api.ConfigStore).Leader), c.Node(c.Leader(s.Cl, tr.stores[0]).Leader),
			}
		}
		c.Use(testcluster.Binary(t))
		s.RestartEach(nodes, func(n *testcluster.Node) {
			tr.mark(n.Name + " is upgraded")
			tr.waitCalls(50)
			upgraded[n.Name] = true
			testcluster.Eventually(t, "the cluster knows all versions", func() error {
				for _, n := range s.Info().Nodes {
					if !n.Up || (n.Version == before) == upgraded[n.Name] {
						return fmt.Errorf("it has %+v", n)
					}
				}
				return nil
			})
		})
		tr.stop()
		tr.check()
		if lost, refused := tr.tries(); lost+refused > 0 {
			t.Errorf("%d tries got no answer and %d were refused", lost, refused)
		}
		if now := s.places(); !maps.Equal(now, places) {
			t.Errorf("the stores were on %v, and are on %v", places, now)
		}
	})
}

// A cluster of nine nodes is upgraded, gets zones, and grows to the present limit.
func TestFromNineNodesToFifteen(t *testing.T) {
	e2e.Soak(t)
	c := testcluster.New(t, 9)
	c.Use(testcluster.Released(t, testcluster.LastRelease))
	c.StartAll()
	s := newSleepers(t, c)
	stores := s.CreateMany("tenant", 15, api.StoreOptions{Replicas: 3})
	w := s.keepWriting(stores, 250*time.Millisecond)
	c.Use(testcluster.Binary(t))
	for i, n := range c.Nodes {
		n.Flags("--zone", e2e.ZoneOf(i))
	}
	s.RestartEach(c.Nodes, func(*testcluster.Node) { w.await(stores) })
	s.grow([]string{"a", "b", "c", "a", "b", "c"})
	s.Must(s.Cl.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{BalanceAfterMS: 1000}))
	s.awaitSpread()
	if replicas := s.oneInEachZone(stores); len(replicas) != api.MaxNodes {
		t.Errorf("the nodes have %v replicas", replicas)
	}
	t.Logf("%d events are there", w.judge())
}

// The ports of quorate dev suffice for the largest cluster, and a second quorate dev finds other ports.
func TestDevWithFifteenNodes(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.New(t, 0)
		large := c.StartCommand(t, nil, "dev", "--nodes", "15", "--data", t.TempDir()).Says("15 nodes are up",
			":4236", ":5236", ":8236")
		c.StartCommand(t, nil, "dev", "--nodes", "1",
			"--data", t.TempDir()).Says("all ports are 20 higher", "1 node is up")
		c.StartCommand(t, nil, "dev", "--nodes", "16", "--data", t.TempDir()).Ends(2, "1 to 15 are possible")
		large.Signal(syscall.SIGTERM)
		large.Ends(0)
	})
}

// chatter counts the messages and bytes that nodes have sent one another.
type chatter struct{ nats, raft, bytes float64 }

func (c chatter) minus(o chatter) chatter {
	return chatter{c.nats - o.nats, c.raft - o.raft, c.bytes - o.bytes}
}

func (c chatter) per(n float64) chatter { return chatter{c.nats / n, c.raft / n, c.bytes / n} }

// countedCluster is a cluster in three zones whose messages are counted.
type countedCluster struct {
	*sleepers
	routes *testcluster.RouteCounter
	raft   map[*testcluster.Node]chatter // each node's last reported counts
}

const (
	countedStores = 20
	countedFor    = 5 * time.Second // a multiple of the periods of idle traffic
)

// sent returns the counts so far. It asks all nodes at the same instant.
func (c *countedCluster) sent() (sum chatter) {
	nodes := c.Running()
	reports := make([]chatter, len(nodes))
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() {
			for line := range strings.Lines(e2e.MetricsOf(c.T, n)) { // most lines match neither
				fmt.Sscanf(line, `quorate_transport_total{what="frames_out"} %g`, &reports[i].raft)
				fmt.Sscanf(line, `quorate_transport_total{what="bytes_out"} %g`, &reports[i].bytes)
			}
		})
	}
	wg.Wait()
	for i, n := range nodes {
		c.raft[n] = reports[i]
	}
	messages, bytes := c.routes.Sent()
	sum = chatter{nats: float64(messages), bytes: float64(bytes)}
	for _, r := range c.raft {
		sum.raft, sum.bytes = sum.raft+r.raft, sum.bytes+r.bytes
	}
	return sum
}

// during returns what is sent during the next d. The function do must return within that time.
func (c *countedCluster) during(d time.Duration, do func()) chatter {
	c.T.Helper()
	end, before := time.Now().Add(d), c.sent()
	do()
	if time.Now().After(end) {
		c.T.Fatalf("what is counted took %v longer than %v", time.Since(end), d)
	}
	time.Sleep(time.Until(end)) // in virtual time
	return c.sent().minus(before)
}

// countMessages returns three message counts. idle is for one idle second. wake is what is added when a store
// wakes for one write and falls asleep again. failover is for the second in which the leader of countedStores
// stores is killed.
func countMessages(t *testing.T, nodes int) (idle, wake, failover chatter) {
	cluster := testcluster.New(t, nodes, "--sleep-after", "1s")
	for i, n := range cluster.Nodes {
		n.Flags("--zone", e2e.ZoneOf(i))
	}
	routes := cluster.CountRoutes()
	cluster.StartAll()
	c := &countedCluster{newSleepers(t, cluster), routes, map[*testcluster.Node]chatter{}}
	// At every cluster size, the same three nodes have the stores. The client's node does not lead them.
	victim, cl := c.Nodes[1], client.New(c.Nodes[2].Connect())
	c.Must(c.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n1"))
	stores := c.CreateMany("tenant", countedStores,
		api.StoreOptions{Nodes: "n1,n2,n3", Leaders: api.NodeNames(victim.Name)})
	write := func() {
		for _, store := range stores {
			c.Must(cl.Store(store).Append(e2e.Patiently(t), "s", []api.NewEvent{{Type: "T"}}, client.Any))
		}
	}
	c.Closed(stores...)
	time.Sleep(countedFor) // in virtual time; new nodes and new stores cause traffic for a while

	quiet := c.during(countedFor, func() {})
	woken := c.during(countedFor, func() { write(); c.Closed(stores...) })
	write()
	for _, store := range stores {
		if leader := c.Leader(c.Cl, store).Leader; leader != victim.Name {
			t.Fatalf("%s leads %s", leader, store)
		}
	}
	failover = c.during(time.Second, func() { victim.Kill(); write() })
	return quiet.per(countedFor.Seconds()), woken.minus(quiet).per(countedStores), failover
}

// TestMessagesBetweenNodes logs the table of docs/operations/sizing.md. The messages of an idle cluster and of a
// failover grow with the number of pairs of nodes, and those of a wake with the number of nodes. A hello
// message lists all nodes, so the bytes per pair grow too. The test's bounds are about one and a half times
// the measured counts.
func TestMessagesBetweenNodes(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		table := fmt.Sprintf("%5s  %-22s %6s %6s %6s", "nodes", "", "NATS", "Raft", "KB")
		for _, nodes := range []int{3, 7, api.MaxNodes} {
			t.Run(fmt.Sprint(nodes), func(t *testing.T) {
				idle, wake, failover := countMessages(t, nodes)
				n := float64(nodes)
				pairs := n * (n - 1)
				for _, row := range []struct {
					what      string
					got, most chatter
				}{
					{"an idle second", idle, chatter{8 * pairs, 12 * pairs, (1700 + 250*n) * pairs}},
					{"a wake", wake, chatter{6 + 1.3*n, 70, 4000 + 800*n}},
					{"a second of failover", failover,
						chatter{40 + 10*pairs + 7*countedStores*(n-2), 500 + 20*pairs, 100_000 + (3000+400*n)*pairs}},
				} {
					got, most := row.got, row.most
					table += fmt.Sprintf("\n%5d  %-22s %6.0f %6.0f %6.0f",
						nodes, row.what, got.nats, got.raft, got.bytes/1000)
					if min(got.nats, got.raft, got.bytes) <= 0 || got.nats > most.nats ||
						got.raft > most.raft || got.bytes > most.bytes {
						t.Errorf("%s takes %+v; want some, and at most %+v", row.what, got, most)
					}
				}
			})
		}
		t.Log("\n" + table)
	})
}
