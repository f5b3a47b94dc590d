package dashboard

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/quorate/quorate/api"
)

// Sleeping stores are listed by name if they are few, and counted if they are many. None is shown as a
// problem, and each can be found.
func TestStoresThatSleep(t *testing.T) {
	for asleep, named := range map[int]int{5: 5, 20_000: 0} {
		f, listed := newFake(3, 3), 0
		led := &leaderships{ask: func(_ context.Context, r api.LeadersRequest) *api.LeadersResponse {
			res := &api.LeadersResponse{}
			for i := range asleep {
				name := fmt.Sprintf("z%05d", i)
				if name > r.AfterStore && (r.Store == "" || r.Store == name) &&
					(r.Limit == 0 || len(res.Stores) < r.Limit) {
					res.Stores = append(res.Stores, api.StoreLeader{Store: name, Leader: "n2", Asleep: true})
				}
			}
			listed += len(res.Stores)
			return res
		}}
		f.lead("z00003", "n1", "", began)
		led.update(f.Leaders(t.Context(), api.LeadersRequest{}))
		led.update(&api.LeadersResponse{
			Changes: true,
			Asleep:  asleep,
			Nodes:   []api.NodeLeads{{Node: "n2", Leads: asleep + 1}},
			Stores:  []api.StoreLeader{{Store: "z00003", Leader: "n2", Asleep: true}},
		})
		led.nameOthers(t.Context())
		mux, w := http.NewServeMux(), httptest.NewRecorder()
		addPage(mux, f, led, usualPacing)
		mux.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/?q=z00003", nil))
		countAll(t, w.Body.String(), map[string]int{
			"All is well.</b>": 1, "of them asleep": 1, " asleep · ": 1, "<h3>No leader": 0, `class="gone"`: 0,
			`class="asleep"`: named, `data-label="leader">n2`: 1,
		})
		if listed > 2*shownFound {
			t.Errorf("%d stores were asked for", listed)
		}
	}
}
