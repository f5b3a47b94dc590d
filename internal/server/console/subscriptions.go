package console

import (
	"cmp"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
)

// worstFirst orders subscriptions: first those with unacknowledged erasures, then those with parked events,
// those with failing events, and those that are furthest behind.
func worstFirst(a, b api.SubscriptionInfo) int {
	return cmp.Or(cmp.Compare(b.ErasuresOwed, a.ErasuresOwed), cmp.Compare(b.Parked, a.Parked),
		cmp.Compare(b.Failing, a.Failing), cmp.Compare(b.Lag, a.Lag))
}

// openLed is openStore for a page that needs the store's leader.
func (v *visit) openLed() error {
	if err := v.openStore(); err != nil || !v.Stale {
		return err
	}
	return api.ErrNoLeader.With("subscriptions deliver nothing while their store has no leader; check the nodes")
}

type subscriptionsData struct {
	Subscriptions []api.SubscriptionInfo
	More, Next    int
}

func subscriptionsPage(v *visit) (any, error) {
	if err := v.openLed(); err != nil {
		return nil, err
	}
	v.Title = "Subscriptions"
	// a consumer may read a subscription by name, but may not list them.
	if !v.May(v.Store, "read.subscriptions") && v.May(v.Store, "read.subscription") {
		return nil, nil
	}
	all, err := v.subscriptions()
	if err != nil {
		return nil, err
	}
	v.Every = 2
	part := strings.ToLower(strings.Trim(v.Param("q"), " *"))
	all = slices.DeleteFunc(all, func(s api.SubscriptionInfo) bool {
		return !strings.Contains(strings.ToLower(s.Name), part)
	})
	slices.SortStableFunc(all, worstFirst)
	skip := int(min(positionOf(v.Param("skip")), uint64(len(all))))
	d := &subscriptionsData{Next: skip + pageSize}
	d.Subscriptions, d.More = first(all[skip:], pageSize)
	return d, nil
}

type subscriptionData struct {
	api.SubscriptionInfo
	GivenUp  *api.ParkedResponse
	UnderWay *api.DeliveriesResponse
}

func subscriptionPage(v *visit) (any, error) {
	if err := v.openLed(); err != nil {
		return nil, err
	}
	name := strings.TrimSpace(v.Param("name"))
	sub := v.store.Subscription(name)
	info, err := sub.Info(v.ctx)
	if err != nil {
		return nil, err
	}
	v.Title, v.Every = name, 2
	d := &subscriptionData{SubscriptionInfo: info.SubscriptionInfo}
	if info.Config.View {
		return d, nil
	}
	if d.GivenUp, err = sub.ParkedPage(v.ctx, positionOf(v.Param("after")), pageSize); err != nil {
		return nil, err
	}
	d.UnderWay, err = sub.Deliveries(v.ctx, pageSize)
	return d, err
}
