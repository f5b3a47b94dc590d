package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/sim"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// The commands for maintenance either return once it is safe to stop the node, or report that it is not safe.
func TestSafeToStop(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		s.CreateMany("tenant", 60, api.StoreOptions{})
		s.grow([]string{""})
		sim.Net().SetLatency(50*time.Millisecond, 0, 1) // so that the copies take seconds
		if out, errs, code := s.Run(t, "", "cluster", "add", "n3", "--reader"); code != 0 {
			t.Fatalf("exit code %d: %s%s", code, out, errs)
		}
		for _, n := range s.Info().Nodes {
			if n.Name == "n4" && (n.Copying > 0 || n.Replicas < 60) {
				t.Errorf("the command has ended, and n4 has %d replicas and copies %d", n.Replicas, n.Copying)
			}
		}
		if out, _, _ := s.Run(t, "", "cluster", "drain", "n2", "--plan"); strings.Contains(out, "majority") {
			t.Errorf("with all nodes up: %s", out)
		}
		s.Node("n4").Kill()
		s.says("do not stop node n2 yet: other replicas are down or damaged, so 60 stores",
			"cluster", "drain", "n2", "--plan")
	})
}
