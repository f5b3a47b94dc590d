package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// homes waits until all running nodes agree on the home of each sleeping store (the node that will lead it
// when it wakes), and each node is the home of the expected number of stores. It returns the homes by store.
func (s *sleepers) homes(want map[string]int, stores ...string) (homes map[string]string) {
	s.T.Helper()
	s.Closed(stores...)
	testcluster.Eventually(s.T, fmt.Sprint("the homes are ", want), func() error {
		homes = nil
		for _, n := range s.Running() {
			res, err := client.New(s.At(n)).Leaders(e2e.Patiently(s.T))
			if err != nil {
				return err
			}
			named, listed, summed := map[string]string{}, map[string]int{}, map[string]int{}
			for _, sum := range res.Nodes {
				summed[sum.Node] = sum.Leads
			}
			for _, l := range res.Stores {
				if l.Store == api.ConfigStore {
					summed[l.Leader]--
				} else if l.Asleep {
					named[l.Store] = l.Leader
					listed[l.Leader]++
				}
			}
			maps.DeleteFunc(summed, func(_ string, leads int) bool { return leads == 0 })
			if !maps.Equal(listed, want) || !maps.Equal(summed, want) || homes != nil && !maps.Equal(homes, named) {
				return fmt.Errorf("%s lists %v and counts %v", n.Name, listed, summed)
			}
			homes = named
		}
		return nil
	})
	return homes
}

// wakeAtHome writes to each store, and checks that the node given in homes then leads it.
func (s *sleepers) wakeAtHome(homes map[string]string) {
	s.T.Helper()
	for store, home := range homes {
		for _, awake := range []bool{false, true} {
			if awake {
				s.Write(store)
			}
			info, err := s.Cl.Store(store).Info(e2e.Patiently(s.T))
			s.Must(info, err)
			if info.Leader != home || info.Asleep == awake {
				s.T.Fatalf("the home of %s is %s: %+v", store, home, info)
			}
		}
	}
}

// TestHomes: a sleeping store has a home, the node that will lead it when it wakes. Outages, drains,
// transfers, preferred leaders and the balancer move homes, and none of that wakes a store.
func TestHomes(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		stores, n3 := s.CreateMany("tenant", 12, api.StoreOptions{}), s.Nodes[2]
		even, withoutN3 := map[string]int{"n1": 4, "n2": 4, "n3": 4}, map[string]int{"n1": 6, "n2": 6}
		s.wakeAtHome(s.homes(even, stores...))

		s.Closed(stores...)
		n3.Kill()
		s.wakeAtHome(s.homes(withoutN3, stores...))
		n3.Start()
		s.WaitReady()
		s.awaitWakes(n3, len(stores))
		s.wakeAtHome(s.homes(even, stores...))

		s.SleepThrough("a drain", func() { s.Change(s.Cl, "drain", "n3", api.MemberRequest{}) }, stores...)
		s.wakeAtHome(s.homes(withoutN3, stores...))
		s.Change(s.Cl, "undrain", "n3", api.MemberRequest{})

		for _, store := range stores {
			s.Must(s.Cl.Transfer(e2e.Patiently(t), store, "n1"))
		}
		s.homes(map[string]int{"n1": 12}, stores...)
		s.RestartEach(s.Nodes, func(*testcluster.Node) {})
		s.wakeAtHome(s.homes(map[string]int{"n1": 12}, stores...))
		s.SleepThrough("a balance", func() {
			res, err := s.Cl.Balance(e2e.Patiently(t), api.BalanceRequest{})
			s.Must(res, err)
			if res.Homes != 8 || len(res.Moves) != 8 || res.Reason != "" {
				t.Errorf("balance: %+v", res)
			}
		}, stores...)
		s.wakeAtHome(s.homes(even, stores...))

		for i := range 6 {
			stores = append(stores, s.Create(fmt.Sprint("near-", i), api.StoreOptions{Leaders: "n2"}).Name())
		}
		s.Must(s.Cl.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{BalanceAfterMS: 1000}))
		homes := s.homes(map[string]int{"n1": 6, "n2": 6, "n3": 6}, stores...)
		for store, home := range homes {
			if strings.HasPrefix(store, "near-") != (home == "n2") {
				t.Errorf("the home of %s is %s", store, home)
			}
		}
		s.wakeAtHome(homes)
	})
}

// TestAWakeIsNoElection: events, counts and metrics distinguish sleep from a failover. A store's metric
// series remain while it sleeps, even when the node that would lead it is down.
func TestAWakeIsNoElection(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		s.Must(s.Create("orders", api.StoreOptions{Leaders: "n3"}).Subscription("mail").
			Create(e2e.Patiently(t), api.SubscriptionConfig{}))
		s.homes(map[string]int{"n3": 1}, "orders")
		n1, n2, n3 := s.Nodes[0], s.Nodes[1], s.Nodes[2]
		events, err := s.At(n1).SubscribeSync("es.cluster.event.*.orders")
		s.Must(events, err)
		elections, changes := s.Leader(s.Cl, "orders").Elections, s.Metric(n1, "leader_changes_total")
		s.Write("orders")
		if got := s.Metric(n1, "leader_changes_total"); got != changes {
			t.Errorf("leader_changes_total went from %d to %d", changes, got)
		}
		reasons := map[string]int{}
		for range 4 {
			m, err := events.NextMsg(testcluster.Patience)
			s.Must(m, err)
			var e struct {
				Leader, Node, Reason string
				Elections            *uint64
			}
			s.Must(nil, json.Unmarshal(m.Data, &e))
			reasons[e.Reason]++
			if e.Leader+e.Node != "n3" || e.Elections != nil && *e.Elections != elections {
				t.Errorf("%s: %s", m.Subject, m.Data)
			}
		}
		if reasons[api.ReasonWake] != 2 || reasons[api.ReasonAsleep] != 2 {
			t.Errorf("the reasons are %v", reasons)
		}

		s.Closed("orders")
		series := func(hasLeader, leads int) {
			t.Helper()
			testcluster.Eventually(t, "the metrics have the store", func() error {
				var all string
				for _, n := range s.Running() {
					all += e2e.MetricsOf(t, n)
				}
				for line, want := range map[string]int{
					fmt.Sprintf(`quorate_store_has_leader{store="orders"} %d`, hasLeader): len(s.Running()),
					`quorate_store_leads{store="orders"} 1`:                               leads,
					`quorate_subscription_lag_events{store="orders",subscription="mail"}`: 1,
					"quorate_subscriptions_lag_events 2":                                  1,
				} {
					if got := strings.Count(all, "\n"+line); got != want {
						return fmt.Errorf("%d nodes have %s, want %d", got, line, want)
					}
				}
				return nil
			})
		}
		series(1, 1)
		n3.Kill()
		series(1, 1)
		n2.Kill()
		series(0, 0)
	})
}

// TestSleepOnlyWhereItPays uses the default settings, in a cluster that grows past 500 stores and shrinks again.
func TestSleepOnlyWhereItPays(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.New(t, 1)
		c.DefaultSleep = true
		c.StartAll()
		s, n := newSleepers(t, c), c.Nodes[0]
		create := func(from, to int) {
			var changes []api.StoreChange
			for i := from; i < to; i++ {
				changes = append(changes, api.StoreChange{Store: fmt.Sprint("t", i), Put: &api.StorePut{}})
				if len(changes) == 100 || i == to-1 {
					s.Must(s.Cl.ChangeStores(e2e.Patiently(t), changes...))
					changes = nil
				}
			}
		}
		after := func(pause time.Duration, asleep int) {
			t.Helper()
			time.Sleep(pause) // in virtual time
			if got := s.Metric(n, "stores_asleep"); got != asleep {
				t.Fatalf("%d stores sleep after %v, want %d", got, pause, asleep)
			}
		}
		create(0, 500)
		after(6*time.Minute, 0)
		s.Write("t7")
		create(500, 501)
		after(4*time.Minute, 499)
		after(90*time.Second, 501)
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "t500", api.ConfigDeleteRequest{}))
		after(10*time.Second, 0)
		create(500, 1020)
		time.Sleep(30 * time.Second)
		// Some new stores are put to sleep to make room for the next.
		if got := s.Metric(n, "stores_awake") - 1; got > 1000 || got < 900 {
			t.Errorf("%d of 1,020 stores are awake", got)
		}
	})
}
