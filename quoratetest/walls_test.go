package quoratetest_test

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/quoratetest"
)

func TestWalls(t *testing.T) {
	cluster := quoratetest.StartCluster(t, 1, quoratetest.WithStores("tenant-b"),
		quoratetest.WithUser("signup", quoratetest.Grant(api.Provisioner, "tenant-*")),
		quoratetest.WithUser("a", quoratetest.Grant(api.Writer, "tenant-a")))
	ctx, events := t.Context(), []api.NewEvent{client.Event("Joined", 1)}

	if _, err := cluster.As("signup").CreateStore(ctx, "tenant-a", api.ConfigPutRequest{}); err != nil {
		t.Fatal(err)
	}
	if _, err := cluster.As("a").Store("tenant-a").Append(ctx, "team", events, client.Any); err != nil {
		t.Fatal(err)
	}
	_, err := cluster.As("a").Store("tenant-b").Append(ctx, "team", events, client.Any)
	if !errors.Is(err, api.ErrForbidden) {
		t.Errorf("tenant a writes to the store of b: %v", err)
	}
}
