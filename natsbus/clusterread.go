package natsbus

import "github.com/quorate/quorate/api"

// readCluster replies to es.cluster.read.….
func (rs *reads) readCluster(r *request) {
	be := rs.backend.Load()
	var none struct{}
	var since api.LeadersRequest
	var busy api.ActivityRequest
	into := any(&none)
	switch r.subject.Verb {
	case "leaders":
		into = &since
	case "activity":
		into = &busy
	}
	if !r.noName() || !r.decode(into) {
		return
	}
	ctx := r.withTurn(rs.ctx, into)
	if err := r.turn.Take(ctx); err != nil {
		r.fail(err)
		return
	}
	switch r.subject.Verb {
	case "info":
		members, _ := be.Overview.Census()
		_, unlisted := be.Directory.Nodes()
		required := be.Config.Users().Required
		r.reply(&api.ClusterInfoResponse{
			AuthRequired: required, Exposed: rs.cfg.Server.Exposed && !required,
			Reply: api.Reply{Type: api.TypeClusterInfo}, Cluster: be.Directory.ClusterID(), Node: rs.name, Version: api.Version,
			Prefix: rs.cfg.Server.Prefix, Nodes: members, Unlisted: unlisted, Stores: be.Config.Count(),
		}, nil)
	case "leaders":
		if err := checkPage(since.Limit); err != nil {
			r.fail(err)
			return
		}
		r.reply(rs.leaderships.leaders(ctx, since))
	case "activity":
		rs.readActivity(r, busy)
	case "alerts":
		r.reply(be.Overview.Alerts(), nil)
	case "health":
		at := be.Overview.Situation()
		r.reply(at.Health(), nil)
	default:
		r.fail(api.UnknownVerb(r.subject))
	}
}
