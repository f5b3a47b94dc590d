package node_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// startAs starts the node with another configuration than it had.
func (c *cluster) startAs(t *testing.T, i int, cfg node.Config) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	n, err := node.Start(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	c.nodes[i] = n
}

// Two separately formed clusters become one NATS cluster if a node is configured by mistake to join a node of
// the other. The misconfigured cluster serves no client, and reports why. The cluster that was already
// serving continues, and reports which nodes are connected.
func TestTwoClustersThatAreConnected(t *testing.T) {
	a, b := start(t, 1), start(t, 1, func(cfg *node.Config) { cfg.Name = "m1" })
	for _, c := range []*cluster{a, b} {
		ask(t, c.conn(0), "es.config.write.put.orders", "")
		ask(t, c.conn(0), "es.orders.write.append.a", `{"events":[{"type":"A"}]}`)
	}
	b.kill(0)
	stray := b.cfgs[0]
	stray.Join = []string{a.cfgs[0].ClusterListen}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	// A cluster of one node serves as soon as its stores are open. This log handler blocks their opening
	// until the node has heard from the other cluster.
	heard, hear := context.WithCancel(ctx)
	defer hear()
	stray.Logger = slog.New(slog.NewTextHandler(io.Discard, &slog.HandlerOptions{
		ReplaceAttr: func(_ []string, a slog.Attr) slog.Attr {
			if a.Key == "store" {
				<-heard.Done()
			} else if a.Key == "reason" && strings.Contains(a.Value.String(), "node n1") {
				hear()
			}
			return a
		},
	}))
	ended := make(chan error)
	go func() { // ends with ctx
		n, err := node.Start(ctx, stray)
		if err == nil {
			err = errors.Join(errors.New("it serves"), n.Stop(context.Background()))
		}
		ended <- err
	}()
	testcluster.Eventually(t, "the other cluster is told of", func() error {
		if h := a.nodes[0].Health(); !h.Ready || !strings.Contains(h.Summary, "node m1") ||
			!strings.Contains(h.Summary, "--join") {
			return fmt.Errorf("%+v", h)
		}
		return nil
	})
	nc := a.conn(0)
	for range 20 { // no request reaches the other cluster
		ask(t, nc, "es.orders.write.append.a", `{"events":[{"type":"A"}]}`)
	}
	var page api.ReadResponse
	if err := json.Unmarshal([]byte(ask(t, nc, "es.orders.read.all", "")), &page); err != nil ||
		len(page.Events) != 21 {
		t.Errorf("%v, %d events, want 21", err, len(page.Events))
	}
	testcluster.Eventually(t, "the other node has heard", func() error {
		if heard.Err() == nil {
			return errors.New("its log says nothing")
		}
		return nil
	})
	cancel()
	if err := <-ended; err == nil || !strings.Contains(err.Error(), "node n1") ||
		!strings.Contains(err.Error(), "--join") {
		t.Errorf("the other node says %v", err)
	}
}

// A member that is started with a different prefix from the others is detected, because clients cannot reach
// the stores that it leads.
func TestAnotherPrefix(t *testing.T) {
	c := start(t, 2)
	c.kill(1)
	odd := c.cfgs[1]
	odd.Prefix = "events"
	c.startAs(t, 1, odd)
	for i, other := range []string{"n2", "n1"} {
		testcluster.Eventually(t, c.nodes[i].Name()+" says so", func() error {
			if ready, why := c.nodes[i].Ready(); ready || !strings.Contains(why, "node "+other+" uses --prefix") {
				return fmt.Errorf("ready: %v, %q", ready, why)
			}
			return nil
		})
	}
	c.kill(1)
	c.up() // restarts with the right prefix, and waits until all nodes are ready
}
