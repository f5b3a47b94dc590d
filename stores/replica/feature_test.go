package replica

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// During an upgrade, only the kinds of commands that the previous release lacks are refused.
func TestNewKindsWaitForTheEndOfAnUpgrade(t *testing.T) {
	s := openLone(t, options{CheckUpgraded: func(string) *api.Error { return api.ErrFeature }})
	none := api.ExpectNoStream
	guarded := &Append{
		Stream: "a", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T"}},
		Conditions: []api.Condition{{Stream: "never", Version: &none}},
	}
	if _, err := s.Append(guarded); err != nil {
		t.Errorf("an append with a condition: %v", err)
	}
	if err := s.checkKind(fsm.PreviousKinds); err != nil {
		t.Errorf("the last kind of the previous release: %v", err)
	}
	if err := s.checkKind(fsm.PreviousKinds + 1); !errors.Is(err, api.ErrFeature) {
		t.Errorf("a new kind: %v", err)
	}
}

// TestOrigins: CloudEvents are identified by source and id, and events keep the time at which they happened.
func TestOrigins(t *testing.T) {
	s := openLone(t, options{})
	from := func(source string) *Append {
		return &Append{Stream: "s", Expected: api.ExpectAny, Events: []api.NewEvent{{
			ID: "1", Type: "T", Data: json.RawMessage(`20`),
			Metadata: json.RawMessage(`{"ce-source":"` + source + `","ce-time":"2001-02-03T04:05:06Z"}`),
		}}}
	}
	happened := time.Date(2015, 1, 2, 3, 4, 5, 6000, time.FixedZone("", 3600))
	history := &Append{
		Stream: "h", Expected: api.ExpectAny, Events: []api.NewEvent{{ID: "h", Type: "T", Time: &happened}},
	}
	take := func(a *Append, version uint64, duplicate bool) {
		t.Helper()
		if res, err := s.Append(a); err != nil || res.Version != version || res.Duplicate != duplicate {
			t.Fatalf("got %+v, %v; want version %d, duplicate %v", res, err, version, duplicate)
		}
	}
	take(from("/a"), 0, false)
	take(from("/b"), 1, false)
	take(from("/a"), 0, true)
	take(history, 0, false)
	take(from("/c"), 2, false)
	page, err := s.ReadAll(t.Context(), api.ReadAllRequest{})
	if err != nil || len(page.Events) != 4 {
		t.Fatalf("%+v, %v", page, err)
	}
	if e := page.Events[1]; !e.Time.Equal(time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)) ||
		!strings.Contains(string(e.Metadata), `"ce-time":"2001-02-03T04:05:06Z"`) {
		t.Errorf("a CloudEvent happened at %v, its metadata are %s", e.Time, e.Metadata)
	}
	if e := page.Events[2]; !e.Time.Equal(happened) {
		t.Errorf("an event happened at %v, want %v", e.Time, happened)
	}
	tomorrow := time.Now().Add(api.MaxAhead + time.Hour)
	history.Events = append(history.Events, api.NewEvent{Type: "T", Time: &tomorrow})
	if _, err := s.Append(history); !errors.Is(err, api.ErrBadRequest) ||
		!strings.Contains(err.Description, "events[1]: time") {
		t.Errorf("an event that has not happened yet: %v", err)
	}
}
