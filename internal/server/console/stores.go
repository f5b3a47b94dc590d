package console

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/quorate/quorate/api"
)

// How much stands beside the main thing of a page.
const (
	fewBusiest       = 5
	fewSubscriptions = 6
	fewTypes         = 24
)

type storesData struct {
	*api.ConfigListResponse
	Busiest       []api.StoreActivity
	More, Missing int
}

// storesPage asks no store, so it wakes none.
func storesPage(v *visit) (any, error) {
	v.Title, v.Every = "Stores", 3
	list, err := v.client.StoresPage(v.ctx, api.ConfigListRequest{
		ReadOptions: api.ReadOptions{Consistency: api.Local}, Contains: strings.Trim(v.Param("q"), " *"), After: v.Param("after"), Limit: pageSize,
	})
	if err != nil {
		return nil, err
	}
	busy, err := v.client.Activity(v.ctx, api.ActivityRequest{})
	if err != nil {
		return nil, err
	}
	d := storesData{ConfigListResponse: list, Busiest: busy.Busiest, Missing: busy.Missing}
	if v.Param("busiest") == "" {
		d.Busiest, d.More = first(d.Busiest, fewBusiest)
	}
	return d, nil
}

// Share is the width of a store's bar, of 100.
func (d storesData) Share(a api.StoreActivity) int {
	return int(100 * a.Appends / max(d.Busiest[0].Appends, 1e-6))
}

// first returns up to n of the list, and how many more it has.
func first[T any](list []T, n int) (_ []T, more int) {
	return list[:min(len(list), n)], max(len(list)-n, 0)
}

// Home returns the address of the first page of a store that the visitor may see.
func (v *visit) Home(store string) string {
	switch {
	case v.May(store, "read.search"):
		return address("events", "store", store)
	case v.May(store, "read.subscription"):
		return address("subscriptions", "store", store)
	}
	return address("activity", "store", store)
}

type eventsData struct {
	Search                       *search
	List                         *listing // nil: see Problem
	Problem                      string
	Streams                      []api.StreamInfo // that a pattern matches, when their events are further away
	Types                        []string
	Subscriptions                []api.SubscriptionInfo
	MoreTypes, MoreSubscriptions int
	MaxEvent                     int // bytes
}

func eventsPage(v *visit) (any, error) {
	if err := v.openStore(); err != nil {
		return nil, err
	}
	v.Title = "Events"
	types, err := v.store.Types(v.ctx, api.TypesRequest{ReadOptions: v.options})
	if err != nil {
		return nil, err
	}
	d := &eventsData{Search: &search{visit: v, types: types}}
	d.Types, d.MoreTypes = first(types.Types, fewTypes)
	if v.Info != nil {
		d.MaxEvent = cmp.Or(v.Info.Limits.MaxEventBytes, api.MaxEventData)
	}
	var refusal *api.Error
	if err := d.find(v); errors.As(err, &refusal) && refusal.Code < 500 {
		d.List, d.Problem = nil, refusal.Description
	} else if err != nil {
		return nil, err
	}
	if v.Stale {
		return d, nil
	}
	all, err := v.subscriptions()
	slices.SortStableFunc(all, worstFirst)
	d.Subscriptions, d.MoreSubscriptions = first(all, fewSubscriptions)
	return d, err
}

func (d *eventsData) find(v *visit) (err error) {
	if err = d.Search.understand(v.Param("q")); err != nil {
		return err
	}
	if d.List, err = d.Search.run(); err != nil {
		return err
	}
	if prefixes := d.Search.request.StreamPrefixes; len(prefixes) > 0 && !d.List.End && !d.List.Full() {
		res, err := v.store.StreamsPage(v.ctx, api.StreamsRequest{ReadOptions: v.options, Prefix: prefixes[0], Limit: fewTypes})
		if err != nil {
			return err
		}
		d.Streams = res.Streams
	}
	return nil
}
