package manual

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestADamagedStoreLeavesThePodsInService: the manifest's readiness probe passes although one store
// opens on no node, while /readyz reports the damage. The probe still fails without a majority.
func TestADamagedStoreLeavesThePodsInService(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		probe := readKubeManifest(t, "../../../../deploy/kubernetes.yaml").container().ReadinessProbe.HTTPGet.Path
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "sound")
		c.CreateStore(cl, "broken")
		record, failed := e2e.Request[api.ConfigGetResponse](t, cl.Conn(), "es.config.read.get.broken", "")
		if failed != nil {
			t.Fatal(failed)
		}
		c.WaitSame("broken")
		for _, n := range c.Nodes {
			n.Kill()
			file := filepath.Join(n.Data, "stores", fmt.Sprintf("%d-%d", record.ID, record.Incarnation), "store.db")
			if err := os.WriteFile(file, bytes.Repeat([]byte("damage"), 3000), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range c.Nodes {
			n.Start()
		}
		for _, n := range c.Nodes {
			testcluster.Eventually(t, n.Name+" reports the damage and passes the probe", func() error {
				if h, err := n.Health(); err != nil || h.Ready || h.Problems["damaged"]+h.Problems["not_open"] == 0 {
					return fmt.Errorf("/readyz answers %+v, %v", h, err)
				}
				return passes("http://" + n.HTTP + probe)
			})
		}
		if _, failed := e2e.Request[api.AppendResponse](t, c.Nodes[0].Connect(), "es.sound.write.append.a",
			`{"events":[{"type":"A"}]}`); failed != nil {
			t.Error(failed)
		}
		c.Nodes[1].Kill()
		c.Nodes[2].Kill()
		testcluster.Eventually(t, "a node without a majority fails the probe", func() error {
			if passes("http://"+c.Nodes[0].HTTP+probe) == nil {
				return fmt.Errorf("it passes %s", probe)
			}
			return nil
		})
	})
}
