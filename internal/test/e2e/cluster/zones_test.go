package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func startZoned(t *testing.T, nodes int, flags ...string) *sleepers {
	c := testcluster.New(t, nodes, flags...)
	for i, n := range c.Nodes {
		n.Flags("--zone", e2e.ZoneOf(i))
	}
	c.StartAll()
	return newSleepers(t, c)
}

// grow starts a node in each of the zones, which may be "", and adds it to the cluster.
func (s *sleepers) grow(zones []string, flags ...string) {
	for _, zone := range zones {
		n := s.Add(flags...)
		if zone != "" {
			n.Flags("--zone", zone)
		}
		n.Start()
		s.Change(s.Cl, "add", n.Name, api.MemberRequest{})
	}
	s.WaitReady()
}

// balance sends the balance request, and retries until a node has taken on the job of balancing the cluster.
func (s *sleepers) balance(plan bool) (res *api.BalanceResponse) {
	s.T.Helper()
	testcluster.Eventually(s.T, "a node watches the cluster", func() (err error) {
		res, err = s.Cl.Balance(e2e.Patiently(s.T), api.BalanceRequest{Plan: plan})
		return err
	})
	return res
}

// awaitSpread waits until no replica is left to move, and returns how many each node has. It keeps waiting as
// long as replicas are moving.
func (s *sleepers) awaitSpread() (replicas []int) {
	s.T.Helper()
	for left := -1; left != 0; {
		before := left
		testcluster.Eventually(s.T, "replicas move", func() error {
			info, planned := s.Info(), s.balance(true).Replicas
			replicas, left = nil, planned
			recorded := strings.Join(slices.Collect(maps.Values(s.places())), ",") + ","
			for _, n := range info.Nodes {
				differs := n.Replicas - strings.Count(recorded, n.Name+",")
				replicas, left = append(replicas, n.Replicas), left+max(differs, -differs)
			}
			if info.Spreading != nil {
				left++
			}
			if left == before {
				return fmt.Errorf("the nodes have %v, and %d are planned: %+v", replicas, planned, info.Spreading)
			}
			return nil
		})
	}
	return replicas
}

// awaitReason waits until the cluster reports why its replicas do not move.
func (s *sleepers) awaitReason(text string) *api.Spreading {
	s.T.Helper()
	var p *api.Spreading
	testcluster.Eventually(s.T, "the reason is "+text, func() error {
		p = s.Info().Spreading
		if p == nil || !strings.Contains(p.Reason, text) {
			return fmt.Errorf("%+v", p)
		}
		return nil
	})
	return p
}

// places returns the names of each store's nodes, as the store's record in the configuration lists them.
func (s *sleepers) places() map[string]string {
	s.T.Helper()
	records, err := s.Cl.Stores(e2e.Patiently(s.T))
	s.Must(records, err)
	on := make(map[string]string)
	for _, r := range records {
		var names []string
		for _, id := range r.Members {
			name, _, _ := strings.Cut(id, "~")
			names = append(names, name)
		}
		on[r.Store] = strings.Join(names, ",")
	}
	return on
}

func (s *sleepers) says(want string, args ...string) {
	s.T.Helper()
	testcluster.Eventually(s.T, fmt.Sprintf("quorate %v says %q", args, want), func() error {
		if out, errs, code := s.Run(s.T, "", args...); code != 0 || !strings.Contains(out, want) {
			return fmt.Errorf("exit code %d: %s%s", code, out, errs)
		}
		return nil
	})
}

// tenantWriters appends to each store, one event at a time with a pause between them.
type tenantWriters struct {
	s    *sleepers
	stop context.CancelFunc
	wg   sync.WaitGroup

	mu    sync.Mutex // guards the fields below
	acked map[string]int
	began map[string]time.Time // when the last acknowledged append began
	worst time.Duration        // the longest time that an append took
}

func (s *sleepers) keepWriting(stores []string, pause time.Duration) *tenantWriters {
	ctx, stop := context.WithCancel(s.T.Context())
	w := &tenantWriters{s: s, stop: stop, acked: map[string]int{}, began: map[string]time.Time{}}
	var clients []*client.Client
	for range 6 {
		clients = append(clients, s.Client())
	}
	for i, store := range stores {
		w.wg.Go(func() {
			for n := 0; ; n++ {
				began := time.Now()
				// An append that has begun runs to completion.
				try, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
				_, err := clients[i%len(clients)].Store(store).Append(try, "w",
					[]api.NewEvent{{ID: fmt.Sprint("e", n), Type: "T"}}, int64(n-1))
				cancel()
				if err != nil {
					s.T.Errorf("append %d to %s: %v", n, store, err)
					return
				}
				w.mu.Lock()
				w.acked[store], w.began[store], w.worst = n+1, began, max(w.worst, time.Since(began))
				w.mu.Unlock()
				select {
				case <-ctx.Done():
					return
				case <-time.After(pause):
				}
			}
		})
	}
	s.T.Cleanup(func() { stop(); w.wg.Wait() })
	w.await(stores)
	return w
}

// await waits until each store has acknowledged an append that began after the call. It returns the
// longest time that an append has taken since the last call.
func (w *tenantWriters) await(stores []string) (worst time.Duration) {
	w.s.T.Helper()
	since := time.Now()
	testcluster.Eventually(w.s.T, "all stores take writes", func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if i := slices.IndexFunc(stores, func(store string) bool { return !w.began[store].After(since) }); i >= 0 {
			return errors.New(stores[i] + " does not")
		}
		worst, w.worst = w.worst, 0
		return nil
	})
	return worst
}

// judge stops the writers, and checks that each acknowledged event is stored once and in order.
func (w *tenantWriters) judge() (events int) {
	w.stop()
	w.wg.Wait()
	for store, acked := range w.acked {
		n := 0
		for e, err := range w.s.Cl.Store(store).ReadAll(e2e.Patiently(w.s.T), client.ReadOptions{}) {
			w.s.Must(e, err)
			if e.Stream == "w" {
				if e.ID != fmt.Sprint("e", n) {
					w.s.T.Errorf("%s has %s as its event %d", store, e.ID, n)
				}
				n++
			}
		}
		events += n
		if n != acked {
			w.s.T.Errorf("%s has %d of %d acknowledged events", store, n, acked)
		}
	}
	return events
}

// A cluster of six nodes in three zones loses each zone in turn, and then spreads its replicas to three more
// nodes.
func TestZones(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		count, pause := 200, 250*time.Millisecond
		if testcluster.Virtual() && !e2e.Soaking {
			count, pause = 45, time.Second
		}
		s := startZoned(t, 6)
		stores := s.CreateMany("tenant", count, api.StoreOptions{})
		if risks := s.Info().ZoneRisks; risks != nil {
			t.Fatalf("%+v", risks)
		}
		w := s.keepWriting(stores, pause)
		for i := range 3 {
			s.Nodes[i].Kill()
			s.Nodes[i+3].Kill()
			worst := w.await(stores)
			t.Logf("without zone %s, the slowest append took %v", e2e.ZoneOf(i), worst.Round(time.Millisecond))
			if testcluster.Virtual() && worst > 2*time.Second {
				t.Errorf("without zone %s, an append took %v", e2e.ZoneOf(i), worst)
			}
			s.Create("made-without-"+e2e.ZoneOf(i), api.StoreOptions{})
			s.Nodes[i].Start()
			s.Nodes[i+3].Start()
			s.WaitReady()
			s.Must(s.Cl.Balance(e2e.Patiently(t), api.BalanceRequest{}))
			w.await(stores)
		}
		s.grow([]string{"a", "b", "c"})
		s.Must(s.Cl.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{BalanceAfterMS: 3000}))
		w.await(stores)
		began := time.Now()
		replicas := s.awaitSpread()
		t.Logf("after %v the nodes have %v; the slowest append took %v",
			time.Since(began).Round(time.Second), replicas, w.await(stores).Round(time.Millisecond))
		if 10*slices.Max(replicas) > 11*slices.Min(replicas) {
			t.Errorf("the nodes have %v replicas", replicas)
		}
		if risks := s.Info().ZoneRisks; risks != nil {
			t.Errorf("%+v", risks)
		}
		for store, on := range s.places() {
			s.WaitReplicas(s.Cl, store, strings.Split(on, ",")...)
		}
		t.Logf("%d events are there", w.judge())
	})
}

// Once the nodes are given zones, the cluster reports the stores that depend on a single zone, and moves the
// replicas of those that are allowed to move.
func TestNamingZones(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 6, e2e.SleepSoon...))
		s.CreateMany("tenant", 20, api.StoreOptions{})
		s.Create("tied", api.StoreOptions{Nodes: "n1,n2,n4"})
		for store, on := range s.places() {
			if strings.Count(on, ",") != 2 {
				t.Fatalf("six founders put %s on %s", store, on)
			}
		}
		s.Must(s.Cl.SetCluster(e2e.Patiently(t),
			api.ClusterSetRequest{Thresholds: map[string]float64{api.AlertZone: 1}}))
		before := s.places()
		for i, n := range s.Nodes {
			n.Flags("--zone", strings.ToUpper(e2e.ZoneOf(i)))
		}
		s.RestartEach(s.Nodes, func(*testcluster.Node) {})
		s.awaitReason("when every node has been up for 5m0s")
		s.says("the loss of zone b would stop", "cluster", "info")
		s.says("too many are in one zone", "cluster", "balance", "--plan")
		if now := s.places(); !maps.Equal(now, before) {
			t.Fatalf("replicas have moved while the nodes were restarted: %v, and before %v", now, before)
		}
		s.says("in the background", "cluster", "balance")
		s.awaitSpread()
		const left = "the loss of zone a would stop 1 store (tied)"
		testcluster.Eventually(t, "one alert is left", func() error {
			res, err := s.Cl.Alerts(e2e.Patiently(t))
			if err == nil && (len(res.Alerts) != 1 || res.Alerts[0].Kind != api.AlertZone ||
				!strings.Contains(res.Alerts[0].Text, left)) {
				err = fmt.Errorf("%+v", res.Alerts)
			}
			return err
		})
		s.says("no move can change that "+left, "cluster", "balance", "--plan")
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "tied", api.ConfigDeleteRequest{}))
		s.grow([]string{"a"})
		s.Add("--zone", "a").Start()
		s.says("after that, the loss of zone a would stop all changes of the configuration",
			"cluster", "add", "n8", "--plan")
	})
}

// Moves wait for nodes that are down, stop when they are switched off, and survive the loss of the node
// that drives them.
func TestSpreadingStopsAndResumes(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		stores := s.CreateMany("tenant", 120, api.StoreOptions{})
		s.Create("tied", api.StoreOptions{Nodes: "n1,n2,n3"})
		s.Create("led", api.StoreOptions{Leaders: "n1,n2"})
		set := func(r api.ClusterSetRequest) { s.Must(s.Cl.SetCluster(e2e.Patiently(t), r)) }
		set(api.ClusterSetRequest{Balance: api.BalanceOff, BalanceAfterMS: 1000})
		s.grow([]string{"", "", ""}, e2e.SleepSoon...)
		plan := s.balance(false)
		if plan.Replicas < 3*55 || plan.ReplicaReason == "" {
			t.Fatalf("%d to move: %q", plan.Replicas, plan.ReplicaReason)
		}
		testcluster.Eventually(t, "the progress counts all new nodes", func() error {
			if p := s.awaitReason("--balance on"); p.Left != plan.Replicas || p.ToCome["n4"] < 55 {
				return fmt.Errorf("%+v, and the plan has %d", p, plan.Replicas)
			}
			return nil
		})
		underWay := func() {
			before := s.Info().Spreading.Left
			testcluster.Eventually(t, "replicas move", func() error {
				if p := s.Info().Spreading; p == nil || p.Left >= before || p.LeftMS == 0 {
					return fmt.Errorf("%+v", p)
				}
				return nil
			})
		}
		stands := func(reason string) {
			s.awaitReason(reason)
			before := s.places()
			s.Write(stores...) // gives the replicas time to move, which they must not do
			if now := s.places(); !maps.Equal(now, before) {
				t.Fatalf("replicas have moved, although %s", reason)
			}
		}
		stands("--balance on")
		set(api.ClusterSetRequest{Balance: api.BalanceOn})
		underWay()
		driver := s.Node(s.Leader(s.Cl, api.ConfigStore).Leader)
		driver.Kill()
		stands("a node is down: " + driver.Name)
		driver.Start()
		s.WaitReady()
		if replicas := s.awaitSpread(); 10*slices.Max(replicas) > 11*slices.Min(replicas) {
			t.Errorf("the nodes have %v replicas", replicas)
		}
		if on := s.places(); on["tied"] != "n1,n2,n3" || !strings.HasPrefix(on["led"], "n1,n2,") {
			t.Errorf("tied is on %s, and led on %s", on["tied"], on["led"])
		}
		s.have(3, stores[:10]...)
	})
}

// Leaderships are balanced even for stores of which the balancing node has no replica.
func TestLeadershipsSpreadOverZones(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := startZoned(t, 6)
		s.Must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n1"))
		stores := s.CreateMany("tenant", 6, api.StoreOptions{Nodes: "n4,n5,n6"})
		for _, store := range stores {
			s.Must(s.Cl.Transfer(e2e.Patiently(t), store, "n4"))
		}
		testcluster.Eventually(t, "each zone leads two", func() error {
			s.balance(false)
			leads := make(map[string]int)
			for _, store := range stores {
				leads[s.Leader(s.Cl, store).Leader]++
			}
			if !maps.Equal(leads, map[string]int{"n4": 2, "n5": 2, "n6": 2}) {
				return fmt.Errorf("%v", leads)
			}
			return nil
		})
		s.Write(stores...)
	})
}

func movedAway(n *testcluster.Node) []string {
	folders, _ := filepath.Glob(filepath.Join(n.Data, "removed", "*.moved")) // the pattern is valid
	return folders
}

// A replica that has moved away is deleted eventually, but not while its store lacks a replica. Until then it
// costs the other nodes nothing.
func TestMovedReplicasAreDeleted(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 4, append([]string{"--keep-moved", "1m"}, e2e.SleepSoon[:2]...)...))
		n1, stores := s.Nodes[0], []string{"whole", "lacking", "cut", "deleted"}
		for i, store := range stores {
			s.Create(store, api.StoreOptions{Nodes: "n1,n2"})
			to := []api.NodeNames{"n2,n3", "n2,n3,n4", "n2,n3", "n2,n3"}[i]
			s.Must(s.Cl.CreateStore(e2e.Patiently(t), store,
				api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: to}}))
			s.WaitReplicas(s.Cl, store, to.List()...)
		}
		keeps := func(stores ...string) {
			t.Helper()
			testcluster.Eventually(t, fmt.Sprint("n1 keeps ", stores), func() error {
				folders := movedAway(n1)
				if len(folders) != len(stores) || slices.ContainsFunc(stores, func(store string) bool {
					return !slices.ContainsFunc(folders, func(f string) bool {
						return strings.HasPrefix(filepath.Base(f), s.Folders[store]+"-")
					})
				}) {
					return fmt.Errorf("it has %v", folders)
				}
				return nil
			})
		}
		keeps(stores...)
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "deleted", api.ConfigDeleteRequest{}))
		n1.Kill()
		s.Asks(s.Nodes[1], "cut.write.delete.s", "")
		s.Closed(stores...)
		n1.Start()
		testcluster.Eventually(t, "n1 has asked what is gone", func() error {
			if slices.Contains(s.Nodes[1].OpenStores(), s.Folders["whole"]) {
				t.Fatal("n2 has opened a replica to answer")
			}
			if folders := movedAway(n1); len(folders) > 3 {
				return fmt.Errorf("it has %v", folders)
			}
			return nil
		})
		keeps("whole", "lacking", "deleted")
		s.Nodes[3].Kill()
		time.Sleep(2 * time.Minute) // in virtual time
		keeps("lacking", "deleted")
		s.Nodes[3].Start()
		time.Sleep(time.Minute) // in virtual time
		keeps("deleted")
		s.have(1, "whole", "lacking")
		if _, err := os.Stat(filepath.Join(movedAway(n1)[0], "store.db")); err != nil {
			t.Error(err)
		}
	})
}

// A node that is short of disk space deletes a moved replica without waiting the usual day.
func TestAShortDiskDeletesMovedReplicas(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		n1 := s.Nodes[0]
		s.Create("orders", api.StoreOptions{Nodes: "n1"})
		s.Must(s.Cl.CreateStore(e2e.Patiently(t),
			"orders", api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: "n2"}}))
		for _, want := range []int{1, 0} {
			testcluster.Eventually(t, fmt.Sprint("n1 keeps ", want), func() error {
				if folders := movedAway(n1); len(folders) != want {
					return fmt.Errorf("it has %v", folders)
				}
				return nil
			})
			n1.Stop()
			n1.Flags("--disk-reserve", "1000TiB")
			n1.Start()
			s.WaitReady()
		}
		s.have(1, "orders")
	})
}

// An upgrade moves no replica until an operator asks for it. A store on all six founding nodes keeps its six
// replicas.
func TestAnUpgradeMovesNoReplica(t *testing.T) {
	old := testcluster.Released(t, testcluster.Release030)
	t.Parallel()
	c := testcluster.New(t, 6)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	s.Create("everywhere", api.StoreOptions{})
	for _, store := range s.CreateMany("tenant", 6, api.StoreOptions{Nodes: "n1,n2,n3"}) {
		s.Must(s.Cl.CreateStore(e2e.Patiently(t), store, api.ConfigPutRequest{Options: &api.StoreOptions{Replicas: 3}}))
	}
	s.Must(s.Cl.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{BalanceAfterMS: 1}))
	before := s.places()
	c.Use(testcluster.Released(t, testcluster.LastRelease))
	s.RestartEach(s.Nodes, func(*testcluster.Node) {})
	c.Use(testcluster.Binary(t))
	s.RestartEach(s.Nodes[:5], func(*testcluster.Node) {})
	s.Must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n1"))
	s.says("until all nodes run the same version", "cluster", "balance", "--plan")
	s.RestartEach(s.Nodes[5:], func(*testcluster.Node) {})
	s.says("9 replicas would move", "cluster", "balance", "--plan")
	s.Create("later", api.StoreOptions{})
	before["later"] = before["everywhere"]
	if now := s.places(); !maps.Equal(now, before) || s.Info().Spreading != nil {
		t.Fatalf("the stores were on %v, and are on %v", before, now)
	}
	s.balance(false)
	if replicas := s.awaitSpread(); slices.Max(replicas) != 5 {
		t.Errorf("the nodes have %v replicas", replicas)
	}
}
