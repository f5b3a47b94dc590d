package natsbus

import (
	"cmp"
	"context"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
)

// finishUpgradeWrite decodes a request to finish an upgrade.
func (co *configurator) finishUpgradeWrite(r *request) (*write, *api.Error) {
	var q api.FinishUpgradeRequest
	w := co.slowWrite(r.msg.Data, func(ctx context.Context) (any, *api.Error) { return co.finishUpgrade(ctx, q) })
	err := api.Unmarshal(r.msg.Data, &q)
	return w.of(q), cmp.Or(r.checkNoName(), err)
}

// finishUpgrade raises the roster to the level of this release. It runs on the config store's leader.
func (co *configurator) finishUpgrade(
	ctx context.Context, q api.FinishUpgradeRequest,
) (*api.MemberResponse, *api.Error) {
	be := co.backend.Load()
	res := &api.MemberResponse{Reply: api.Reply{Type: api.TypeMember}, Planned: q.Plan}
	_, err := be.Config.ChangeRoster(ctx, "upgraded", "", func(r *configsvc.Roster) *api.Error {
		if r.Level >= configsvc.Level {
			res.Steps = []string{"the upgrade is finished already"}
			return nil
		}
		if u := be.Directory.UpgradeOf(r.ServerIDs()); !u.Ready() {
			return api.ErrFeature.With("the upgrade cannot be finished yet; %s; nothing was written", u.Advice())
		}
		res.Steps = []string{
			"the features of " + api.Version + " are turned on, and no node can go back to an earlier release",
		}
		if !q.Plan {
			r.Level = configsvc.Level
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	co.carriedOut(ctx, co.others(), be.Config.Version()) // so that the next request finds the features on at any node
	return res, nil
}
