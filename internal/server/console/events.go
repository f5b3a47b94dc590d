package console

import (
	"cmp"
	"errors"
	"slices"

	"github.com/quorate/quorate/api"
)

type eventsData struct {
	Search                       *search
	List                         *listing // nil if Problem is set
	Problem                      string
	Streams                      []api.StreamInfo // streams matching a pattern, if the search stopped early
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
		res, err := v.store.StreamsPage(v.ctx,
			api.StreamsRequest{ReadOptions: v.options, Prefix: prefixes[0], Limit: fewTypes})
		if err != nil {
			return err
		}
		d.Streams = res.Streams
	}
	return nil
}
