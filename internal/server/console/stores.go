package console

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// How many items the side lists of a page show.
const (
	fewAlerts        = 3
	fewBusiest       = 5
	fewSubscriptions = 6
	fewTypes         = 24
)

// usageWait is how long the first page waits for usage, before it lists names only.
const usageWait = 4 * time.Second

type storesData struct {
	Stores   []api.StoreUsage // only names and descriptions if Totals is nil
	Next     string
	Totals   *api.UsageTotals // nil if NoUsage is set
	NoUsage  string           // why the usage is not known
	Silent   int              // nodes that have not reported usage
	Columns  []column
	Sort     api.UsageSort
	Cluster  *clusterState // nil if the visitor may not see it
	Searched bool

	Busiest       []api.StoreActivity
	More, Missing int
}

// column is a heading of the table, by which it can be sorted.
type column struct {
	Title, Address string
	Order          string // the value of aria-sort; empty unless the table is sorted by this column
	Number         bool
}

// storesPage lists the stores. It sends no request to any store, so it wakes none.
func storesPage(v *visit) (any, error) {
	v.Title, v.Every = "Stores", 3
	r := usageRequest(v)
	d := &storesData{Sort: r.Sort, Columns: columns(v, r), Searched: r.Contains+r.Stores != ""}
	if err := d.list(v, r); err != nil || d.Searched {
		return d, err
	}
	var err error
	if d.Cluster, err = readClusterState(v); err != nil {
		return nil, err
	}
	busy, err := v.client.Activity(v.ctx, api.ActivityRequest{})
	if err != nil {
		return nil, err
	}
	d.Busiest, d.Missing = busy.Busiest, busy.Missing
	if v.Param("busiest") == "" {
		d.Busiest, d.More = first(d.Busiest, fewBusiest)
	}
	return d, nil
}

// usageRequest builds the request from the URL's parameters.
func usageRequest(v *visit) api.UsageRequest {
	r := api.UsageRequest{
		Sort: api.UsageSort(v.Param("sort")), Reverse: v.Param("reverse") != "", After: v.Param("after"),
		Contains: strings.Trim(v.Param("q"), " *"), Limit: pageSize, Descriptions: true, Consistency: api.Local,
	}
	if pattern := strings.TrimSpace(v.Param("q")); api.IsPattern(r.Contains) && api.CheckPattern(pattern) == nil {
		r.Stores, r.Contains = pattern, ""
	}
	if r.After != "" { // without a sort parameter, after continues a list that is sorted by name
		r.Sort = cmp.Or(r.Sort, api.SortName)
	}
	r.Sort = cmp.Or(r.Sort, api.SortTrouble)
	return r
}

// list reads a page of stores. Without their usage it has their names, which every node knows.
func (d *storesData) list(v *visit, r api.UsageRequest) error {
	ctx, cancel := context.WithTimeout(v.ctx, usageWait)
	defer cancel()
	res, err := v.client.UsagePage(ctx, r)
	var refusal *api.Error
	switch {
	case err == nil:
		d.Stores, d.Next, d.Totals, d.Silent = res.Stores, res.Next, &res.Totals, len(res.Missing)
		return nil
	case errors.As(err, &refusal) && !refusal.Retryable():
		return err
	default:
		d.NoUsage = "The nodes have not reported usage and trouble in time."
	}
	d.Sort = api.SortName
	if r.Sort != api.SortName || r.Reverse {
		r.After = ""
	}
	part, _, _ := strings.Cut(strings.Trim(v.Param("q"), " *"), "*")
	list, err := v.client.StoresPage(v.ctx, api.ConfigListRequest{
		Consistency: api.Local, Contains: part, After: r.After, Limit: pageSize,
	})
	if err != nil {
		return err
	}
	for _, record := range list.Stores {
		if r.Stores == "" || api.MatchStore(r.Stores, record.Store) {
			d.Stores = append(d.Stores, api.StoreUsage{Store: record.Store, Description: record.Options.Description})
		}
	}
	d.Next = list.Next
	return nil
}

// columns returns the headings. The link of the current sort column reverses the order.
func columns(v *visit, r api.UsageRequest) (all []column) {
	for _, c := range []struct {
		title string
		sort  api.UsageSort
	}{
		{"Store", api.SortName}, {"Trouble", api.SortTrouble}, {"Events", api.SortEvents}, {"Size", api.SortBytes},
		{"Last write", api.SortLastWrite}, {"Lag", api.SortLag}, {"Parked", api.SortParked},
	} {
		order, reverse := "", ""
		if c.sort == r.Sort {
			order = "descending"
			if r.Reverse != (c.sort == api.SortName) {
				order = "ascending"
			}
			if !r.Reverse {
				reverse = "yes"
			}
		}
		all = append(all, column{
			c.title, v.Here("sort", c.sort, "reverse", reverse, "after", ""), order,
			c.sort != api.SortName && c.sort != api.SortTrouble,
		})
	}
	return all
}

// troubleWords has two phrases for each kind: one for a single store, and one to follow a number of stores.
var troubleWords = map[api.TroubleKind]struct{ one, many string }{
	api.TroubleNoMajority: {"no majority", "without a majority"},
	api.TroubleNoLeader:   {"no leader", "without a leader"},
	api.TroubleRestoring:  {"restoring", "not fully restored"},
	api.TroubleErasure:    {"owes an erasure", "owing an erasure"},
	api.TroubleParked:     {"parked", "with parked events"},
	api.TroubleFailing:    {"failing", "with failing events"},
	api.TroubleFarBehind:  {"far behind", "with a subscription far behind"},
	api.TroubleStalled:    {"stalled", "with a stalled subscription"},
}

// Troubles returns how many stores have each kind of trouble, the worst first.
func (d *storesData) Troubles() (all []string) {
	for _, kind := range api.TroubleKinds {
		if n := d.Totals.Troubles[kind]; n > 0 {
			all = append(all, number(n)+" "+troubleWords[kind].many)
		}
	}
	return all
}

// troubleLink is a trouble as the table shows it.
type troubleLink struct {
	Words, Subscription string
	Address             string // the page with details; empty if the visitor may not see it
	Mild                bool   // it may clear without intervention
}

// Trouble describes one of a store's troubles.
func (v *visit) Trouble(store string, t api.Trouble) troubleLink {
	l := troubleLink{
		Words: cmp.Or(troubleWords[t.Kind].one, string(t.Kind)), Subscription: t.Subscription,
		Address: v.ToSubscription(store, t.Subscription),
		Mild:    t.Kind == api.TroubleFailing || t.Kind == api.TroubleFarBehind || t.Kind == api.TroubleStalled,
	}
	if slices.Contains([]api.TroubleKind{api.TroubleNoMajority, api.TroubleNoLeader}, t.Kind) {
		l.Address = ""
		if v.May(api.ClusterStore, "read.info") {
			l.Address = "nodes"
		}
	} else if t.Kind == api.TroubleRestoring {
		l.Address = ""
	}
	return l
}

// ToSubscription returns the address of a subscription, or of the list of subscriptions if name is empty. It
// is empty if the visitor may not look.
func (v *visit) ToSubscription(store, name string) string {
	switch {
	case !v.May(store, "read.subscription"):
		return ""
	case name == "":
		return address("subscriptions", "store", store)
	}
	return address("subscription", "store", store, "name", name)
}

// Share returns the width of a store's bar, in per cent.
func (d *storesData) Share(a api.StoreActivity) int {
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
