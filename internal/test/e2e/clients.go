package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// Lead makes a node the store's leader, and returns its term. The list of leaders is updated a moment later.
func Lead(t testing.TB, c *testcluster.Cluster, cl *client.Client, store, node string) (term uint64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	c.Leader(cl, store)
	moved, err := cl.Transfer(ctx, store, node) // nothing moves if the node leads already
	if err != nil {
		t.Fatal(err)
	}
	return moved.Term
}

// Clients returns n clients of the cluster, each with a connection of its own.
func Clients(c *testcluster.Cluster, n int) []*client.Client {
	var out []*client.Client
	for range n {
		out = append(out, c.Client())
	}
	return out
}

// These constants set the pace of clients that keep a cluster busy.
const (
	TrafficPause = 25 * time.Millisecond // a writer's average pause
	TrafficTry   = 3 * time.Second       // time-out of a plain request
)
