package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// leads returns each store's leader as a node reports it, once every store but config has a leader.
func leads(t *testing.T, at *testcluster.Node, stores int) map[string]string {
	t.Helper()
	cl, all := client.New(at.Connect()), make(map[string]string)
	testcluster.Eventually(t, "all stores are led, says "+at.Name, func() error {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		res, err := cl.Leaders(ctx)
		if err != nil {
			return err
		}
		clear(all)
		for _, l := range res.Stores {
			if l.Store != api.ConfigStore && l.Leader != "" {
				all[l.Store] = l.Leader
			}
		}
		if len(all) != stores {
			return fmt.Errorf("%v", all)
		}
		return nil
	})
	return all
}

// TestLeadershipIsSpread: three nodes and three stores. One node dies, and only its stores move. It comes
// back, and the balancer gives it a store again, while clients write and no request fails. A watcher can
// follow all of this without a gap.
func TestLeadershipIsSpread(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		ctx, cancel := context.WithTimeout(context.Background(), 2*testcluster.Patience)
		defer cancel()
		if _, err := cl.SetCluster(ctx, api.ClusterSetRequest{BalanceAfterMS: 1000}); err != nil {
			t.Fatal(err)
		}
		stores := []string{"store_a", "store_b", "store_c"}
		for _, s := range stores {
			c.CreateStore(cl, s)
		}
		evenly := func(what string) map[string]string {
			t.Helper()
			var now map[string]string
			testcluster.Eventually(t, what, func() error {
				now = leads(t, c.Nodes[1], 3)
				count := map[string]int{}
				for _, node := range now {
					count[node]++
				}
				if len(count) != 3 {
					return fmt.Errorf("%v", now)
				}
				return nil
			})
			return now
		}
		began := time.Now()
		before := evenly("each node leads a store")

		seen := make(chan api.LeadershipEvent, 1000)
		nc := c.Nodes[1].Connect()
		if _, err := nc.Subscribe("es.cluster.event.leadership.>", func(m *nats.Msg) {
			var e api.LeadershipEvent
			if err := json.Unmarshal(m.Data, &e); err != nil {
				t.Error(err)
			}
			seen <- e
		}); err != nil {
			t.Fatal(err)
		}
		var start *api.LeadersResponse
		testcluster.Eventually(t, "the view has a revision", func() (err error) {
			start, err = cl.LeadersSince(ctx, api.LeadersRequest{})
			if err == nil && start.Revision.N == 0 {
				err = fmt.Errorf("%+v", start)
			}
			return err
		})
		var loads []*testcluster.Load
		for _, s := range stores {
			loads = append(loads, testcluster.StartLoad([]*client.Client{client.New(c.Nodes[1].Connect())}, s, 2))
		}
		t.Logf("spread at first after %v", time.Since(began).Round(time.Millisecond))
		dead := c.Nodes[2]
		dead.Kill()
		now := map[string]string{}
		testcluster.Eventually(t, "the dead node leads nothing", func() error {
			now = leads(t, c.Nodes[0], 3)
			for store, node := range now {
				if node == dead.Name {
					return fmt.Errorf("%s leads %s", node, store)
				}
			}
			return nil
		})
		for store, node := range before {
			if node != dead.Name && now[store] != node {
				t.Errorf("%s moved from %s to %s, and %s died", store, node, now[store], dead.Name)
			}
		}
		for _, l := range loads {
			l.WaitAcks(t, 50)
		}
		dead.Start()
		c.WaitReady()
		t.Logf("the node is back after %v", time.Since(began).Round(time.Millisecond))
		evenly("leaderships are spread again")
		t.Logf("leaderships are spread after %v", time.Since(began).Round(time.Millisecond))
		for _, l := range loads {
			l.WaitAcks(t, 50)
			l.Stop(t)
		}
		for i := range stores {
			loads[i].Check(t, cl, api.Linearizable)
		}
		for _, n := range c.Nodes { // every node reports the same leaders
			testcluster.Eventually(t, n.Name+" agrees with n1", func() error {
				if got := leads(t, n, 3); !maps.Equal(got, leads(t, c.Nodes[0], 3)) {
					return fmt.Errorf("it says %v", got)
				}
				return nil
			})
		}
		// A client that resumes from the revision misses nothing.
		follows := map[string]string{}
		for _, l := range start.Stores {
			follows[l.Store] = l.Leader
		}
		testcluster.Eventually(t, "the changes lead to where things are", func() error {
			res, err := cl.LeadersSince(ctx, api.LeadersRequest{After: &start.Revision, WaitMS: 100})
			if err != nil {
				return err
			}
			start.Revision = res.Revision
			for _, l := range res.Stores {
				follows[l.Store] = l.Leader
			}
			for store, node := range leads(t, c.Nodes[0], 3) {
				if follows[store] != node {
					return fmt.Errorf("%v", follows)
				}
			}
			return nil
		})
		if len(seen) == 0 {
			t.Error("no event told of a leadership that moved")
		}
	})
}
