package node_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// n4 is first nearly full, then has no room for any store although it seems to, and finally has room.
func TestAMoveThatDoesNotFitIsTakenBack(t *testing.T) {
	t.Parallel()
	var d disks
	c := start(t, 4, d.use, func(*node.Config) { d[3].Store(102 << 20) })
	cl := c.client(0)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	set := func(r api.ClusterSetRequest) {
		t.Helper()
		_, err := cl.SetCluster(t.Context(), r)
		must(err)
	}
	onN4 := func() (count int) {
		t.Helper()
		records, err := cl.Stores(t.Context())
		must(err)
		for _, r := range records {
			if slices.ContainsFunc(r.Members, func(id string) bool { return strings.HasPrefix(id, "n4~") }) {
				count++
			}
		}
		return count
	}
	balance := func() {
		t.Helper()
		testcluster.Eventually(t, "a replica is assigned to n4", func() error {
			_, err := cl.Balance(t.Context(), api.BalanceRequest{})
			if onN4() == 0 {
				return fmt.Errorf("none is: %v", err)
			}
			return nil
		})
	}
	settles := func(replicas int) {
		t.Helper()
		testcluster.Eventually(t, fmt.Sprintf("the moves end with %d on n4", replicas), func() error {
			info, err := cl.ClusterInfo(t.Context())
			if err != nil {
				return err
			}
			n4 := info.Nodes[3]
			if onN4() != replicas || n4.Replicas != replicas || n4.Copying > 0 || info.Spreading != nil {
				return fmt.Errorf("%+v, %+v", n4, info.Spreading)
			}
			return nil
		})
	}

	set(api.ClusterSetRequest{Replicas: 3})
	large := []api.NewEvent{{Type: "T", Data: json.RawMessage(`"` + strings.Repeat("x", 900<<10) + `"`)}}
	for _, store := range []string{"orders", "parts"} {
		c.fill(cl, store, "")
		for range 4 {
			_, err := cl.Store(store).Append(t.Context(), "s", large, client.Any)
			must(err)
		}
	}
	if onN4() > 0 {
		t.Fatal("a nearly full node got a new store")
	}

	set(api.ClusterSetRequest{Thresholds: map[string]float64{api.AlertDisk: 100}})
	balance()
	settles(0)

	d[3].Store(roomy)
	balance()
	settles(1)
}
