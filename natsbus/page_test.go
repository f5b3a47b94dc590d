package natsbus

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
)

// TestPagesOfAllStores: however few stores fit on a page, each store appears on one of the pages.
func TestPagesOfAllStores(t *testing.T) {
	var all []api.StoreRecord
	for i := range 500 {
		all = append(all, api.StoreRecord{Store: fmt.Sprintf("s%04d", i)})
	}
	before := slices.Clone(all)
	for _, c := range []struct{ most, pages int }{{api.MaxPayload, 1}, {10_000, 0}, {300, 0}, {1, 500}} {
		var got []api.StoreRecord
		pages := 0
		for after := ""; pages == 0 || after != ""; pages++ {
			first := slices.IndexFunc(all, func(r api.StoreRecord) bool { return r.Store > after })
			answer := &api.ConfigListResponse{Stores: all[first:]}
			raw, err := api.Marshal(answer)
			if err != nil {
				t.Fatal(err)
			}
			raw = new(request).fit(answer, raw, c.most)
			var page api.ConfigListResponse
			if err := json.Unmarshal(raw, &page); err != nil || len(raw) > c.most && len(page.Stores) > 1 {
				t.Fatalf("%+v: a page of %d stores in %d bytes, %v", c, len(page.Stores), len(raw), err)
			}
			got, after = append(got, page.Stores...), page.Next
		}
		if !slices.EqualFunc(got, all, func(a, b api.StoreRecord) bool { return a.Store == b.Store }) ||
			c.pages > 0 && pages != c.pages {
			t.Errorf("%+v: %d stores on %d pages", c, len(got), pages)
		}
	}
	if !slices.EqualFunc(all, before, func(a, b api.StoreRecord) bool { return a.Store == b.Store }) {
		t.Error("the list has changed")
	}
}
