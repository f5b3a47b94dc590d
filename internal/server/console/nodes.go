package console

import (
	"slices"

	"github.com/quorate/quorate/api"
)

type activityData struct {
	Charts  []chart
	Missing int
}

func activityPage(v *visit) (any, error) {
	if err := v.openStore(); err != nil {
		return nil, err
	}
	v.Title, v.Every = "Activity", 5
	res, err := v.client.Activity(v.ctx, api.ActivityRequest{Store: v.Store})
	if err != nil {
		return nil, err
	}
	return activityData{charts(res.Steps, res.StepSeconds, v.Now, "Size on disk", "one replica"), res.Missing}, nil
}

type nodesData struct {
	Nodes     []nodeData
	Alerts    []api.Alert
	Asleep    int // the number of sleeping stores
	Spreading *api.Spreading
	Upgrade   *api.Upgrade
	Risks     []api.ZoneRisk // only if there is no alert about them
}

type nodeData struct {
	api.NodeInfo
	Leads  int
	Charts []chart // empty if the node has not answered
}

func nodesPage(v *visit) (any, error) {
	v.Title, v.Every = "Nodes", 5
	info, err := v.client.ClusterInfo(v.ctx)
	if err != nil {
		return nil, err
	}
	alerts, err := v.client.Alerts(v.ctx)
	if err != nil {
		return nil, err
	}
	leaders, err := v.client.LeadersSince(v.ctx, api.LeadersRequest{Limit: 1, Awake: true})
	if err != nil {
		return nil, err
	}
	busy, err := v.client.Activity(v.ctx, api.ActivityRequest{Nodes: true})
	if err != nil {
		return nil, err
	}
	d := nodesData{Alerts: alerts.Alerts, Asleep: leaders.Asleep, Spreading: info.Spreading, Upgrade: info.Upgrade}
	if !slices.ContainsFunc(d.Alerts, func(a api.Alert) bool { return a.Kind == api.AlertZone }) {
		d.Risks = info.ZoneRisks
	}
	for _, member := range info.Nodes {
		n := nodeData{NodeInfo: member}
		if i := slices.IndexFunc(leaders.Nodes, func(l api.NodeLeads) bool { return l.Node == n.Name }); i >= 0 {
			n.Leads = leaders.Nodes[i].Leads
		}
		if i := slices.IndexFunc(busy.Nodes, func(a api.NodeActivity) bool { return a.Node == n.Name }); i >= 0 {
			n.Charts = charts(busy.Nodes[i].Steps, busy.StepSeconds, v.Now, "Data disk", "free")
		}
		d.Nodes = append(d.Nodes, n)
	}
	return d, nil
}

// Remedy is an action that helps with a problem.
type Remedy struct{ Label, Address string }

// RemedyOf returns what helps with an alert of the kind about the node, or nil. Its address is
// relative to Path.
func RemedyOf(kind, node string) *Remedy {
	switch kind {
	case api.AlertConcentration:
		return &Remedy{"Balance", address("action", "do", "balance")}
	case api.AlertFull, api.AlertDisk, api.AlertClocks:
		return &Remedy{"Drain " + node, address("action", "do", "drain", "node", node)}
	}
	return nil
}

// Remedy is RemedyOf, for a visitor who may apply it.
func (v *visit) Remedy(a api.Alert) *Remedy {
	if !v.May(api.ClusterStore, "write.drain") {
		return nil
	}
	return RemedyOf(a.Kind, a.Subject)
}
