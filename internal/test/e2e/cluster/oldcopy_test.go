package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// startRemembered starts the node, and waits until the others have recorded this start on their disks. From
// then on they recognize an earlier copy of its disk as outdated.
func startRemembered(t *testing.T, c *testcluster.Cluster, n *testcluster.Node) {
	t.Helper()
	began := time.Now().UnixNano()
	n.Start()
	for _, other := range c.Nodes {
		if other == n {
			continue
		}
		testcluster.Eventually(t, other.Name+" remembers the start of "+n.Name, func() error {
			var peers map[string]struct{ Process int64 }
			raw, err := os.ReadFile(filepath.Join(other.Data, "peers.json"))
			if err := errors.Join(err, json.Unmarshal(raw, &peers)); err != nil {
				return err
			}
			for id, peer := range peers {
				if strings.HasPrefix(id, n.Name+"~") && peer.Process >= began {
					return nil
				}
			}
			return fmt.Errorf("it has %s", raw)
		})
	}
}

// says waits until the node's health report contains all the texts.
func says(t *testing.T, n *testcluster.Node, texts ...string) {
	t.Helper()
	testcluster.Eventually(t, fmt.Sprintf("%s says %q", n.Name, texts), func() error {
		h, err := n.Health()
		if err != nil {
			return err
		}
		for _, text := range texts {
			if !strings.Contains(h.Summary, text) {
				return fmt.Errorf("it says %q", h.Summary)
			}
		}
		return nil
	})
}

// TestADiskPutBackInTime: a node comes back with an old copy of its disk. The node that it meets was away
// when the last events were written, so the two would be a majority that has lost those events. All nodes are
// down beforehand, so only their disks can reveal this.
func TestADiskPutBackInTime(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		ctx, cancel := context.WithTimeout(context.Background(), 4*testcluster.Patience)
		defer cancel()
		write := func(n int) {
			t.Helper()
			for range n {
				if _, err := cl.Store("orders").Append(ctx, "s", []api.NewEvent{{Type: "A"}}, client.Any); err != nil {
					t.Fatal(err)
				}
			}
		}
		n1, n2, n3 := c.Nodes[0], c.Nodes[1], c.Nodes[2]
		write(1)
		n3.Stop()
		old := t.TempDir() + "/old"
		testcluster.CopyDisk(t, n3.Data, old)
		startRemembered(t, c, n3)
		c.WaitReady()
		n2.Stop()
		write(3)
		n1.Kill()
		n3.Kill()
		n3.Wipe()
		if err := os.Rename(old, n3.Data); err != nil {
			t.Fatal(err)
		}
		n3.Start()
		n2.Start()
		says(t, n3, "gone back in time", "quorate cluster replace n3")
		n1.Start()
		c.Nodes = []*testcluster.Node{n1, n2}
		c.WaitReady()
		says(t, n1, "n3 (its disk has gone back in time")
		write(1)
		n3.Kill()
		n3.Wipe()
		n3.Start()
		c.Nodes = append(c.Nodes, n3)
		says(t, n3, "quorate cluster replace") // until then, replace may refer to the previous disk
		c.Change(cl, "replace", "n3", api.MemberRequest{})
		c.WaitReady()
		c.WaitSame("orders")
		for _, n := range c.Nodes {
			events := 0
			for _, err := range client.New(n.Connect()).Store("orders").
				ReadStream(ctx, "s", client.ReadOptions{Consistency: api.Local}) {
				if err != nil {
					t.Fatal(err)
				}
				events++
			}
			if events != 5 {
				t.Errorf("%s has %d events, want 5", n.Name, events)
			}
		}
	})
}

// TestACopyOfARunningDisk: a copy of a node's disk is started beside it. Leaderships stay where they are,
// writes continue at all nodes, and each of the two processes reports the other's address.
func TestACopyOfARunningDisk(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		ctx, cancel := context.WithTimeout(context.Background(), 2*testcluster.Patience)
		defer cancel()
		for i := range 6 {
			c.CreateStore(cl, fmt.Sprint("s", i))
			c.Leader(cl, fmt.Sprint("s", i))
		}
		leaders := func() (is []string) {
			t.Helper()
			res, err := cl.Leaders(ctx)
			if err != nil {
				t.Fatal(err)
			}
			for _, s := range res.Stores {
				is = append(is, fmt.Sprint(s.Store, " ", s.Leader, " ", s.Term))
			}
			slices.Sort(is)
			return is
		}
		before := leaders()
		nodes, n3 := c.Nodes, c.Nodes[2]
		twin := c.Add()
		testcluster.CopyDisk(t, n3.Data, twin.Data)
		twin.Flags("--name", "n3")
		c.Nodes = nodes
		twin.Start()
		says(t, twin, "runs twice", n3.Raft)
		says(t, n3, "runs twice", twin.Raft)
		for _, n := range nodes {
			for i := range 6 {
				if _, err := client.New(n.Connect()).Store(fmt.Sprint("s", i)).
					Append(ctx, "s", []api.NewEvent{{Type: "A"}}, client.Any); err != nil {
					t.Errorf("at %s: %v", n.Name, err)
				}
			}
		}
		if after := leaders(); !slices.Equal(before, after) {
			t.Errorf("leaderships were\n%v\nand are\n%v", before, after)
		}
	})
}
