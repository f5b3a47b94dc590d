package node_test

import (
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// If all machines share their settings, the first node is configured to join itself. When its disk is lost,
// it does not form a second cluster, but waits for the other nodes to dial it and let it in.
func TestTheLostDiskOfTheNodeThatAllJoin(t *testing.T) {
	t.Parallel()
	c := start(t, 3)
	c.kill(0)
	cfg := &c.cfgs[0]
	cfg.Data, cfg.Expect, cfg.Join = t.TempDir(), 0, []string{cfg.ClusterListen}
	cl, done := c.client(1), make(chan struct{})
	go func() { // ends when the node serves
		defer close(done)
		c.startAs(t, 0, *cfg)
	}()
	testcluster.Eventually(t, "it is let in", func() error {
		_, err := cl.ChangeMember(t.Context(), "replace", cfg.Name, api.MemberRequest{})
		return err
	})
	<-done
}
