package cluster

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestRequestsWhileTheLeaderMoves: the replica of a store's leader moves to another node, and clients that do not
// retry notice nothing at any node.
func TestRequestsWhileTheLeaderMoves(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 4)
		cl := c.Client()
		place := func(nodes []string) {
			t.Helper()
			if _, err := cl.CreateStore(t.Context(), "orders", api.ConfigPutRequest{
				Options: &api.StoreOptions{Nodes: api.NodeNames(strings.Join(nodes, ","))},
			}); err != nil {
				t.Fatal(err)
			}
			c.WaitReplicas(cl, "orders", nodes...)
		}
		all := []string{"n1", "n2", "n3", "n4"}
		place(all[:3])
		e2e.AppendAs(t, cl, "orders", "a")
		var over atomic.Bool
		var clients sync.WaitGroup
		var answered atomic.Int64
		for _, n := range c.Nodes {
			for _, ask := range [][2]string{
				{"read.stream.a", `{}`}, {"read.stream.a", `{"from":0,"wait_ms":50}`},
				{"write.append.b", `{"events":[{"type":"T"}]}`},
			} {
				nc := n.Connect()
				clients.Go(func() { // exits when over is done
					for !over.Load() {
						m, err := nc.Request("es.orders."+ask[0], []byte(ask[1]), e2e.RequestTimeout)
						if err == nil && m.Header.Get(api.HeaderError) != "" {
							err = fmt.Errorf("%s", m.Data)
						}
						if err != nil {
							t.Errorf("%s at %s: %v", ask[0], n.Name, err)
						}
						answered.Add(1)
					}
				})
			}
		}
		for range 8 {
			leader := c.Leader(cl, "orders").Leader
			place(slices.DeleteFunc(slices.Clone(all), func(n string) bool { return n == leader }))
			e2e.AppendAs(t, cl, "orders", "a")
		}
		over.Store(true)
		clients.Wait()
		t.Logf("%d requests", answered.Load())
	})
}
