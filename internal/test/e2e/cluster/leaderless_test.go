package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// voices waits until all of a node's reports agree that exactly these stores have no leader.
func voices(t *testing.T, n *testcluster.Node, leaderless ...string) {
	t.Helper()
	cl := client.New(n.Connect())
	testcluster.Eventually(t,
		n.Name+" says everywhere that "+strings.Join(leaderless, ", ")+" have no leader", func() error {
			leaders, err := cl.Leaders(t.Context())
			if err != nil {
				return err
			}
			var none []string
			for _, l := range leaders.Stores {
				if l.Leader == "" {
					none = append(none, l.Store)
				}
			}
			if !slices.Equal(none, leaderless) {
				return fmt.Errorf("cluster leaders: %v", none)
			}
			alerts, err := cl.Alerts(t.Context())
			if err != nil {
				return err
			}
			i := slices.IndexFunc(alerts.Alerts, func(a api.Alert) bool { return a.Kind == api.AlertNoLeader })
			if i < 0 || !slices.Equal(alerts.Alerts[i].Stores, leaderless) {
				return fmt.Errorf("alerts: %+v", alerts.Alerts)
			}
			h, err := n.Health()
			if err != nil {
				return err
			}
			if h.Problems["no_leader"] != len(leaderless) ||
				!strings.Contains(h.Summary, "without a leader: "+strings.Join(leaderless, ", ")) {
				return fmt.Errorf("health: %+v", h)
			}
			metrics := string(e2e.Scrape(t, n))
			for _, name := range leaderless {
				if !strings.Contains(metrics, fmt.Sprintf("quorate_store_has_leader{store=%q} 0\n", name)) {
					return fmt.Errorf("metrics: %s has a leader", name)
				}
			}
			return nil
		})
}

// TestWhatCannotBeWrittenHasNoLeader: no client writes during the outage, yet every report of the cluster
// shows it, even at a node that reaches no other node. Afterwards the stores have leaders in the same terms,
// because checking causes no election.
func TestWhatCannotBeWrittenHasNoLeader(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 5)
		cl := client.New(c.Node("n1").Connect())
		if _, err := cl.SetCluster(t.Context(), api.ClusterSetRequest{
			Thresholds: map[string]float64{api.AlertNoLeader: 1}, Balance: api.BalanceOff,
		}); err != nil {
			t.Fatal(err)
		}
		var before []api.StoreLeader
		for name, on := range map[string]api.NodeNames{"some": "n1,n2,n3", "all": "n1,n2,n3,n4,n5"} {
			if _, err := cl.CreateStore(t.Context(), name,
				api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: on}}); err != nil {
				t.Fatal(err)
			}
			testcluster.Eventually(t, name+" is led by n1", func() error {
				moved, err := cl.Transfer(t.Context(), name, "n1")
				if err == nil {
					before = append(before, leaderSince(c, cl, name, moved.Term))
				}
				return err
			})
		}
		c.Node("n2").Kill()
		c.Node("n3").Kill()
		voices(t, c.Node("n1"), "some")
		c.Node("n4").Kill()
		c.Node("n5").Kill()
		voices(t, c.Node("n1"), "all", "config", "some")
		// A majority that comes back may elect a leader before it hears from n1. Without n1, these two nodes
		// are not a majority of either store.
		c.Node("n2").Start()
		c.Node("n4").Start()
		c.WaitReady()
		testcluster.Eventually(t, "the alert is over", func() error {
			alerts, err := cl.Alerts(t.Context())
			if err == nil &&
				slices.ContainsFunc(alerts.Alerts, func(a api.Alert) bool { return a.Kind == api.AlertNoLeader }) {
				err = fmt.Errorf("%+v", alerts.Alerts)
			}
			return err
		})
		for _, was := range before {
			if now := c.Leader(cl, was.Store); now.Leader != was.Leader || now.Term != was.Term {
				t.Errorf("after the outage %+v, before it %+v", now, was)
			}
		}
	})
}

// A node that starts alone does not run Raft yet, so all of its probes fail. Those failures must not make it
// report the next node that starts as down.
func TestTheSecondNodeToStartIsNotCalledDown(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		for _, n := range c.Nodes {
			n.Stop()
		}
		n1 := c.Node("n1")
		earlier := len(n1.Log())
		for _, n := range c.Nodes[:2] {
			n.Start()
			time.Sleep(10 * time.Second) // in virtual time
		}
		log := n1.Log()[earlier:]
		if strings.Count(log, `"a member is back" member=n2`) != 1 ||
			strings.Contains(log, `"a member is down" member=n2`) {
			t.Errorf("n1 should say once that n2 is back:\n%s", log)
		}
	})
}
