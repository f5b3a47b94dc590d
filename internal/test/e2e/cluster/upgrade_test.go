package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestFinishingAnUpgrade runs a build in which reporting a view's position is a new feature. The feature
// is refused until the operator finishes the upgrade. Until then the nodes can be downgraded, and
// afterwards they cannot.
func TestFinishingAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	present := testcluster.BinaryWith(t, testcluster.Edit{
		File: "stores/fsm/command.go", Old: "PreviousKinds = KindExtended", New: "PreviousKinds = KindOrigin",
	})
	const finish = "cluster upgrade finish"
	c := testcluster.New(t, 3)
	c.Use(old)
	c.StartAll()
	s, n1, n3 := newSleepers(t, c), c.Nodes[0], c.Nodes[2]
	s.Create("orders", api.StoreOptions{Nodes: "n1"})
	roll := func(binary string, nodes ...*testcluster.Node) {
		c.Use(binary)
		s.RestartEach(nodes, func(*testcluster.Node) { s.Write("orders") })
		c.Use(present)
	}
	newFeature := func() error {
		_, err := s.Cl.Store("orders").ReportView(e2e.Patiently(t), "table", api.ViewRequest{Position: 1})
		return err
	}
	unfinished := func() {
		t.Helper()
		if err := newFeature(); !errors.Is(err, api.ErrFeature) || !strings.Contains(err.Error(), "quorate "+finish) {
			t.Fatalf("a new feature: %v", err)
		}
		s.Prints("cluster info --server "+n1.URL(), 0, "quorate "+finish)
		e2e.NewVisitor(t, n1).Sees("nodes", "quorate "+finish)
	}

	roll(present, c.Nodes[:2]...)
	for _, leader := range []string{"n3", "n1"} {
		s.Must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, leader))
		for _, n := range c.Nodes {
			s.Prints(finish+" --server "+n.URL(), 1, "feature_unavailable", "upgrade ")
		}
	}
	unfinished()
	n3.Stop()
	s.Prints(finish+" --server "+n1.URL(), 1, "feature_unavailable", "n3")
	n3.Start()
	c.WaitReady()
	testcluster.Eventually(t, "the upgrade can be finished", func() error {
		_, err := s.Cl.FinishUpgrade(e2e.Patiently(t), api.FinishUpgradeRequest{Plan: true})
		return err
	})
	unfinished()
	roll(old, c.Nodes...)
	roll(present, c.Nodes...)

	testcluster.Eventually(t, "the upgrade is finished", func() error {
		_, err := s.Cl.FinishUpgrade(e2e.Patiently(t), api.FinishUpgradeRequest{})
		return err
	})
	s.Must(nil, newFeature())
	s.Prints(finish, 0, "already")
	c.KillAll()
	c.StartAll()
	s.Cl = c.Client()
	if info := s.Info(); info.Upgrade != nil {
		t.Errorf("after a restart: %+v", info.Upgrade)
	}
	s.Must(nil, newFeature())
	s.refusesTheLastRelease(n3, old, present)
	s.have(9, "orders")
}

func TestANewClusterStartsFinished(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	s := newSleepers(t, testcluster.Start(t, 3))
	if info := s.Info(); info.Upgrade != nil {
		t.Errorf("it has the upgrade %+v", info.Upgrade)
	}
	s.Prints("cluster upgrade finish", 0, "already")
	s.refusesTheLastRelease(s.Nodes[2], old, testcluster.Binary(t))
}

// refusesTheLastRelease checks that the last release does not start on the node's data, and cannot be added
// with an empty disk.
func (s *sleepers) refusesTheLastRelease(n *testcluster.Node, old, present string) {
	s.T.Helper()
	n.Stop()
	s.Use(old)
	n.Start()
	if code := n.WaitExit(); code == 0 {
		s.T.Errorf("the last release has run on the data of %s", n.Name)
	}
	added := s.Add()
	added.Start()
	s.Use(present)
	n.Start()
	testcluster.Eventually(s.T, added.Name+" is refused", func() error {
		_, err := s.Cl.ChangeMember(e2e.Patiently(s.T), "add", added.Name, api.MemberRequest{})
		if !errors.Is(err, api.ErrBadRequest) || !strings.Contains(err.Error(), "0.4.0") {
			return fmt.Errorf("adding it: %v", err)
		}
		return nil
	})
	added.Kill()
	s.Nodes = s.Nodes[:len(s.Nodes)-1]
	s.WaitReady()
}

// TestSkippingARelease: a node exits when it meets a node of a release that is too old, and leaves that
// node's cluster and its own data intact. A cluster that is stopped as a whole can skip releases.
func TestSkippingARelease(t *testing.T) {
	t.Parallel()
	t.Run("0.2.0", func(t *testing.T) { skipFrom(t, testcluster.OldRelease) })
	t.Run("0.3.0", func(t *testing.T) { skipFrom(t, testcluster.Release030) })
}

func skipFrom(t *testing.T, release string) {
	old, present := testcluster.Released(t, release), testcluster.Binary(t)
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
		advised := strings.Count(first.Log(), "to 0.4.0 first")
		if code != 1 || advised <= refusals {
			t.Fatalf("beside old nodes, the node ends with exit code %d:\n%s", code, first.Log())
		}
		refusals = advised
	}
	start(old, c.Nodes...)
	c.WaitReady()
	c.CreateStore(c.Client(), "orders")
	load := testcluster.StartLoad([]*client.Client{c.Client()}, "orders", 4)
	load.WaitAcks(t, 50)

	// A rolling upgrade stops at its first node, which can be downgraded.
	stop(first)
	start(present, first)
	refuses()
	load.WaitAcks(t, 50)
	start(old, first)
	c.WaitReady()
	load.WaitAcks(t, 50)
	load.Stop(t)
	load.Check(t, c.Client(), api.Linearizable)

	// The old nodes start when the new node is already serving.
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

	// All but one are upgraded in one step. The last one comes back with the old release. It would not learn of
	// changes to the stores, so the others do not serve beside it.
	stop(c.Nodes...)
	start(present, c.Nodes[1:]...)
	c.WaitReady()
	start(old, first)
	for _, n := range c.Nodes[1:] {
		if code := n.WaitExit(); code != 1 || !strings.Contains(n.Log(), "to 0.4.0 first") {
			t.Fatalf("beside an old member, %s ends with exit code %d:\n%s", n.Name, code, n.Log())
		}
	}
	stop(first)
	start(present, c.Nodes...)
	c.WaitReady()
	load.Check(t, c.Client(), api.Linearizable)
}
