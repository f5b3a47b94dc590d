package cluster

import (
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// These are two reserves of disk space: one that no disk can keep free, and one that every disk can.
const (
	hugeReserve = "1000TiB"
	tinyReserve = "16MiB"
)

func (s *sleepers) restartWith(n *testcluster.Node, flags ...string) {
	n.Flags(flags...)
	s.RestartEach([]*testcluster.Node{n}, func(*testcluster.Node) {})
}

// noneOn fails if a record gives the node a replica.
func (s *sleepers) noneOn(node, after string) {
	s.T.Helper()
	for store, on := range s.places() {
		if strings.Contains(on, node) {
			s.T.Fatalf("after %s, store %s is on %s", after, store, on)
		}
	}
}

// The emptiest node is short of space, and no way of choosing a node picks it.
func TestNoReplicaGoesToAFullNode(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.New(t, 6)
		c.Nodes[5].Flags("--disk-reserve", hugeReserve)
		c.StartAll()
		s := newSleepers(t, c)
		stores := s.CreateMany("tenant", 6, api.StoreOptions{})
		s.noneOn("n6", "creating stores")

		s.Must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n2"))
		s.Must(s.Cl.CreateStore(e2e.Patiently(t),
			"led", api.ConfigPutRequest{Options: &api.StoreOptions{Leaders: "n6"}}))
		s.noneOn("n6", "a change of the leader of config")

		s.Create("one", api.StoreOptions{Replicas: 1})
		s.Must(s.Cl.CreateStore(e2e.Patiently(t), "one", api.ConfigPutRequest{Options: &api.StoreOptions{Replicas: 3}}))
		s.noneOn("n6", "store update --replicas")

		s.Change(s.Cl, "remove", "n1", api.MemberRequest{})
		s.WaitMembers(s.Cl, "n2", "n3", "n4", "n5", "n6")
		s.noneOn("n6", "cluster remove")

		s.Must(s.Cl.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{Replicas: 4}))
		for _, store := range stores {
			s.WaitReplicas(s.Cl, store, "n2", "n3", "n4", "n5")
		}
		s.Create("named", api.StoreOptions{Nodes: "n4,n5,n6"})
		if on := s.places()["named"]; on != "n4,n5,n6" {
			t.Errorf("a store that names its nodes is on %s", on)
		}
	})
}

func TestNoPlanMovesReplicasToAFullNode(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.CreateMany("tenant", 8, api.StoreOptions{})
		s.Add("--disk-reserve", hugeReserve).Start()
		var plan *api.MemberResponse
		testcluster.Eventually(t, "n4 is heard", func() (err error) {
			plan, err = s.Cl.ChangeMember(e2e.Patiently(t), "add", "n4", api.MemberRequest{Plan: true})
			return err
		})
		if plan.Spreads != 0 {
			t.Errorf("%d replicas are planned to move: %q", plan.Spreads, plan.Steps)
		}
	})
}

// A store gets no replica in a zone that is full, and gets its replica there when the zone has room.
func TestAFullZoneGetsItsReplicasLater(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := startZoned(t, 5)
		n3 := s.Nodes[2] // the only node in zone c
		s.Must(s.Cl.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{Replicas: 3, BalanceAfterMS: 1000}))
		s.restartWith(n3, "--disk-reserve", hugeReserve)
		s.Create("orders", api.StoreOptions{})
		s.noneOn("n3", "creating a store")
		if risks := s.balance(true).ZoneRisks; len(risks) != 1 || risks[0].Stores != 1 {
			t.Errorf("the plan leaves the risks %+v", risks)
		}
		s.restartWith(n3, "--disk-reserve", tinyReserve)
		testcluster.Eventually(t, "the store has a replica in each zone", func() error {
			if risks := s.Info().ZoneRisks; risks != nil {
				return fmt.Errorf("%+v", risks)
			}
			return nil
		})
		s.WaitReplicas(s.Cl, "orders", strings.Split(s.places()["orders"], ",")...)
	})
}

// A new disk has no room for the replicas of the old one. The replicas go to another node, unless their store
// names the full node.
func TestAReplicaWithoutRoomGoesElsewhere(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 4))
		s.Must(s.Cl.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{Replicas: 3}))
		s.Create("orders", api.StoreOptions{Leaders: "n1,n2,n3"})
		s.Create("named", api.StoreOptions{Nodes: "n1,n2,n3"})
		n3 := s.Nodes[2]
		n3.Stop()
		n3.Wipe()
		n3.Flags("--disk-reserve", hugeReserve)
		n3.Start()
		s.Change(s.Cl, "replace", "n3", api.MemberRequest{})
		s.WaitReplicas(s.Cl, "orders", "n1", "n2", "n4")
		s.Write("orders")
		if on := s.places()["named"]; on != "n1,n2,n3" {
			t.Errorf("a store that names its nodes is on %s", on)
		}
	})
}
