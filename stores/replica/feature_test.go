package replica

import (
	"encoding/json"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// TestFeatureWaitsForAllMembers: what needs a newer program is refused until every member can apply it; what does not is never refused; and what the store has taken once it
// takes for good, also while a member has not been heard.
func TestFeatureWaitsForAllMembers(t *testing.T) {
	var can atomic.Int64
	var heard atomic.Bool
	var member string
	s := openLone(t, options{Commands: func(serverID string) (int, bool) {
		if serverID != member {
			t.Errorf("asked for %s", serverID)
		}
		return int(can.Load()), heard.Load()
	}})
	member = s.spec.Members[0]
	none := api.ExpectNoStream
	plain := func(stream string) *Append {
		return &Append{Stream: stream, Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T"}}}
	}
	guarded := func(stream string) *Append {
		a := plain(stream)
		a.Conditions = []api.Condition{{Stream: "never", Version: &none}}
		return a
	}
	refused := func(description string) {
		t.Helper()
		_, err := s.Append(guarded("a"))
		if !errors.Is(err, api.ErrFeature) || !strings.Contains(err.Description, description) || !strings.Contains(err.Description, "n1") || err.Code != 503 {
			t.Errorf("got %v, want feature_unavailable that says %q", err, description)
		}
		if _, err := s.Append(plain("b")); err != nil {
			t.Errorf("a plain append: %v", err)
		}
	}
	refused("has not reported yet")
	heard.Store(true)
	refused("upgrade it")
	can.Store(1)
	refused("upgrade it")
	if version, err := s.LastVersion("a"); err != nil || version != api.ExpectNoStream {
		t.Errorf("a refused append wrote: version %d, %v", version, err)
	}
	can.Store(Commands)
	if _, err := s.Append(guarded("a")); err != nil {
		t.Fatal(err)
	}
	can.Store(0)
	heard.Store(false)
	if res, err := s.Append(guarded("a")); err != nil || res.Version != 1 {
		t.Errorf("once all members could: %+v, %v", res, err)
	}
}

// TestOriginsWaitForAllMembers: while a member does not know where events come from, CloudEvents
// are taken as it takes them, and only events that name their time are refused.
func TestOriginsWaitForAllMembers(t *testing.T) {
	var can atomic.Int64
	can.Store(fsm.KindOrigin - 1)
	s := openLone(t, options{Commands: func(string) (int, bool) { return int(can.Load()), true }})
	from := func(source string) *Append {
		return &Append{Stream: "s", Expected: api.ExpectAny, Events: []api.NewEvent{{
			ID: "1", Type: "T", Data: json.RawMessage(`20`), Metadata: json.RawMessage(`{"ce-source":"` + source + `","ce-time":"2001-02-03T04:05:06Z"}`),
		}}}
	}
	happened := time.Date(2015, 1, 2, 3, 4, 5, 6000, time.FixedZone("", 3600))
	history := &Append{Stream: "h", Expected: api.ExpectAny, Events: []api.NewEvent{{ID: "h", Type: "T", Time: &happened}}}
	take := func(a *Append, version uint64, duplicate bool) {
		t.Helper()
		if res, err := s.Append(a); err != nil || res.Version != version || res.Duplicate != duplicate {
			t.Fatalf("got %+v, %v; want version %d, duplicate %v", res, err, version, duplicate)
		}
	}
	take(from("/a"), 0, false)
	take(from("/b"), 0, true) // as the old member has it
	if _, err := s.Append(history); !errors.Is(err, api.ErrFeature) || !strings.Contains(err.Description, "n1 runs a version that cannot carry out appends of events that say when they happened") {
		t.Errorf("an event with a time: %v", err)
	}
	can.Store(fsm.KindOrigin)
	take(from("/b"), 1, false)
	take(from("/a"), 0, true)
	take(history, 0, false)
	can.Store(0)
	take(from("/c"), 2, false)
	page, err := s.ReadAll(t.Context(), api.ReadAllRequest{})
	if err != nil || len(page.Events) != 4 {
		t.Fatalf("%+v, %v", page, err)
	}
	if e := page.Events[0]; time.Since(e.Time) > time.Hour {
		t.Errorf("an event that an old member can read happened at %v", e.Time)
	}
	if e := page.Events[1]; !e.Time.Equal(time.Date(2001, 2, 3, 4, 5, 6, 0, time.UTC)) || !strings.Contains(string(e.Metadata), `"ce-time":"2001-02-03T04:05:06Z"`) {
		t.Errorf("a CloudEvent happened at %v, its metadata are %s", e.Time, e.Metadata)
	}
	if e := page.Events[2]; !e.Time.Equal(happened) {
		t.Errorf("an event happened at %v, want %v", e.Time, happened)
	}
	tomorrow := time.Now().Add(api.MaxAhead + time.Hour)
	history.Events = append(history.Events, api.NewEvent{Type: "T", Time: &tomorrow})
	if _, err := s.Append(history); !errors.Is(err, api.ErrBadRequest) || !strings.Contains(err.Description, "events[1]: time") {
		t.Errorf("an event that has not happened yet: %v", err)
	}
}
