package natsbus

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/budget"
	"github.com/quorate/quorate/internal/server/overview"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/stores/heads"
	"github.com/quorate/quorate/stores/usage"
)

// Upper bounds on the size of a store's entry and of its description in a reply. JSON may escape a byte as six.
const (
	usageBytes       = 400 + api.MaxStoreName + 6*(api.MaxStoreName+30)
	descriptionBytes = 6*api.MaxDescription + 20
)

// usageReads answers cluster.read.usage. It opens no store.
type usageReads struct{ *reads }

func readUsage(rs *reads, ctx context.Context, r *request, asked api.UsageRequest) {
	q, err := usage.Parse(asked)
	if err != nil {
		r.fail(err)
		return
	}
	each := usageBytes
	if q.Descriptions {
		each += descriptionBytes
	}
	q.Limit = max(min(q.Limit, r.most()/each), 1)
	ctx, cancel := context.WithTimeout(ctx, readLimit(0))
	defer cancel()
	r.turn.Yield() // releases the memory reserved for this read while it waits for other nodes
	r.reply(usageReads{rs}.answer(ctx, q, r.asker))
}

func (us usageReads) answer(ctx context.Context, q *usage.Query, asker *server.Asker) (*api.UsageResponse, *api.Error) {
	unsure, missing, err := us.gather(ctx, q.Consistency)
	if err != nil {
		return nil, err
	}
	outage := us.outages(budget.WithTurn(ctx, nil))
	if err := budget.TurnOf(ctx).Take(ctx); err != nil {
		return nil, err
	}
	config := us.backend.Load().Config
	res := q.Page(usage.Cluster{
		Rows: us.heads.table.All(), Outage: outage, Unsure: unsure, Now: time.Now(), Backlogs: us.backlogsOf(),
		Shows: func(store string) bool { return asker.Sees(store) && config.Has(store) },
	})
	res.Missing = names(missing)
	for i := range res.Stores {
		u := &res.Stores[i]
		if q.Descriptions {
			record, _ := config.Record(u.Store)
			u.Description = record.Options.Description
		}
		if !knowsSubscriptions(asker, u.Store) {
			u.LagOf = ""
			for j := range u.Troubles {
				u.Troubles[j].Subscription = ""
			}
		}
	}
	return res, nil
}

// knowsSubscriptions reports whether the asker may learn the names of a store's subscriptions
// elsewhere: from their list, or as a monitor from the metrics.
func knowsSubscriptions(a *server.Asker, store string) bool {
	return a.Sees(api.ClusterStore) ||
		api.May(a.Grants, api.Subject{Store: store, Class: api.ClassRead, Verb: "subscriptions"})
}

// gather updates this node's table of the stores' latest positions. The result missing holds server ids.
func (us usageReads) gather(ctx context.Context, consistency string) (
	unsure func(*heads.Row) bool, missing []string, _ *api.Error,
) {
	if consistency != api.Local {
		return us.heads.confirm(ctx)
	}
	got, err := us.heads.gather(ctx, false)
	return func(r *heads.Row) bool { return us.heads.unheard(r, got.Missing) }, got.Missing, err
}

// outages returns a function that reports why a store takes no writes, from the same facts as the alerts. A
// store that is waking, falling asleep or electing has no outage.
func (us usageReads) outages(ctx context.Context) func(store string) api.TroubleKind {
	_, shortage := us.backend.Load().Overview.Census()
	unled, now := map[string]bool{}, time.Now()
	for _, l := range us.leaderships.Leaders(ctx, api.LeadersRequest{Awake: true}).Stores {
		if l.Leader == "" && !overview.Electing(l, now) {
			unled[l.Store] = true
		}
	}
	return func(store string) api.TroubleKind {
		if _, short := slices.BinarySearch(shortage.NoMajority, store); short {
			return api.TroubleNoMajority
		}
		if unled[store] {
			return api.TroubleNoLeader
		}
		return ""
	}
}
