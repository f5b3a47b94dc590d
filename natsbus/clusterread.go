package natsbus

import (
	"context"

	"github.com/quorate/quorate/api"
)

// clusterRead returns a verb of es.cluster.read.…. reply is called once the read has reserved its working
// memory (see withTurn).
func clusterRead[Q any](reply func(*reads, context.Context, *request, Q)) verb {
	return verb{read: func(rs *reads, r *request) {
		var q Q
		if !r.decode(&q) {
			return
		}
		ctx := r.withTurn(r.waiter.ctx, &q)
		if err := r.turn.Take(ctx); err != nil {
			r.fail(err)
			return
		}
		reply(rs, ctx, r, q)
	}}
}

func (rs *reads) clusterInfo(_ context.Context, r *request, _ struct{}) {
	be := rs.backend.Load()
	members, _ := be.Overview.Census()
	_, unlisted := be.Directory.Nodes()
	required := be.Config.Users().Required
	r.reply(&api.ClusterInfoResponse{
		AuthRequired: required, Exposed: rs.cfg.Server.Exposed && !required,
		Type: api.TypeClusterInfo, Cluster: be.Directory.ClusterID(),
		Node: rs.name, Version: api.Version, Prefix: rs.cfg.Server.Prefix, Nodes: members,
		Unlisted: unlisted, Stores: be.Config.Count(),
		ZoneRisks: be.Config.Placer.Risks(), Spreading: be.Overview.Spreading(), Upgrade: be.Directory.Upgrade(),
	}, nil)
}

func (rs *reads) readLeaders(ctx context.Context, r *request, q api.LeadersRequest) {
	if err := checkPage(q.Limit); err != nil {
		r.fail(err)
		return
	}
	r.reply(rs.leaderships.leaders(ctx, q))
}

func (rs *reads) readAlerts(_ context.Context, r *request, _ struct{}) {
	r.reply(rs.backend.Load().Overview.Alerts(), nil)
}

func (rs *reads) readHealth(_ context.Context, r *request, _ struct{}) {
	at := rs.backend.Load().Overview.Situation()
	r.reply(at.Health(), nil)
}
