package cluster

import (
	"fmt"
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func TestANodeKeepsItsZone(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := startZoned(t, 4)
		n4 := s.Nodes[3] // shares zone a with n1
		s.Must(s.Cl.SetCluster(e2e.Patiently(t), api.ClusterSetRequest{Replicas: 3}))
		await := func(zone string, alert bool) {
			t.Helper()
			testcluster.Eventually(t, fmt.Sprintf("n4 is in zone %q, and has an alert: %v", zone, alert), func() error {
				res, err := s.Cl.Alerts(e2e.Patiently(t))
				if err != nil {
					return err
				}
				raised := slices.ContainsFunc(res.Alerts, func(a api.Alert) bool {
					return a.Kind == "zone_missing" && a.Subject == "n4"
				})
				info := s.Info()
				atRisk := slices.ContainsFunc(info.ZoneRisks, func(r api.ZoneRisk) bool { return r.Config })
				if raised != alert || info.Nodes[3].Zone != zone || atRisk != (zone == "a") {
					return fmt.Errorf("%+v, %+v, %+v", res.Alerts, info.Nodes[3], info.ZoneRisks)
				}
				return nil
			})
		}
		s.restartWith(n4, "--zone=")
		await("a", true)
		s.says("--zone a", "cluster", "info")
		s.CreateMany("tenant", 4, api.StoreOptions{})
		for store, on := range s.places() {
			if on != "n1,n2,n3" && on != "n2,n3,n4" {
				t.Errorf("store %s is on %s", store, on)
			}
		}
		s.restartWith(n4, "--zone=a")
		await("a", false)

		n4.Stop()
		n4.Wipe()
		n4.Flags("--zone=")
		n4.Start()
		s.Change(s.Cl, "replace", "n4", api.MemberRequest{})
		await("a", true)

		s.restartWith(n4, "--zone=-")
		await("", false)
		s.restartWith(n4, "--zone=")
		await("", false)
	})
}
