package cluster

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/internal/test/testevents"
)

// TestShortStateFile: if a state file is truncated to any length, while in use or while its node is down, the
// replica is copied again. The node keeps running and can restart, its other stores keep serving, and the
// other nodes answer reads of this store meanwhile.
func TestShortStateFile(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		c.CreateStore(cl, "invoices")
		ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
		defer cancel()
		const events = 300
		var batch []string
		random := rand.New(rand.NewPCG(1, 1))
		for range events {
			batch = append(batch, fmt.Sprintf(`{"type":"A","data":%s}`, testevents.RandomText(random, 1000)))
		}
		if _, failed := e2e.Request[api.AppendResponse](t, cl.Conn(), "es.orders.write.append.s",
			`{"events":[`+strings.Join(batch, ",")+`]}`); failed != nil {
			t.Fatal(failed)
		}
		record, failed := e2e.Request[api.ConfigGetResponse](t, cl.Conn(), "es.config.read.get.orders", "")
		if failed != nil {
			t.Fatal(failed)
		}
		n := c.Nodes[0]
		dir := filepath.Join(n.Data, "stores", fmt.Sprintf("%d-%d", record.ID, record.Incarnation))
		file := filepath.Join(dir, "store.db")
		c.WaitSame("orders")
		if code := n.Stop(); code != 0 { // the file then has the events
			t.Fatalf("exit code %d", code)
		}
		whole, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		n.Start()
		c.WaitReady()

		judge := func(damages int, when string) {
			t.Helper()
			testcluster.Eventually(t, "the node answers", func() error { _, err := n.Health(); return err })
			nc := n.Connect()
			read, failed := e2e.Request[api.ReadResponse](t, nc, "es.orders.read.all",
				`{"consistency":"local","limit":1000}`)
			if failed != nil || len(read.Events) != events {
				t.Errorf("%s: a read at the node: %v", when, failed)
			}
			waitMended(t, n, damages, when)
			if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.invoices.write.append.i",
				`{"events":[{"type":"A"}]}`); failed != nil {
				t.Errorf("%s: another store at the node: %v", when, failed)
			}
			if !n.Running() {
				t.Fatalf("%s: the node has ended", when)
			}
		}
		if _, err := cl.Transfer(ctx, "orders", n.Name); err != nil { // also test a leader's file
			t.Fatal(err)
		}
		if err := os.Truncate(file, 3*4096); err != nil {
			t.Fatal(err)
		}
		judge(1, "cut in use")
		for i, length := range []int{100, 4096, 8192, 100_000} {
			n.Kill()
			if err := os.WriteFile(file, whole[:length], 0o640); err != nil {
				t.Fatal(err)
			}
			n.Start()
			judge(i+2, fmt.Sprintf("cut to %d bytes", length))
		}
		n.Kill()
		n.Start()
		judge(5, "started again")
		if code := n.Stop(); code != 0 {
			t.Errorf("the node ends with exit code %d", code)
		}
	})
}
