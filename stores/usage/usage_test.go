package usage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/heads"
)

// clusterOf hides stores whose names end with x. Those that end with 7 have no leader.
func clusterOf(rows []*heads.Row) Cluster {
	return Cluster{
		Rows: slices.Values(rows), Shows: func(store string) bool { return !strings.HasSuffix(store, "x") },
		Unsure: func(r *heads.Row) bool { return strings.HasSuffix(r.Store, "7") },
		Outage: func(store string) api.TroubleKind {
			if strings.HasSuffix(store, "7") {
				return api.TroubleNoLeader
			}
			return ""
		},
	}
}

// randomRows returns unordered rows with many ties.
func randomRows(n int) (rows []*heads.Row) {
	r := rand.New(rand.NewPCG(1, 2))
	for _, i := range r.Perm(n) {
		rows = append(rows, &heads.Row{
			Store: fmt.Sprint("tenant-", i), Position: r.Uint64N(5), Bytes: r.Int64N(5), Written: r.Int64N(5),
			Backlogs: []heads.Backlog{{Name: "mail", Lag: r.Uint64N(3) * api.FarBehind / 2, Parked: r.Uint64N(9) / 6}},
		})
	}
	return rows
}

func ask(t testing.TB, rows []*heads.Row, r api.UsageRequest) *api.UsageResponse {
	t.Helper()
	q, err := Parse(r)
	if err != nil {
		t.Fatal(err)
	}
	return q.Page(clusterOf(rows))
}

func namesOf(stores []api.StoreUsage) (names []string) {
	for _, u := range stores {
		names = append(names, u.Store)
	}
	return names
}

func TestPagesTogetherAreTheSortedList(t *testing.T) {
	rows := randomRows(120)
	for _, sort := range []api.UsageSort{
		"", api.SortEvents, api.SortBytes, api.SortLastWrite, api.SortLag, api.SortParked, api.SortTrouble,
	} {
		for _, r := range []api.UsageRequest{
			{Limit: 1}, {Limit: 7}, {Limit: 7, Reverse: true}, {Limit: 60}, {Limit: 120},
		} {
			r.Sort = sort
			all := ask(t, rows, api.UsageRequest{})
			slices.SortFunc(all.Stores, r.Compare)
			var got []api.StoreUsage
			for more := true; more; more = r.After != "" {
				page := ask(t, rows, r)
				if len(page.Stores) != min(r.Limit, 120-len(got)) || len(page.Stores) == 0 ||
					!reflect.DeepEqual(page.Totals, all.Totals) {
					t.Fatalf("%+v: %d stores after %d, totals %+v", r, len(page.Stores), len(got), page.Totals)
				}
				got, r.After = append(got, page.Stores...), page.Next
			}
			if !reflect.DeepEqual(got, all.Stores) {
				t.Errorf("%+v:\n got %v\nwant %v", r, namesOf(got), namesOf(all.Stores))
			}
		}
	}
}

var some = []*heads.Row{
	{
		Store: "calm", Position: 9000, Bytes: 1, Written: 5,
		Backlogs: []heads.Backlog{{Name: "a", Lag: api.FarBehind - 1}},
	},
	{Store: "Slow", Position: 1, Bytes: 20, Written: 4, Backlogs: []heads.Backlog{{Name: "a", Lag: api.FarBehind}}},
	{Store: "few", Position: 2, Bytes: 300, Written: 6, Backlogs: []heads.Backlog{{Name: "a", Parked: 1}}},
	{Store: "many", Position: 3, Backlogs: []heads.Backlog{
		{Name: "a", Parked: 2, Lag: 1, Failing: 4},
		{Name: "b", Parked: 5, Failing: 1},
		{Name: "c", Lag: 3},
	}},
	{Store: "owes", Backlogs: []heads.Backlog{{Name: "a", Follows: true}, {Name: "b", Owes: true}}},
	{Store: "s7"},
	{Store: "x", Position: 1e6, Backlogs: []heads.Backlog{{Name: "a", Parked: 1}}},
}

func TestOrdersAndFilters(t *testing.T) {
	for r, want := range map[api.UsageRequest]string{
		{}:                                            "Slow calm few many owes s7",
		{Sort: api.SortTrouble}:                       "s7 owes many few Slow calm",
		{Sort: api.SortEvents, Limit: 3}:              "calm many few",
		{Sort: api.SortBytes, Limit: 3}:               "few Slow calm",
		{Sort: api.SortLastWrite, Limit: 4}:           "few calm Slow many",
		{Sort: api.SortLag, Limit: 3}:                 "Slow calm many",
		{Sort: api.SortParked, Limit: 2}:              "many few",
		{Reverse: true, After: "gone"}:                "few calm Slow",
		{Contains: "S"}:                               "Slow owes s7",
		{Contains: "s", Stores: "*w*", Reverse: true}: "owes Slow",
		{Stores: "x"}:                                 "",
	} {
		if got := strings.Join(namesOf(ask(t, some, r).Stores), " "); got != want {
			t.Errorf("%+v: got %q, want %q", r, got, want)
		}
	}
}

func TestFiguresAndTotals(t *testing.T) {
	res := ask(t, some, api.UsageRequest{After: "calm", Limit: 3})
	want := []api.StoreUsage{
		{Store: "few", Events: 2, Bytes: 300, LastWrite: time.UnixMicro(6).UTC(), Parked: 1, Troubles: []api.Trouble{{
			Kind: api.TroubleParked, Subscription: "a",
		}}},
		{Store: "many", Events: 3, Lag: 3, LagOf: "c", Parked: 7, Failing: 5, Troubles: []api.Trouble{
			{Kind: api.TroubleParked, Subscription: "b"},
			{Kind: api.TroubleFailing, Subscription: "a"},
		}},
		{Store: "owes", Troubles: []api.Trouble{{Kind: api.TroubleErasure, Subscription: "b"}}},
	}
	if !reflect.DeepEqual(res.Stores, want) {
		t.Errorf("got %+v\nwant %+v", res.Stores, want)
	}
	totals := api.UsageTotals{
		Stores:    6,
		Events:    9006,
		Bytes:     321,
		InTrouble: 5,
		Unsure:    1,
		Troubles: map[api.TroubleKind]int{
			api.TroubleNoLeader: 1, api.TroubleErasure: 1, api.TroubleParked: 2,
			api.TroubleFailing: 1, api.TroubleFarBehind: 1,
		},
	}
	if !reflect.DeepEqual(res.Totals, totals) {
		t.Errorf("the totals are %+v", res.Totals)
	}
}

func TestBadRequests(t *testing.T) {
	for _, r := range []api.UsageRequest{
		{Limit: -1}, {Limit: api.MaxUsage + 1}, {Sort: "size"}, {Consistency: "any"}, {Stores: "a.*"},
		{Sort: api.SortLag, After: "a"}, {Sort: api.SortLag, After: "-1:a"},
	} {
		if _, err := Parse(r); err == nil || !errors.Is(err, api.ErrBadRequest) && !errors.Is(err, api.ErrBadName) {
			t.Errorf("%+v: %v", r, err)
		}
	}
}

func BenchmarkPage(b *testing.B) {
	rows := randomRows(100_000)
	for _, r := range []api.UsageRequest{
		{Sort: api.SortTrouble, Limit: 50},
		{Sort: api.SortName, Limit: api.MaxUsage},
	} {
		b.Run(string(r.Sort), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				ask(b, rows, r)
			}
		})
	}
}

func TestAnEventThatWaitsLongIsATrouble(t *testing.T) {
	now := time.Now()
	for waited, want := range map[time.Duration]string{time.Second: "[]", time.Hour: "[{stalled billing}]"} {
		c := clusterOf(nil)
		c.Now = now
		var u api.StoreUsage
		c.describe(&u, &heads.Row{Store: "a", Backlogs: []heads.Backlog{
			{Name: "mail", Lag: 5, Oldest: now.UnixMicro()},
			{Name: "billing", Lag: 2, Oldest: now.Add(-waited).UnixMicro()}, {Name: "idle"},
		}})
		if got := fmt.Sprint(u.Troubles); got != want {
			t.Errorf("after %v: %s", waited, got)
		}
	}
}
