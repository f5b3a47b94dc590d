package client_test

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// TestUsageOfSeveralPages: a list that needs several pages is read by name and sorted afterwards,
// so that no write can move a store from one page to another.
func TestUsageOfSeveralPages(t *testing.T) {
	t.Parallel()
	stores := []api.StoreUsage{
		{Store: "a", Events: 2}, {Store: "b", Events: 9}, {Store: "c", Events: 1},
		{Store: "d", Events: 5}, {Store: "e", Events: 5},
	}
	cl := answered(t, "usage-pages", func(_ *nats.Conn, m *nats.Msg) []byte {
		var r api.UsageRequest
		if err := json.Unmarshal(m.Data, &r); err != nil || r.Check() != nil ||
			r.After != "" && (r.Sort != api.SortName || r.Reverse) {
			t.Errorf("the request is %s", m.Data)
		}
		rest := slices.DeleteFunc(slices.SortedFunc(slices.Values(stores), r.Compare), func(u api.StoreUsage) bool {
			return u.Store <= r.After
		})
		res := api.UsageResponse{
			Stores: rest[:min(len(rest), r.Limit, 2)], Totals: api.UsageTotals{Stores: 5, Events: 22},
		}
		if n := len(res.Stores); n < len(rest) {
			res.Next = rest[n-1].Store
		}
		return reply(t, &res)
	})
	for r, want := range map[api.UsageRequest]string{
		{}: "abcde", {Sort: api.SortEvents}: "bdeac", {Sort: api.SortEvents, Reverse: true}: "caedb",
		{Sort: api.SortEvents, Limit: 2}: "bd", {Sort: api.SortEvents, Limit: 4}: "bdea",
		{Limit: api.MaxUsage + 1}: "abcde",
	} {
		res, err := cl.Usage(t.Context(), r)
		if err != nil {
			t.Fatal(err)
		}
		var got strings.Builder
		for _, u := range res.Stores {
			got.WriteString(u.Store)
		}
		if got.String() != want || res.Next != "" || res.Totals.Stores != 5 || res.Totals.Events != 22 {
			t.Errorf("%+v: got %+v, want %s", r, res, want)
		}
	}
	if _, err := cl.Usage(t.Context(), api.UsageRequest{Sort: "colour"}); !errors.Is(err, api.ErrBadRequest) {
		t.Errorf("an unknown order: %v", err)
	}
}
