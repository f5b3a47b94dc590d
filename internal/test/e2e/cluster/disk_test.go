package cluster

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"
	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestFullDisk: a node whose disk fills up keeps running, and keeps its data. The other nodes continue, and
// take over its leaderships. Once it has room again, it catches up.
func TestFullDisk(t *testing.T) {
	t.Parallel()
	c := testcluster.New(t, 3)
	full := c.Nodes[2]
	smallDisk(t, full, "48m")
	c.StartAll()
	cl := c.Client()
	c.CreateStore(cl, "orders")
	load := testcluster.StartLoad([]*client.Client{client.New(c.Nodes[0].Connect()), client.New(c.Nodes[1].Connect())},
		"orders", 2)
	nc := c.Nodes[0].Connect()
	for written := 0; written < 60<<20; {
		if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.big", big); failed == nil {
			written += len(big)
		} else if !failed.Retryable() {
			t.Fatal(failed)
		}
	}
	if !full.Running() {
		t.Fatalf("the node with the full disk has ended\n%s", full.Log())
	}
	load.WaitAcks(t, 50) // the other nodes continue
	if out, err := exec.Command("mount", "-o", "remount,size=500m", full.Data).CombinedOutput(); err != nil {
		t.Fatalf("%v %s", err, out)
	}
	c.WaitSame("orders")
	load.WaitAcks(t, 20)
	load.Stop(t)
	c.WaitSame("orders")
	want, _ := e2e.Request[api.StoreInfoResponse](t, c.Nodes[0].Connect(), "es.orders.read.info", "")
	got, _ := e2e.Request[api.StoreInfoResponse](t, full.Connect(), "es.orders.read.info", "")
	if want.LastPosition != got.LastPosition {
		t.Errorf("the node that was full is at position %d, the others at %d", got.LastPosition, want.LastPosition)
	}
}

// TestDamagedReplica: a replica whose file is damaged is set aside and reported. The node's other stores and
// the other nodes keep working, and no wrong event is read.
func TestDamagedReplica(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		first := c.CreateStore(cl, "orders")
		c.CreateStore(cl, "invoices")
		load := testcluster.StartLoad(e2e.Clients(c, 1), "orders", 2)
		load.WaitAcks(t, 30)
		load.Stop(t)
		c.WaitSame("orders")
		n := c.Nodes[0]
		if first.Leader == n.Name {
			n = c.Nodes[1]
		}
		record, failed := e2e.Request[api.ConfigGetResponse](t, cl.Conn(), "es.config.read.get.orders", "")
		if failed != nil {
			t.Fatal(failed)
		}
		n.Kill()
		file := filepath.Join(n.Data, "stores", fmt.Sprintf("%d-%d", record.ID, record.Incarnation), "store.db")
		raw, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		copy(raw, bytes.Repeat([]byte{0xff}, 8192)) // both of bbolt's meta pages
		if err := os.WriteFile(file, raw, 0o640); err != nil {
			t.Fatal(err)
		}
		// The node cannot create a folder for a new copy, so the replica stays damaged while the test inspects it.
		if err := os.Symlink("nowhere", filepath.Join(n.Data, "copies")); err != nil {
			t.Fatal(err)
		}
		n.Start()
		testcluster.Eventually(t, "the replica is named as damaged", func() error {
			h, err := n.Health()
			if err == nil && (h.Ready || len(h.Stores) == 0 || h.Stores[0].Store != "orders" ||
				h.Stores[0].Status != "damaged" || !strings.Contains(h.Stores[0].Reason, "could not be recopied")) {
				return fmt.Errorf("%+v", h)
			}
			return err
		})
		nc := n.Connect()
		if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.invoices.write.append.i",
			`{"events":[{"type":"A"}]}`); failed != nil {
			t.Errorf("another store at the same node: %v", failed)
		}
		if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.load-0",
			`{"events":[{"type":"A"}],"expected_version":-1}`); failed == nil || failed.Code != 409 {
			t.Errorf("the same store through the same node's NATS: %v", failed)
		}
		for range 12 { // some reads reach the damaged replica's node, which asks another node
			if read, failed := e2e.Request[api.ReadResponse](t, nc, "es.orders.read.all", ""); failed != nil ||
				len(read.Events) < 30 {
				t.Errorf("a read: %v %+v", failed, read)
			}
		}
		for _, other := range c.Nodes {
			if other != n {
				load.Check(t, client.New(other.Connect()), api.Local)
			}
		}
	})
}

// oneEvent is what flipABit appends.
const oneEvent = `{"events":[{"id":"e1","type":"A","data":{"total":12}}]}`

// flipABit appends an event to orders, and flips one of its bits in the state file of a node that does not
// lead the store. All nodes are ready when it returns, because none has read the event yet.
func flipABit(t *testing.T, c *testcluster.Cluster, nc *nats.Conn, leader string) *testcluster.Node {
	t.Helper()
	if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.s", oneEvent); failed != nil {
		t.Fatal(failed)
	}
	c.WaitSame("orders")
	n := c.Nodes[0]
	if leader == n.Name {
		n = c.Nodes[1]
	}
	record, failed := e2e.Request[api.ConfigGetResponse](t, nc, "es.config.read.get.orders", "")
	if failed != nil {
		t.Fatal(failed)
	}
	if code := n.Stop(); code != 0 { // a clean stop, so that the state file holds the event
		t.Fatalf("exit code %d", code)
	}
	db, err := bolt.Open(filepath.Join(n.Data, "stores", fmt.Sprintf("%d-%d", record.ID, record.Incarnation),
		"store.db"), 0o640, nil)
	if err != nil {
		t.Fatal(err)
	}
	err = db.Update(func(tx *bolt.Tx) error {
		events := tx.Bucket([]byte("events"))
		k, v := events.Cursor().First()
		v = bytes.Clone(v)
		v[len(v)-3] ^= 1
		return events.Put(bytes.Clone(k), v)
	})
	if err := errors.Join(err, db.Close()); err != nil {
		t.Fatal(err)
	}
	n.Start()
	c.WaitReady()
	return n
}

// waitMended returns once the given number of the node's damaged replicas were set aside and copied again
// from other nodes, and the node reports no problem.
func waitMended(t *testing.T, n *testcluster.Node, times int, when string) {
	t.Helper()
	testcluster.Eventually(t, "the replica is set aside and copied anew "+when, func() error {
		h, err := n.Health()
		if err != nil {
			return err
		}
		aside, err := filepath.Glob(filepath.Join(n.Data, "removed", "*", "damaged.txt"))
		if !h.Ready || len(h.Stores) > 0 || len(aside) != times {
			return fmt.Errorf("%d were set aside, not %d; %+v", len(aside), times, h)
		}
		return err
	})
	held(t, n) // the copy is opened a moment after the damage leaves the list
}

// TestDamageMetWhileApplying: a replica that hits a flipped bit while it applies an entry is set aside and
// copied again. Its node's other stores and the other replicas keep working, and the append that hit the
// damage is answered.
func TestDamageMetWhileApplying(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		leader := c.CreateStore(cl, "orders").Leader
		c.CreateStore(cl, "invoices")
		nc := cl.Conn()
		n := flipABit(t, c, nc, leader)
		c.WaitSame("orders")
		again, failed := e2e.Request[api.AppendResponse](t, c.Nodes[2].Connect(), "es.orders.write.append.s", oneEvent)
		if failed != nil || !again.Duplicate {
			t.Errorf("the retry: %v %+v", failed, again)
		}
		for _, when := range []string{"at once", "after a restart"} {
			waitMended(t, n, 1, when)
			if _, failed := e2e.Request[api.AppendResponse](t, n.Connect(), "es.invoices.write.append.i",
				`{"events":[{"type":"A"}]}`); failed != nil {
				t.Errorf("another store at the node, %s: %v", when, failed)
			}
			if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.s",
				`{"events":[{"type":"B"}]}`); failed != nil {
				t.Errorf("the store itself, %s: %v", when, failed)
			}
			if when == "at once" {
				n.Kill()
				n.Start()
			}
		}
	})
}

// TestDamageMetByAReader: a client that reads an event with a flipped bit gets another node's copy. The
// damaged replica repairs the event from that copy, and still has it when the other nodes are down.
func TestDamageMetByAReader(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		n := flipABit(t, c, cl.Conn(), c.CreateStore(cl, "orders").Leader)
		nc := n.Connect() // a node answers its own clients' reads
		read := func(when string) {
			t.Helper()
			read, failed := e2e.Request[api.ReadResponse](t, nc, "es.orders.read.all", `{"consistency":"local"}`)
			if failed != nil || len(read.Events) != 1 || string(read.Events[0].Data) != `{"total":12}` {
				t.Errorf("a read %s: %v %+v", when, failed, read)
			}
		}
		read("that meets it")
		n.WaitLog("a damaged event was taken from another replica")
		for _, other := range c.Nodes {
			if other != n {
				other.Kill()
			}
		}
		read("without the others")
	})
}
