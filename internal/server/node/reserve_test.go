package node_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// Free bytes of a disk whose reserve is 100 MiB.
const (
	roomy = 1 << 30
	short = 90 << 20
	spent = 10 << 20
)

// disks are the free bytes of three nodes.
type disks [3]atomic.Uint64

func (d *disks) use(cfg *node.Config) {
	free := &d[cfg.Name[1]-'1']
	free.Store(roomy)
	cfg.DiskReserve, cfg.Space = 100<<20, func() (uint64, uint64) { return free.Load(), 2 * roomy }
}

// setFree changes a node's free bytes, and has the node notice.
func (c *cluster) setFree(d *disks, i int, free uint64) {
	c.t.Helper()
	d[i].Store(free)
	testcluster.Eventually(c.t, "the disk is measured", func() error {
		if got := c.nodes[i].Stores().DataDisk.Full(); got != (free < roomy) {
			return fmt.Errorf("full: %v", got)
		}
		return nil
	})
}

func TestNoAppendIsRefusedWhileAMajorityHasRoom(t *testing.T) {
	t.Parallel()
	var d disks
	c := start(t, 3, d.use)
	c.fill(c.client(0), "orders", "")
	first := c.leads("orders")
	c.setFree(&d, first, spent)
	if refused := c.appendOnce(first, "orders"); refused != "" {
		t.Fatalf("the leader's disk is full: %s", refused)
	}
	other := 3 - first - c.leads("orders")
	d[other].Store(short)
	testcluster.Eventually(t, "two short disks stop the store", func() error {
		if refused := c.appendOnce(first, "orders"); !strings.HasPrefix(refused, api.ErrStoreFull.Name) {
			return fmt.Errorf("got %q", refused)
		}
		return nil
	})
	d[other].Store(roomy)
	if refused := c.appendOnce(first, "orders"); refused != "" {
		t.Fatalf("room is back: %s", refused)
	}
}

func TestStoresSleepBesideAFullDisk(t *testing.T) {
	t.Parallel()
	var d disks
	c := start(t, 3, d.use, sleepSoon)
	c.setFree(&d, 2, spent)
	c.fill(c.client(0), "orders", "")
	c.awaitSleep()
	// Another store is used and falls asleep, which leaves time for a wake that nothing asks for.
	testcluster.Eventually(t, "orders stays asleep", func() error {
		before := c.nodes[0].Stores().Sleep()
		c.fill(c.client(0), fmt.Sprint("clock", before.Sleeps), "n2")
		c.awaitSleep()
		if now := c.nodes[0].Stores().Sleep(); now.Wakes != before.Wakes {
			return fmt.Errorf("it woke %d times", now.Wakes-before.Wakes)
		}
		return nil
	})
	d[2].Store(roomy)
	testcluster.Eventually(t, "the replica catches up without a request", func() error {
		if all := c.nodes[2].Vitals().Sleeping; all.Events != 1 {
			return fmt.Errorf("it sleeps with %d events", all.Events)
		}
		return nil
	})
}
