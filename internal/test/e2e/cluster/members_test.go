package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestGrowAndShrink: 3 → 5 → 3 nodes while clients write, and nothing is lost, doubled or refused. In the
// middle the node that drives the change is killed, and so is a joining node.
func TestGrowAndShrink(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		for _, store := range []string{"orders", "bills", "parts"} {
			c.CreateStore(cl, store)
		}
		four, five := c.Add(), c.Add()
		four.Start()
		five.Start()
		clients := []*client.Client{cl, c.Client(), c.Client()}
		load := testcluster.StartLoad(clients, "orders", 6)
		load.WaitAcks(t, 100)

		c.Change(cl, "add", "n4", api.MemberRequest{})
		c.Change(cl, "add", "n5", api.MemberRequest{})
		ctx, cancel := context.WithTimeout(context.Background(), 4*testcluster.Patience)
		defer cancel()
		if _, err := cl.SetCluster(ctx, api.ClusterSetRequest{Replicas: 5}); err != nil {
			t.Fatal(err)
		}
		driver := c.Node(c.Leader(cl, api.ConfigStore).Leader)
		driver.Kill()
		four.Kill()
		driver.Start()
		four.Start()
		c.WaitMembers(cl, "n1", "n2", "n3", "n4", "n5")
		c.WaitReplicas(cl, "orders", "n1", "n2", "n3", "n4", "n5")
		load.WaitAcks(t, 100)
		if _, err := cl.SetCluster(ctx, api.ClusterSetRequest{Replicas: 3}); err != nil {
			t.Fatal(err)
		}
		c.Change(cl, "remove", "n1", api.MemberRequest{})
		c.Change(cl, "remove", "n2", api.MemberRequest{})
		driver = c.Node(c.Leader(cl, api.ConfigStore).Leader)
		driver.Kill()
		driver.Start()
		c.WaitMembers(cl, "n3", "n4", "n5")
		for _, store := range []string{"orders", "bills", "parts"} {
			c.WaitReplicas(cl, store, "n3", "n4", "n5")
		}
		load.WaitAcks(t, 100)
		c.Nodes[0].Stop()
		c.Nodes[1].Stop()
		load.WaitAcks(t, 100)
		load.Stop(t)
		for _, n := range c.Nodes[2:] {
			load.Check(t, client.New(n.Connect()), api.Linearizable)
			load.Check(t, client.New(n.Connect()), api.Local)
		}
		// A node that was removed comes back with its disk, and is refused.
		c.Nodes[0].Start()
		testcluster.Eventually(t, "n1 says that it was taken out", func() error {
			h, err := c.Nodes[0].Health()
			if err == nil && (h.Ready || !strings.Contains(h.Reason, "was taken out of the cluster")) {
				err = fmt.Errorf("it says %q", h.Reason)
			}
			return err
		})
	})
}

// TestReplaceADisk: a node comes back with an empty disk. It waits, votes nowhere, and is admitted by one
// command while clients write.
func TestReplaceADisk(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		for i := range 10 {
			c.CreateStore(cl, fmt.Sprint("store-", i))
		}
		load := testcluster.StartLoad([]*client.Client{cl, c.Client()}, "store-0", 4)
		load.WaitAcks(t, 100)
		lost := c.Node(c.Leader(cl, "store-0").Leader)
		lost.Kill()
		lost.Wipe()
		lost.Start()
		testcluster.Eventually(t, "it says what to do", func() error {
			h, err := lost.Health()
			if err == nil && !strings.Contains(h.Reason, "quorate cluster replace "+lost.Name) {
				err = fmt.Errorf("it says %q", h.Reason)
			}
			return err
		})
		c.Change(cl, "replace", lost.Name, api.MemberRequest{})
		c.WaitReady()
		c.WaitMembers(cl, "n1", "n2", "n3")
		for i := range 10 {
			c.WaitReplicas(cl, fmt.Sprint("store-", i), "n1", "n2", "n3")
		}
		for _, n := range c.Nodes { // the new disk is needed for a majority
			if n != lost {
				n.Kill()
				load.WaitAcks(t, 50)
				n.Start()
				c.WaitReady()
				break
			}
		}
		load.Stop(t)
		load.Check(t, client.New(lost.Connect()), api.Linearizable) // by then the node has everything
		load.Check(t, client.New(lost.Connect()), api.Local)
	})
}

// TestTwoDamagedReplicas: the state files of two of three nodes are each damaged in one place. Both are
// copied again from the third node, and nothing is lost.
func TestTwoDamagedReplicas(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		load := testcluster.StartLoad([]*client.Client{cl}, "orders", 4)
		load.WaitAcks(t, 500)
		load.Stop(t)
		for _, n := range c.Nodes {
			n.Stop()
		}
		for _, n := range c.Nodes[:2] {
			path := filepath.Join(n.Data, "stores", "1-1", "store.db")
			if err := os.Truncate(path, 3*int64(os.Getpagesize())); err != nil {
				t.Fatal(err)
			}
		}
		c.StartAll()
		for _, n := range c.Nodes {
			load.Check(t, client.New(n.Connect()), api.Linearizable)
			load.Check(t, client.New(n.Connect()), api.Local)
		}
		for _, n := range c.Nodes[:2] {
			n.WaitLog("was recopied")
		}
	})
}

// TestAStoreOnThreeOfFive: at any of five nodes, clients do not notice that only three nodes have the store.
func TestAStoreOnThreeOfFive(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		four, five := c.Add(), c.Add()
		four.Start()
		five.Start()
		c.Change(cl, "add", "n4", api.MemberRequest{})
		c.Change(cl, "add", "n5", api.MemberRequest{})
		c.WaitMembers(cl, "n1", "n2", "n3", "n4", "n5")
		c.WaitReady()
		ctx, cancel := context.WithTimeout(context.Background(), 4*testcluster.Patience)
		defer cancel()
		away := client.New(five.Connect())
		for _, nodes := range []api.NodeNames{"n1,n2,n3", "n2,n3,n4"} {
			if _, err := away.CreateStore(ctx, "orders",
				api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: nodes}}); err != nil {
				t.Fatal(err)
			}
			c.WaitReplicas(away, "orders", nodes.List()...)
			load := testcluster.StartLoad([]*client.Client{away, client.New(c.Nodes[0].Connect())}, "orders", 4)
			load.WaitAcks(t, 50)
			leader := c.Leader(away, "orders").Leader
			if _, err := away.Transfer(ctx, "orders", ""); err != nil {
				t.Error(err)
			}
			load.WaitAcks(t, 50)
			flow(t, "while leadership moves among "+string(nodes),
				"orders", []*nats.Conn{c.Nodes[0].Connect(), c.Nodes[1].Connect(), five.Connect()}, func() {
					for range 6 {
						if _, err := away.Transfer(ctx, "orders", ""); err != nil {
							t.Error(err)
							return
						}
					}
				})
			if leader != "n1" { // n1 has a client that is connected to no other node
				c.Node(leader).Kill()
				load.WaitAcks(t, 50)
				c.Node(leader).Start()
				c.WaitReady()
			}
			load.Stop(t)
			if _, err := away.DeleteStore(ctx, "orders", api.ConfigDeleteRequest{}); err != nil {
				t.Fatal(err)
			}
			if _, err := away.Store("orders").Info(ctx); err == nil {
				t.Error("a store that was dropped answers")
			}
		}
	})
}

// TestPlacesChangeQuickly: a store's record moves a replica away and back again before either move has
// finished. The last change wins.
func TestPlacesChangeQuickly(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		ctx, cancel := context.WithTimeout(t.Context(), 4*testcluster.Patience)
		defer cancel()
		for i := range 40 {
			for _, nodes := range []api.NodeNames{api.NodeNames([]string{"n1,n2", "n1,n3", "n2,n3"}[i%3]), ""} {
				if _, err := cl.CreateStore(ctx, "orders",
					api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: nodes}}); err != nil {
					t.Fatal(err)
				}
				if nodes != "" && i%4 > 0 { // the replica is about to leave
					c.WaitReplicas(cl, "orders", nodes.List()...)
				}
			}
		}
		c.WaitReplicas(cl, "orders", "n1", "n2", "n3")
	})
}

// TestPlacesChangeTwiceMeanwhile: a store moves away and back while one of its nodes is down. That node later
// receives both changes at once, which add up to no change.
func TestPlacesChangeTwiceMeanwhile(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := client.New(c.Nodes[1].Connect())
		c.CreateStore(cl, "orders")
		away := c.Nodes[0]
		away.Kill()
		for _, nodes := range []api.NodeNames{"n2,n3", ""} {
			if _, err := cl.CreateStore(t.Context(), "orders",
				api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: nodes}}); err != nil {
				t.Fatal(err)
			}
			if nodes != "" {
				c.WaitReplicas(cl, "orders", nodes.List()...)
			}
		}
		away.Start()
		c.WaitReplicas(cl, "orders", "n1", "n2", "n3")
	})
}
