package cluster

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// replaceADiskOfMany replaces a node's disk, while clients write to some of the stores. It returns
// how long it took until the node had all its replicas again, and the longest time for which a store
// accepted no write.
func replaceADiskOfMany(
	t *testing.T, ctx context.Context, c *testcluster.Cluster, names []string,
) (took, worst time.Duration) {
	t.Helper()
	lost := c.Nodes[2]
	cl := client.New(c.Nodes[0].Connect(), client.WithTryTimeout(3*time.Second))
	lost.Kill()
	// Wait until each store has a leader again, so that only the new disk is measured.
	terms(t, ctx, c.Nodes[0])
	lost.Wipe()
	writing, stop := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var mu sync.Mutex // guards worst
	for w := range 8 {
		wg.Go(func() { // exits on stop
			store, last := cl.Store(names[w*len(names)/8]), time.Now()
			for n := 0; writing.Err() == nil; n++ {
				if _, err := store.Append(ctx, "replaced",
					[]api.NewEvent{{ID: fmt.Sprintf("r-%d-%d", w, n), Type: "Counted"}}, client.Any); err != nil {
					t.Errorf("a write while the disk was replaced: %v", err)
					return
				}
				now := time.Now()
				mu.Lock()
				worst = max(worst, now.Sub(last))
				mu.Unlock()
				last = now
			}
		})
	}
	lost.Start()
	testcluster.Eventually(t, lost.Name+" waits to be let in", func() error {
		h, err := lost.Health()
		if err == nil && h.Reason == "" {
			err = fmt.Errorf("it says nothing")
		}
		return err
	})
	c.Change(cl, "replace", lost.Name, api.MemberRequest{})
	began := time.Now()
	c.WaitReady()
	took = time.Since(began)
	stop()
	wg.Wait()
	testcluster.Eventually(t, "the others know that it has all", func() error {
		info, err := cl.ClusterInfo(ctx)
		if err != nil {
			return err
		}
		i := slices.IndexFunc(info.Nodes, func(n api.NodeInfo) bool { return n.Name == lost.Name })
		if got := info.Nodes[i]; got.Replicas < len(names) || got.Copying > 0 {
			return fmt.Errorf("%s has %d of %d replicas, and %d are on the way",
				lost.Name, got.Replicas, len(names), got.Copying)
		}
		return nil
	})
	return took, worst
}
