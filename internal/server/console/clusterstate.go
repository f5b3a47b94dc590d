package console

import (
	"slices"

	"github.com/quorate/quorate/api"
)

// clusterState is the cluster's health, for a visitor who may see it.
type clusterState struct {
	Nodes   int
	Summary string      // the problems that this node knows of, even those too recent to be alerts
	Alerts  []api.Alert // the alerts that Summary does not cover, the worst first
	More    int         // the number of further alerts
	Exposed bool
}

// Well reports whether nothing is wrong.
func (s *clusterState) Well() bool { return s.Summary == "" && len(s.Alerts) == 0 && !s.Exposed }

// readClusterState returns nil for a visitor without a role for the cluster. The node answers these requests
// locally, even without a majority.
func readClusterState(v *visit) (*clusterState, error) {
	if !v.May(api.ClusterStore, "read.health") {
		return nil, nil
	}
	info, err := v.client.ClusterInfo(v.ctx)
	if err != nil {
		return nil, err
	}
	health, err := v.client.Health(v.ctx)
	if err != nil {
		return nil, err
	}
	raised, err := v.client.Alerts(v.ctx)
	if err != nil {
		return nil, err
	}
	s := &clusterState{Nodes: len(info.Nodes), Summary: health.Summary, Exposed: info.Exposed}
	// Drop the alerts that the summary covers.
	s.Alerts, s.More = first(slices.DeleteFunc(raised.Alerts, func(a api.Alert) bool {
		return a.Kind == api.AlertNodeLost && slices.Contains(health.Down, a.Subject) ||
			a.Kind == api.AlertNoLeader && health.Problems[a.Kind] > 0
	}), fewAlerts)
	return s, nil
}
