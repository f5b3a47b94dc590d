package natsbus

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/heads"
)

// followerOrder is a request about a follower, as one node forwards it to another.
type followerOrder[Q api.WriteRequest] struct {
	Request Q                  `json:"request"`
	By      configsvc.Reporter `json:"by"`
}

// decodeFollowerOrder returns a write that the config store's leader carries out with do. check may be nil.
func decodeFollowerOrder[Q api.WriteRequest](
	co *configurator, r *request, check func(*Q) *api.Error,
	do func(*configsvc.Followers, context.Context, string, configsvc.Reporter, Q) (*api.FollowerResponse, *api.Error),
) (*write, *api.Error) {
	var o followerOrder[Q]
	var err *api.Error
	if r.forwarded {
		err = api.Unmarshal(r.msg.Data, &o)
	} else {
		u := configsvc.User{Grants: r.asker.Grants}
		o.By = configsvc.Reporter{
			User: r.asker.Name, Reach: configsvc.ReachOf(u.Grants), Readable: configsvc.Readable(u.Grants),
			Admin: u.IsAdmin(),
		}
		err = api.Unmarshal(r.msg.Data, &o.Request)
	}
	if err == nil && check != nil {
		err = check(&o.Request)
	}
	be, name := co.backend.Load(), r.subject.Name
	w := co.slowWrite(nil, func(ctx context.Context) (any, *api.Error) {
		return do(be.Config.Followers, ctx, name, o.By, o.Request)
	})
	w.Payload = func() ([]byte, error) { return api.Marshal(o) }
	return w.of(o.Request), cmp.Or(r.checkName(), err, be.Directory.CheckUpgraded(followersFeature))
}

const followersFeature = "the list of followers of patterns"

func (co *configurator) followerWrite(r *request) (*write, *api.Error) {
	return decodeFollowerOrder(co, r, (*api.FollowerReport).Check, (*configsvc.Followers).Report)
}

func (co *configurator) followerDeleteWrite(r *request) (*write, *api.Error) {
	return decodeFollowerOrder(co, r, nil, (*configsvc.Followers).Delete)
}

// listFollowers answers config.read.followers. It opens no store.
func (rs *reads) listFollowers(r *request) {
	configRead(nameless(func(
		s *configsvc.Service, ctx context.Context, q api.FollowersRequest,
	) (*api.FollowersResponse, *api.Error) {
		if err := rs.backend.Load().Directory.CheckUpgraded(followersFeature); err != nil {
			return nil, err
		}
		unsure, _, err := usageReads{rs}.gather(ctx, q.Consistency)
		if err != nil {
			return nil, err
		}
		all, err := s.Followers.All()
		if err = cmp.Or(err, budget.TurnOf(ctx).Take(ctx)); err != nil {
			return nil, err
		}
		everyone, hidden := all, map[string]configsvc.FollowerList{} // by name
		all = slices.DeleteFunc(slices.Clone(all), func(f *configsvc.Follower) bool {
			hide := f.User != r.asker.Name && !r.asker.Sees(api.ClusterStore)
			if hide {
				hidden[f.Name] = append(hidden[f.Name], f)
			}
			return hide
		})
		owed, err := s.Eraser.Owed(everyone)
		res := &api.FollowersResponse{
			Type: api.TypeFollowers, Followers: make([]api.FollowerProgress, len(all)),
		}
		progress := map[*configsvc.Follower]*api.FollowerProgress{}
		for i, f := range all {
			res.Followers[i] = api.FollowerProgress{
				Follower: f.Follower, Owed: owed[f].Stores, Unknown: owed[f].Unknown,
			}
			progress[f] = &res.Followers[i]
		}
		for row := range rs.heads.table.All() {
			known := s.Eraser.Standing(row.Store)
			for f := range all.In(row.Store, known.Origin) {
				b := backlogOf(f, row, known.Created)
				if !r.asker.Sees(row.Store) && !r.asker.Sees(api.ClusterStore) { // the user has lost its role
					b.Lag, b.Parked = 0, 0
				}
				addProgress(progress[f], b, unsure(row))
				mayKeep := row.Erasures > 0 && (row.Position > 0 || known.Restored) && (f.Erasures || f.View)
				if mayKeep && !b.Owes && (!b.Follows || everyone.Doubt(f, row.Store, known.Origin) != "") {
					progress[f].Unknown++
				}
				for range hidden[f.Name].In(row.Store, known.Origin) {
					progress[f].Shared = true
				}
			}
		}
		for f, p := range progress {
			p.Lag = max(p.Lag, f.OwnLag)
		}
		return res, err
	}), nil).read(rs, r)
}

func addProgress(p *api.FollowerProgress, b heads.Backlog, unsure bool) {
	p.Covers, p.Lag, p.Parked = p.Covers+1, p.Lag+b.Lag, p.Parked+b.Parked
	if b.Failing > 0 {
		p.Failing++
	}
	if b.Owes {
		p.Owed++
	}
	if unsure {
		p.Unsure++
	}
}

// backlogOf returns what a follower has left to do in a store that was created at the given time, whether or not
// the store has an entry for it.
func backlogOf(f *configsvc.Follower, row *heads.Row, created time.Time) heads.Backlog {
	b := heads.Backlog{Name: f.Name, View: f.View}
	if listed := row.Backlog(f.Name); listed != nil && listed.View == f.View {
		b = *listed
	} else {
		changed := slices.MaxFunc([]time.Time{created, time.UnixMicro(row.Written)}, time.Time.Compare)
		b.Lag = f.Lag(row.Store, row.Position, changed)
		if b.Lag > 0 {
			b.Oldest = changed.UnixMicro() // the oldest event that waits is no younger
		}
	}
	b.Owes = b.Owes || f.Erasures && !b.Follows && row.Erasures > 0 && row.Position > 0
	return b
}

// OwedUnlisted returns, for each follower of a pattern, a store in which it owes the erasure of a stream although the
// store does not know that it follows erasures.
func (b *Bus) OwedUnlisted(ctx context.Context, all configsvc.FollowerList) map[*configsvc.Follower]string {
	all = slices.DeleteFunc(slices.Clone(all), func(f *configsvc.Follower) bool { return !f.Erasures })
	if len(all) == 0 {
		return nil
	}
	table, _ := b.reads.heads.Known(ctx) // the rows that it has stay true
	config, owed := b.reads.backend.Load().Config, map[*configsvc.Follower]string{}
	for row := range table.All() {
		if row.Erasures == 0 {
			continue
		}
		known := config.Eraser.Standing(row.Store)
		for f := range all.In(row.Store, known.Origin) {
			if b := backlogOf(f, row, known.Created); b.Owes && !b.Follows && (owed[f] == "" || row.Store < owed[f]) {
				owed[f] = row.Store
			}
		}
	}
	return owed
}

// backlogsOf returns a function that adds the followers of patterns to the backlogs of a row.
func (rs *reads) backlogsOf() func(*heads.Row) []heads.Backlog {
	config := rs.backend.Load().Config
	all, _ := config.Followers.All() // an unreadable state is reported as a damaged replica
	return func(row *heads.Row) []heads.Backlog {
		list := slices.Clip(row.Backlogs)
		if len(all) == 0 {
			return list
		}
		known := config.Eraser.Standing(row.Store)
		for f := range all.In(row.Store, known.Origin) {
			if !slices.ContainsFunc(list, func(b heads.Backlog) bool { return b.Name == f.Name }) {
				list = append(list, backlogOf(f, row, known.Created))
			}
		}
		return list
	}
}

// listSubscriptions answers read.subscriptions, with the followers of patterns that count in the store.
func (rs *reads) listSubscriptions(r *request) {
	plainRead(func(s *stores.Store, ctx context.Context, o api.ReadOptions) (*api.SubscriptionsResponse, *api.Error) {
		res, err := s.Subscriptions(ctx, o)
		if err != nil {
			return nil, err
		}
		all, known, _ := rs.followersOf(ctx, s, o)
		row, _ := s.HeadRow()
		for f := range all.In(s.Name(), known.Origin) {
			i, listed := slices.BinarySearchFunc(res.Subscriptions, f.Name,
				func(sub api.SubscriptionInfo, name string) int { return cmp.Compare(sub.Name, name) })
			if !listed {
				res.Subscriptions = slices.Insert(res.Subscriptions, i, standIn(f, &row, known.Created))
			}
			sub := &res.Subscriptions[i]
			if sub.Pattern = f.Stores; sub.Registered.IsZero() || f.Begun.Before(sub.Registered) {
				sub.Registered = f.Begun
			}
		}
		return res, nil
	}, nil).read(rs, r)
}

// standIn describes a follower in a store that has no entry for it.
func standIn(f *configsvc.Follower, row *heads.Row, created time.Time) api.SubscriptionInfo {
	b := backlogOf(f, row, created)
	info := api.SubscriptionInfo{
		Name: f.Name, Config: api.SubscriptionConfig{View: f.View}, Created: f.Created,
		Cursor: row.Position - b.Lag, Lag: b.Lag,
	}
	switch {
	case b.Owes:
		info.Erasures, info.ErasuresOwed = api.FollowerOwing, row.Erasures
	case f.Erasures:
		info.Erasures = api.FollowerDone
	case f.View:
		info.Erasures = api.FollowerUnknown
	}
	return info
}

// oldestConsumer returns when the first consumer of a pattern was registered that shares the subscription, unless since
// is earlier and not zero.
func (n *node) oldestConsumer(store, subscription string, since time.Time) time.Time {
	config := n.backend.Load().Config
	all, _ := config.Followers.All() // an unreadable state is reported as a damaged replica
	for f := range all.In(store, config.Eraser.Standing(store).Origin) {
		if f.Name == subscription && !f.View && (since.IsZero() || f.Created.Before(since)) {
			since = f.Created
		}
	}
	return since
}

// configWait bounds how long a read of a store waits for the config store's leader.
const configWait = time.Second

// followersOf returns the followers of patterns, and the store's standing. unknown is why the list may be
// incomplete, or "".
func (rs *reads) followersOf(
	ctx context.Context, s *stores.Store, o api.ReadOptions,
) (all configsvc.FollowerList, known configsvc.Standing, unknown string) {
	be := rs.backend.Load()
	ctx, cancel := context.WithTimeout(budget.WithTurn(ctx, nil), configWait)
	defer cancel()
	var stale *api.Error
	unknown = rs.followersUnknown()
	if unknown == "" && o.Consistency != api.Local {
		stale = be.Config.Catchup(ctx, api.ReadOptions{})
	}
	all, err := be.Config.Followers.All()
	if err = cmp.Or(err, stale); err != nil {
		unknown = "the configuration cannot be read: " + err.Description
	}
	// The configuration knows nothing of a restore by a user who may not create stores.
	known = be.Config.Eraser.Standing(s.Name())
	if !known.Deleted.IsZero() && known.Deleted.Before(known.Origin) && mayBeRestored(s) {
		known.Origin = known.Deleted
	}
	return all, known, unknown
}

func mayBeRestored(s *stores.Store) bool {
	restored, err := s.Machine.IsRestored()
	return restored || err != nil
}

// followersUnknown returns why the cluster cannot know the followers of patterns, or "".
func (rs *reads) followersUnknown() string {
	be := rs.backend.Load()
	if u := be.Directory.Upgrade(); u != nil {
		return api.UnknownUntilUpgraded + "; " + u.Advice()
	}
	if be.Config.Catalogue.IsRestoring() {
		return "the restore of the cluster is unfinished; if it was interrupted, run quorate restore --all again"
	}
	if all, _ := be.Config.Followers.All(); len(all) >= api.MaxFollowers { // the caller reports an error
		return "the list of followers is full; retire some with quorate follower delete"
	}
	return ""
}

// addFollowers completes the proof of an erasure with the followers of patterns. One that the store does not
// list has not acknowledged anything.
func (rs *reads) addFollowers(ctx context.Context, s *stores.Store, q api.ErasedRequest, res *api.ErasedResponse) {
	all, known, unknown := rs.followersOf(ctx, s, q.ReadOptions)
	res.FollowersUnknown = unknown
	for f := range all.In(s.Name(), known.Origin) {
		i, listed := slices.BinarySearchFunc(res.Followers, f.Name,
			func(other api.ErasureFollower, name string) int { return cmp.Compare(other.Name, name) })
		if !listed && !f.Erasures && !f.View {
			continue
		}
		if !listed {
			res.Followers = slices.Insert(res.Followers, i, api.ErasureFollower{Name: f.Name, View: f.View})
		}
		one := &res.Followers[i]
		one.Pattern, one.Reason = f.Stores, all.Doubt(f, s.Name(), known.Origin)
		if one.View != f.View {
			one.Reason = "a view and a subscription share this name; give one another name"
		}
		switch {
		case listed && one.Reason == "" && (f.Erasures || !f.View):
		case !f.Erasures || one.Reason != "":
			one.State = api.FollowerUnknown
		case len(res.Erasures) > 0 && s.Machine.LastPosition() == 0 && mayBeRestored(s):
			one.State, one.Reason = api.FollowerUnknown, "the store was restored without events; "+
				"its followers are told of erasures once it has one"
		case len(res.Erasures) == 0 || s.Machine.LastPosition() == 0:
			one.State = api.FollowerDone
		default:
			one.State = api.FollowerOwing
			one.Since = slices.MaxFunc([]time.Time{res.Erasures[0].Time, f.Created}, time.Time.Compare)
		}
	}
}
