package natsbus

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/raftnode"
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
	res := &api.MemberResponse{Type: api.TypeMember, Planned: q.Plan}
	// A node's data directory rejects the previous release only after that node has applied the change.
	silent := func() []string {
		answered := co.carriedOut(ctx, co.others(), be.Config.Version())
		var names []string
		for _, id := range be.Directory.Members() {
			if !slices.Contains(answered, id) && !be.Directory.IsLost(id) {
				names = append(names, raftnode.ServerName(id))
			}
		}
		return names
	}
	var absent []string
	if !be.Directory.IsUpgraded() {
		absent = silent()
	}
	_, err := be.Config.ChangeRoster(ctx, "upgraded", "", func(r *configsvc.Roster) *api.Error {
		if r.Level >= configsvc.Level {
			res.Steps = []string{"the upgrade is finished already"}
			return nil
		}
		u := be.Directory.UpgradeOf(r.ServerIDs())
		if u.Ready() {
			u.Down = absent
		}
		if !u.Ready() {
			return api.ErrFeature.With("the upgrade cannot be finished yet; %s; nothing was written", u.Advice())
		}
		res.Steps = []string{
			"the features of " + api.Version + " are turned on, and no node can go back to an earlier release",
			"proofs of erasures wait for a view, feed or consumer of a pattern only once it has run from now on; " +
				"start those that are stopped, and check quorate follower list",
		}
		if !q.Plan {
			r.Level = configsvc.Level
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	if !be.Directory.IsUpgraded() && q.Plan {
		return res, nil
	}
	for _, name := range silent() { // waiting also lets the next request find the features on at any node
		res.Steps = append(res.Steps, name+" does not answer; do not start an earlier release on it")
	}
	return res, nil
}

// checkReleases refuses a request that stores nothing new, while a node may not understand it. Compat 0.4.0.
func (n *node) checkReleases(request string) *api.Error {
	if u := n.backend.Load().Directory.Upgrade(); u != nil && len(u.Old) > 0 {
		return api.ErrFeature.With("%s needs the new release on every node; upgrade %s; no event is lost",
			request, strings.Join(u.Old, ", "))
	}
	return nil
}
