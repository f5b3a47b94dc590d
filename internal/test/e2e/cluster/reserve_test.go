package cluster

import (
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/internal/test/testevents"
)

// smallDisk gives a node that was not started yet a disk of its own.
func smallDisk(t *testing.T, n *testcluster.Node, size string) {
	t.Helper()
	if os.Getuid() != 0 {
		t.Skip("NOT RUN: a small file system needs root to be mounted")
	}
	if err := os.MkdirAll(n.Data, 0o750); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("mount", "-t", "tmpfs",
		"-o", "size="+size, "tmpfs", n.Data).CombinedOutput(); err != nil {
		t.Skipf("NOT RUN: no file system can be mounted here: %v %s", err, out)
	}
	t.Cleanup(func() {
		n.Kill()
		exec.Command("umount", "-l", n.Data).Run()
	})
}

// big is an append that takes 200,000 bytes on disk, since it cannot be compressed.
var big = fmt.Sprintf(`{"events":[{"type":"Big","data":%s}]}`,
	testevents.RandomText(rand.New(rand.NewPCG(1, 1)), 200_000))

// bigAppend sends big, and retries as long as the error is retryable, such as a brief lack of room.
func bigAppend(t *testing.T, nc *nats.Conn, store string) *api.Error {
	t.Helper()
	var failed *api.Error
	testcluster.Eventually(t, "an append to "+store+" is taken or refused", func() error {
		if _, failed = e2e.Request[api.AppendResponse](t, nc, "es."+store+".write.append.big", big); failed != nil &&
			failed.Retryable() {
			return failed
		}
		return nil
	})
	return failed
}

// TestSmallDisksOfAllNodes: one store fills the disks of all nodes at the same time. Its writes are
// refused, and no node exits, even at a restart. Deleting the data that filled the disks lets the other
// stores continue.
func TestSmallDisksOfAllNodes(t *testing.T) {
	t.Parallel()
	c := testcluster.New(t, 3)
	for _, n := range c.Nodes {
		smallDisk(t, n, "48m")
	}
	c.StartAll()
	cl := c.Client()
	c.CreateStore(cl, "good")
	c.CreateStore(cl, "runaway")
	nc := cl.Conn()
	fill := func(store string, most int) {
		var full *api.Error
		for i := 0; full == nil; i++ {
			full = bigAppend(t, nc, store)
			if i > most {
				t.Fatalf("on a disk of 48 MB, store %s takes more than %d MB", store, most/5)
			}
		}
		if err := e2e.WantError(full, api.ErrStoreFull); err != nil ||
			!strings.Contains(full.Description, "the data disk of node n") {
			t.Fatalf("%v: %v", err, full)
		}
	}
	fill("runaway", 400)
	fill("good", 120) // truncating the log may have freed some room meanwhile
	c.Nodes[0].Kill()
	c.Nodes[0].Start()
	c.WaitReady()
	if state, failed := e2e.Request[api.StreamStateResponse](t, nc, "es.runaway.write.delete.big", ""); failed != nil ||
		!state.Changed {
		t.Errorf("a delete on full disks: %v %+v", failed, state)
	}
	if _, failed := e2e.Request[api.Reply](t, nc, "es.config.write.delete.runaway", ""); failed != nil {
		t.Errorf("a store is not deleted on full disks: %v", failed)
	}
	testcluster.Eventually(t, "the other store goes on", func() error {
		for _, n := range c.Nodes {
			if !n.Running() {
				t.Fatalf("%s has ended\n%s", n.Name, n.Log())
			}
			aside, err := filepath.Glob(filepath.Join(n.Data, "removed", "*"))
			if err != nil {
				return err
			}
			for _, folder := range aside {
				if err := os.RemoveAll(folder); err != nil {
					return err
				}
			}
		}
		if failed := bigAppend(t, nc, "good"); failed != nil {
			return failed
		}
		return nil
	})
}

// TestAReplicaWithoutRoom: a node whose new disk is too small for a store gets the other stores, and reports
// how much room it needs. Once there is room, the store is copied automatically.
func TestAReplicaWithoutRoom(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 3)
	cl := c.Client()
	c.CreateStore(cl, "big")
	c.CreateStore(cl, "small")
	nc := c.Nodes[0].Connect()
	for range 100 {
		if failed := bigAppend(t, nc, "big"); failed != nil {
			t.Fatal(failed)
		}
	}
	n := c.Nodes[2]
	n.Kill()
	n.Wipe()
	smallDisk(t, n, "20m")
	n.Start()
	c.Change(cl, "replace", n.Name, api.MemberRequest{})
	c.WaitReplicas(cl, "small", "n1", "n2", "n3")
	testcluster.Eventually(t, "every node says what is missing", func() error {
		h, err := n.Health()
		if err != nil {
			return err
		}
		if len(h.Stores) != 1 || h.Stores[0].Store != "big" || !strings.Contains(h.Stores[0].Reason, "must be free") {
			return fmt.Errorf("n3 says %+v", h.Stores)
		}
		info, err := cl.ClusterInfo(t.Context())
		if err == nil && !strings.Contains(info.Nodes[2].Note, "store big: its replica has no room") {
			err = fmt.Errorf("%s says of n3: %q", info.Node, info.Nodes[2].Note)
		}
		return err
	})
	if out, err := exec.Command("mount", "-o", "remount,size=500m", n.Data).CombinedOutput(); err != nil {
		t.Fatalf("%v %s", err, out)
	}
	c.WaitReady()
	c.WaitReplicas(cl, "big", "n1", "n2", "n3")
	c.WaitSame("big")
}
