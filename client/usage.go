package client

import (
	"context"
	"slices"

	"github.com/quorate/quorate/api"
)

// UsagePage returns one page of the usage of stores. It wakes no store.
func (c *Client) UsagePage(ctx context.Context, r api.UsageRequest) (*api.UsageResponse, error) {
	return call[api.UsageResponse](ctx, c, request{subject: c.subjects.Read(api.ClusterStore, "usage", ""), body: r})
}

// Usage returns the usage of the stores that r selects, in its order, each exactly once. Limit may
// be any number here, and 0 means all. After is ignored.
func (c *Client) Usage(ctx context.Context, r api.UsageRequest) (*api.UsageResponse, error) {
	r.After = ""
	page := r
	page.Limit = min(r.Limit, api.MaxUsage)
	if page.Limit != 0 && r.Limit <= api.MaxUsage {
		res, err := c.UsagePage(ctx, page)
		if err != nil {
			return nil, err
		}
		if res.Next == "" || len(res.Stores) == r.Limit {
			res.Next = ""
			return res, nil
		}
	}
	if err := page.Check(); err != nil {
		return nil, err
	}
	all, err := c.usageByName(ctx, r)
	if err != nil {
		return nil, err
	}
	slices.SortFunc(all.Stores, r.Compare)
	if r.Limit > 0 {
		all.Stores = all.Stores[:min(len(all.Stores), r.Limit)]
	}
	return all, nil
}

// usageByName reads all pages in name order, the only order that writes do not change. Its totals are those
// of the rows that it returns.
func (c *Client) usageByName(ctx context.Context, r api.UsageRequest) (*api.UsageResponse, error) {
	all := &api.UsageResponse{Type: api.TypeUsage, Stores: []api.StoreUsage{}}
	for r.Sort, r.Reverse, r.Limit = api.SortName, false, api.MaxUsage; ; {
		res, err := c.UsagePage(ctx, r)
		if err != nil {
			return nil, err
		}
		for i := range res.Stores {
			all.Totals.Add(&res.Stores[i])
		}
		all.Stores = append(slices.Grow(all.Stores, max(res.Totals.Stores-len(all.Stores), 0)), res.Stores...)
		all.Missing = slices.Compact(slices.Sorted(slices.Values(append(all.Missing, res.Missing...))))
		r.After = res.Next
		if r.After == "" {
			return all, nil
		}
	}
}
