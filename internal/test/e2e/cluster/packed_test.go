package cluster

import (
	"bytes"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestLargeEventsThroughAnUpgrade: they are packed only once the last release cannot come back.
func TestLargeEventsThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.LastRelease)
	t.Parallel()
	c := testcluster.New(t, 1)
	n, written := c.Nodes[0], 0
	dataOf := func(i int) []byte { return fmt.Appendf(nil, `"%d %s"`, i, bytes.Repeat([]byte("tea "), 1000)) }
	run := func(binary string, finish bool) (isPacked bool) {
		c.Use(binary)
		c.StartAll()
		s := newSleepers(t, c)
		if written == 0 {
			c.CreateStore(s.Cl, "orders")
		} else if finish {
			s.Must(s.Cl.FinishUpgrade(e2e.Patiently(t), api.FinishUpgradeRequest{}))
		}
		store, read := s.Cl.Store("orders"), 0
		s.Must(store.Append(e2e.Patiently(t), "s", []api.NewEvent{{Type: "T", Data: dataOf(written)}}, client.Any))
		for e, err := range store.ReadAll(e2e.Patiently(t), client.ReadOptions{}) {
			if s.Must(nil, err); bytes.Equal(e.Data, dataOf(read)) {
				read++
			}
		}
		if written++; read != written || n.Stop() != 0 {
			t.Fatalf("%d of %d events are read, or the node has not stopped cleanly", read, written)
		}
		paths, _ := filepath.Glob(filepath.Join(n.Data, "stores", "[1-9]*", "store.db"))
		raw, err := e2e.WithoutHoles(paths[0])
		all, failed := e2e.Searchable(paths[0])
		if err != nil || failed != nil || !bytes.Contains(all, dataOf(written-1)) {
			t.Fatalf("the state file lacks the last event: %v, %v", err, failed)
		}
		return !bytes.Contains(raw, dataOf(written-1))
	}
	this := testcluster.Binary(t)
	if run(old, false) || run(this, false) || run(old, false) || !run(this, true) || !run(this, false) {
		t.Errorf("run %d has packed too early, or not at all", written)
	}
}
