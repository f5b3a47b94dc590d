package cluster

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestStaleReadsBite builds nodes with a deliberate bug: they answer reads without a read index. It then
// pauses leaders under load. Requests that were sent to a paused leader wait in its sockets, and it answers
// them before it has what its successor has written. The linearizability checker must reject that history.
func TestStaleReadsBite(t *testing.T) {
	e2e.Soak(t)
	c := testcluster.New(t, 3)
	c.Use(testcluster.BinaryWith(t, testcluster.Edit{
		File: "raftnode/readindex.go",
		Old:  "index, err := g.ReadIndex(ctx)",
		New:  "index, err := uint64(0), error(nil)",
	}))
	// For the history checker's pictures; set after the build, since the binaries outlive the test.
	t.Setenv("TMPDIR", t.TempDir())
	c.StartAll()
	cl := c.Client()
	c.CreateStore(cl, "orders")
	clients := testcluster.NewClients(c, "orders", 12, 4)
	for round := range 10 {
		clients.Start()
		clients.WaitAcks(50)
		leader := c.Node(c.Leader(cl, "orders").Leader)
		leader.Signal(syscall.SIGSTOP)
		pause := time.NewTimer(2500 * time.Millisecond) // the fault is a pause of this length
		<-pause.C
		leader.Signal(syscall.SIGCONT)
		clients.WaitAcks(50)
		clients.Stop()
		wrong := clients.Wrong()
		if slices.ContainsFunc(wrong, func(err error) bool {
			return strings.Contains(err.Error(), "no order explains")
		}) {
			t.Logf("round %d: %v", round, wrong[0])
			return
		}
		if len(wrong) > 0 {
			t.Fatalf("the bug that was planted should spoil reads only: %v", wrong)
		}
	}
	t.Fatal("no stale read was found")
}

// Only the long suites use testcluster.Small, which builds a node from edited sources. This test notices
// early when a change breaks those edits.
func TestTheSmallNodeStarts(t *testing.T) {
	t.Parallel()
	c := testcluster.New(t, 1)
	c.Use(testcluster.Small(t))
	c.StartAll()
	c.CreateStore(c.Client(), "orders")
}
