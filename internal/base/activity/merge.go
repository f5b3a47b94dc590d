package activity

import (
	"cmp"
	"maps"
	"slices"

	"github.com/quorate/quorate/api"
)

// Merge combines the reports of all nodes into one reply. A nil report stands for a node that did not answer.
// The reply lists only the stores for which sees returns true.
func Merge(reports []*api.ActivityResponse, sees func(store string) bool) *api.ActivityResponse {
	res := &api.ActivityResponse{Type: api.TypeActivity, StepSeconds: int64(Step.Seconds())}
	steps := map[int64]api.Activity{}
	var stores []api.StoreActivity
	for _, r := range reports {
		if r == nil {
			res.Missing++
			continue
		}
		stores, res.Nodes = append(stores, r.Busiest...), append(res.Nodes, r.Nodes...)
		for _, a := range r.Steps {
			steps[a.At] = sum(a, steps[a.At])
		}
	}
	stores = byStore(slices.DeleteFunc(stores, func(a api.StoreActivity) bool { return !sees(a.Store) }))
	res.Busiest = stores[:min(len(stores), MaxStores)]
	res.Steps = slices.SortedFunc(maps.Values(steps), func(a, b api.Activity) int { return cmp.Compare(a.At, b.At) })
	return res
}

// byStore sums the entries of each store, and sorts the stores with the most appends first.
func byStore(parts []api.StoreActivity) []api.StoreActivity {
	sums := map[string]api.Activity{}
	for _, p := range parts {
		sums[p.Store] = sum(p.Activity, sums[p.Store])
	}
	list := make([]api.StoreActivity, 0, len(sums))
	for store, a := range sums {
		list = append(list, api.StoreActivity{Store: store, Activity: a})
	}
	slices.SortFunc(list, func(a, b api.StoreActivity) int {
		return cmp.Or(cmp.Compare(b.Appends, a.Appends), cmp.Compare(b.Reads, a.Reads), cmp.Compare(a.Store, b.Store))
	})
	return list
}

func sum(a, b api.Activity) api.Activity {
	return api.Activity{
		At: a.At, Appends: a.Appends + b.Appends, Reads: a.Reads + b.Reads, Errors: a.Errors + b.Errors,
		AppendP50: max(a.AppendP50, b.AppendP50), AppendP99: max(a.AppendP99, b.AppendP99),
		ReadP50: max(a.ReadP50, b.ReadP50), ReadP99: max(a.ReadP99, b.ReadP99),
		DiskBytes: max(a.DiskBytes, b.DiskBytes),
	}
}
