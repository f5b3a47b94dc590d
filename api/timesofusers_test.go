package api_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// Times in users' data stay as encoding/json writes them.
func TestTimesOfUsersStay(t *testing.T) {
	type order struct {
		Placed time.Time `json:"placed"`
		Event  api.Event `json:"event"`
	}
	at := time.Date(2026, 3, 4, 5, 6, 7, 123_456_789, time.UTC)
	for _, v := range []any{
		at, []time.Time{at}, map[string]time.Time{"at": at}, order{at, api.Event{Time: at}}, &order{at, api.Event{}},
	} {
		want, _ := json.Marshal(v)
		if got, err := api.Marshal(v); err != nil || string(got) != string(want) {
			t.Errorf("got %s (%v), want %s", got, err, want)
		}
	}
	record := api.ConfigGetResponse{StoreRecord: &api.StoreRecord{
		Options: api.StoreOptions{Description: `"created":"2026-03-04T05:06:07Z" <&>`}, Created: at,
	}}
	raw, err := api.Marshal(record)
	if err != nil || !strings.Contains(string(raw), `\"created\":\"2026-03-04T05:06:07Z\" <&>"`) ||
		!strings.Contains(string(raw), `"created":"2026-03-04T05:06:07.123456Z"`) {
		t.Errorf("%s, %v", raw, err)
	}
	if raw, err := api.Marshal(api.ConfigGetResponse{}); err != nil || string(raw) != `{"type":"","applied":0}` {
		t.Errorf("%s, %v", raw, err)
	}
	// In the reply to a create, the boolean "created" shadows the subscription's creation time.
	if raw, err := api.Marshal(api.SubscriptionCreateResponse{Created: true}); err != nil ||
		!strings.Contains(string(raw), `"created":true`) {
		t.Errorf("%s, %v", raw, err)
	}
}
