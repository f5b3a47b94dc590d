package clients

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAHubThatIsAwayIsTold: /readyz, metrics and alerts report that a node has no connection to its hub, for
// as long as that lasts.
func TestAHubThatIsAwayIsTold(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		h := e2e.NewHub(t, "app")
		c := testcluster.Start(t, 1, "--leaf-remote", h.Remote(), "--leaf-creds", h.Creds["app"])
		cl := c.Client()
		if _, err := cl.SetCluster(t.Context(),
			api.ClusterSetRequest{Thresholds: map[string]float64{api.AlertHub: 1}}); err != nil {
			t.Fatal(err)
		}
		says := func(connected bool) {
			t.Helper()
			testcluster.Eventually(t, fmt.Sprintf("the node says that it has a connection: %v",
				connected), func() error {
				health, err := c.Nodes[0].Health()
				if err != nil {
					return err
				}
				alerts, err := cl.Alerts(t.Context())
				if err != nil {
					return err
				}
				warned := slices.ContainsFunc(health.Warnings, func(text string) bool {
					return strings.Contains(text, "hub")
				})
				raised := slices.ContainsFunc(alerts.Alerts, func(a api.Alert) bool {
					return a.Kind == api.AlertHub && a.Subject == "n1"
				})
				counted := strings.Contains(string(e2e.Scrape(t, c.Nodes[0])), "quorate_hub_connected 0\n")
				if !health.Ready || warned == connected || raised == connected || counted == connected {
					return fmt.Errorf("ready %v, warned %v, raised %v, counted %v",
						health.Ready, warned, raised, counted)
				}
				return nil
			})
		}
		says(false)
		h.Start()
		says(true)
		h.Stop()
		says(false)
	})
}
