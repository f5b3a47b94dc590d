package cluster

import (
	"context"
	"errors"
	"fmt"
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

// onDisks starts three nodes, each on a disk of its own whose power can be cut.
func onDisks(t *testing.T) ([]*testcluster.Disk, *testcluster.Cluster) {
	t.Helper()
	disks := testcluster.Disks(t, 3)
	var places []testcluster.Place
	for _, d := range disks {
		places = append(places, testcluster.Place{Data: filepath.Join(d.Dir, "data")})
	}
	return disks, testcluster.NewAt(t, places)
}

// powerCut cuts the power of the nodes at once and brings them back.
func powerCut(t *testing.T, disks []*testcluster.Disk, nodes []*testcluster.Node) {
	t.Helper()
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { // exits when the node has exited
			if err := disks[i].Cut(); err != nil {
				t.Error(err)
			}
			n.Kill()
		})
	}
	wg.Wait()
	for i := range nodes {
		disks[i].Restore()
	}
	for _, n := range nodes {
		n.Start()
	}
}

// TestPowerLoss cuts the power of all three nodes at once, under load, again and again, and each time just after a
// store was created: whatever was acknowledged is on their disks.
func TestPowerLoss(t *testing.T) {
	losePower(t, testcluster.Binary(t))
}

// TestPowerLossSmall is TestPowerLoss for nodes that roll over log segments and take snapshots all the time.
func TestPowerLossSmall(t *testing.T) {
	e2e.Soak(t)
	losePower(t, testcluster.Small(t))
}

func losePower(t *testing.T, binary string) {
	t.Parallel()
	disks, c := onDisks(t)
	c.Use(binary)
	c.StartAll()
	cl := c.Client()
	c.CreateStore(cl, "orders")
	clients := testcluster.NewClients(c, "orders", 6, 2)
	ctx, cancel := context.WithTimeout(context.Background(), time.Hour)
	defer cancel()
	rounds := 4
	if e2e.Soaking {
		rounds = 25
	}
	for round := range rounds {
		clients.Start()
		clients.WaitAcks(80)
		fresh := fmt.Sprintf("round-%d", round)
		c.CreateStore(cl, fresh)
		if _, err := cl.Store(fresh).Append(ctx, "s", []api.NewEvent{{ID: fresh, Type: "First"}},
			client.NoStream); err != nil {
			t.Fatal(err)
		}
		powerCut(t, disks, c.Nodes)
		clients.Stop()
		c.WaitReady()
		clients.Check()
		for i := range round + 1 {
			name := fmt.Sprintf("round-%d", i)
			var events []api.Event
			for e, err := range cl.Store(name).ReadAll(ctx, client.ReadOptions{}) {
				if err != nil {
					t.Fatalf("store %s: %v", name, err)
				}
				events = append(events, e)
			}
			if len(events) != 1 || events[0].ID != name {
				t.Errorf("store %s was created and written to before a power cut; it has %+v", name, events)
			}
		}
		if t.Failed() {
			return
		}
	}
	clients.LogCounts(t, 80*rounds)
}

// TestPowerLossBites builds nodes with the bug that TestPowerLoss should catch: they acknowledge without
// having synced their log. Then a node must notice that its disk has lost something, or the history checker
// must find that an acknowledged write is missing.
func TestPowerLossBites(t *testing.T) {
	e2e.Soak(t)
	disks, c := onDisks(t)
	testcluster.Binary(t)           // built first, because the binary outlives the test's TMPDIR
	t.Setenv("TMPDIR", t.TempDir()) // for the history checker's pictures
	c.StartAll()
	c.CreateStore(c.Client(), "orders")
	clients := testcluster.NewClients(c, "orders", 6, 3)
	clients.Start()
	clients.WaitAcks(20)
	clients.Stop()
	for _, n := range c.Nodes {
		if code := n.Stop(); code != 0 {
			t.Fatalf("%s: exit code %d", n.Name, code)
		}
	}
	c.Use(testcluster.BinaryWith(t, testcluster.Edit{
		File: "raftnode/wal/writer.go", Old: "s.file.Sync()", New: "error(nil)",
	}))
	c.StartAll()
	clients.Start()
	clients.WaitAcks(60)
	c.Use(testcluster.Binary(t))
	powerCut(t, disks, c.Nodes)
	clients.Stop()
	missed := "" // what a node reports about its disk
	testcluster.Eventually(t, "the nodes are ready, or one misses what its disk had", func() error {
		for _, n := range c.Nodes {
			h, err := n.Health()
			if err != nil {
				return err
			}
			if strings.Contains(h.Summary, "gone back in time") {
				missed = h.Summary
				return nil
			}
			if !h.Ready {
				return errors.New(h.Reason)
			}
		}
		return nil
	})
	if missed != "" {
		t.Logf("a node says by itself: %s", missed)
		return
	}
	wrong := clients.Wrong()
	if !slices.ContainsFunc(wrong, func(err error) bool { return strings.Contains(err.Error(), "is lost") }) {
		t.Fatalf("nothing that was acknowledged is missed, though nothing was synced: "+
			"the power cut or the judge has no teeth; it says %v", wrong)
	}
	t.Logf("the judge says, among %d things: %v", len(wrong), wrong[0])
}
