package natsbus

import (
	"context"
	"encoding/json"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/internal/server/cluster"
	"github.com/quorate/quorate/natsbus/peer"
	"github.com/quorate/quorate/stores"
)

// Leaderships reports which node leads each store, and transfers leaderships.
type Leaderships struct{ *node }

// Leaders reports which node leads each store, from the overview's leadership table. If this node has no
// fresh copy of the table, it asks the other nodes.
func (ls *Leaderships) Leaders(ctx context.Context, r api.LeadersRequest) *api.LeadersResponse {
	res, _ := ls.leaders(ctx, r) // only reserving memory can fail, and callers inside the node reserve none
	return res
}

// leaders implements Leaders. While it waits for a change, it releases its working memory (the budget.Turn in
// ctx).
func (ls *Leaderships) leaders(ctx context.Context, r api.LeadersRequest) (*api.LeadersResponse, *api.Error) {
	o, turn, waits := ls.backend.Load().Overview, budget.TurnOf(ctx), r.WaitMS > 0 && r.After != nil
	if waits {
		turn.Yield()
	}
	if o != nil {
		poll, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(ls.polls, cancel)()
		if res, fresh := o.Leaders(poll, r); fresh {
			if err := turn.Take(ctx); err != nil {
				return nil, err
			}
			o.Complete(res, r)
			return res, nil
		}
	}
	if waits { // slow down clients that poll for changes
		watch.Pause(ctx, surveyEvery)
	}
	if err := turn.Take(ctx); err != nil {
		return nil, err
	}
	res := ls.backend.Load().Directory.Leaders(ls.Survey(ctx))
	if o != nil {
		o.Complete(res, r)
	}
	return res, nil
}

// surveyEvery is the interval between replies to a client that follows leadership changes, while no node is
// watching the cluster.
const surveyEvery = time.Second

// Survey returns the leaders of the stores that are awake, without using the overview. This node knows the
// leaders of its own stores. If other stores exist, it also asks the other nodes and takes the newest term.
func (ls *Leaderships) Survey(ctx context.Context) []api.StoreLeader {
	be := ls.backend.Load()
	own := ls.ownLeaders()
	known := make(map[string]*api.StoreLeader, len(own))
	for i := range own {
		known[own[i].Store] = &own[i]
	}
	if len(own) <= be.Config.Count() { // some stores are not open here; <= because Count omits the store config
		for _, l := range ls.askLeaders(ctx) {
			if have := known[l.Store]; have == nil || l.Term > have.Term {
				known[l.Store] = &l
			}
		}
	}
	list := make([]api.StoreLeader, 0, len(known))
	for _, l := range known {
		list = append(list, *l)
	}
	slices.SortFunc(list, func(a, b api.StoreLeader) int { return strings.Compare(a.Store, b.Store) })
	return list
}

// ownLeaders returns the leaders of the stores that are open on this node.
func (ls *Leaderships) ownLeaders() []api.StoreLeader {
	open := ls.backend.Load().Stores.List()
	list := make([]api.StoreLeader, len(open))
	for i, s := range open {
		list[i] = cluster.LeaderOf(s)
	}
	return list
}

// surveyWait is how long other nodes have to report the leaders of their stores.
const surveyWait = 500 * time.Millisecond

func (ls *Leaderships) askLeaders(ctx context.Context) (all []api.StoreLeader) {
	var mu sync.Mutex // guards all
	peer.Each(ctx, ls.others(), surveyWait, func(ctx context.Context, id string) error {
		raw, err := ls.peers.Ask(ctx, id, askLeaders, nil)
		var list []api.StoreLeader
		if err == nil && json.Unmarshal(raw, &list) == nil {
			mu.Lock()
			defer mu.Unlock()
			all = append(all, list...)
		}
		return err
	})
	return all
}

func names(ids []string) []string {
	out := make([]string, len(ids))
	for i, id := range ids {
		out[i], _, _ = strings.Cut(id, "~")
	}
	return out
}

var _ cluster.Led = (*stores.Store)(nil)
