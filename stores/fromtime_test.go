package stores

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// TestSubscribeFromTime: a subscription begins at the first event that happened at the given time or later,
// and a client that creates it again finds it.
func TestSubscribeFromTime(t *testing.T) {
	_, s := openLone(t, Config{})
	day := history(t, s)
	for _, c := range []struct {
		from  *time.Time
		after uint64
	}{{day(10), 11}, {day(0), 0}, {day(4), 4}} {
		name := fmt.Sprint("from", c.after)
		for _, created := range []bool{true, false} {
			config := api.SubscriptionConfig{FromTime: c.from}
			if err := config.Complete("es"); err != nil {
				t.Fatal(err)
			}
			done := make(chan *api.SubscriptionCreateResponse, 1)
			if err := s.CreateSubscription(name, config, func(v any, err *api.Error) {
				if err != nil {
					t.Error(err)
				}
				res, _ := v.(*api.SubscriptionCreateResponse)
				done <- res
			}); err != nil {
				t.Fatal(err)
			}
			if res := <-done; res == nil || res.Created != created || res.Cursor != c.after ||
				res.Config.After != c.after || !res.Config.FromTime.Equal(*c.from) {
				t.Errorf("%s: %+v, want created %v", name, res, created)
			}
			if _, err := s.Append(&replica.Append{
				Stream: "s", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", Time: day(0)}},
			}); err != nil {
				t.Fatal(err)
			}
		}
	}
	both := api.SubscriptionConfig{FromTime: day(0), FromEnd: true}
	if err := both.Complete("es"); !errors.Is(err, api.ErrBadRequest) {
		t.Errorf("two places to begin at: %v", err)
	}
}

// TestSubscribersGetNoOlderHistory: a subscription from a given time delivers no event that happened earlier,
// even if the event was appended later.
func TestSubscribersGetNoOlderHistory(t *testing.T) {
	_, s := openLone(t, Config{})
	day := history(t, s) // with a late event of the first day
	createSubscription(t, s, api.SubscriptionConfig{FromTime: day(7)})
	if _, err := s.Append(&replica.Append{
		Stream:   "s",
		Expected: api.ExpectAny,
		Events:   []api.NewEvent{{ID: "older", Type: "A", Time: day(6)}, {ID: "newer", Type: "A", Time: day(11)}},
	}); err != nil {
		t.Fatal(err)
	}
	var got []string
	for len(got) == 0 || got[len(got)-1] != "newer" {
		res, err := fetchAll(s)
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range res.Events {
			got = append(got, e.ID)
		}
	}
	if want := "7 8 9 newer"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// TestSubscribersGetWhatASlowClockTimed: the client that creates a subscription misses no event if its clock
// is ahead of the leader's.
func TestSubscribersGetWhatASlowClockTimed(t *testing.T) {
	_, s := openLone(t, Config{})
	ahead := time.Now().Add(time.Minute)
	createSubscription(t, s, api.SubscriptionConfig{FromTime: &ahead})
	if _, err := s.Append(&replica.Append{
		Stream:   "s",
		Expected: api.ExpectAny,
		Events:   []api.NewEvent{{ID: "new", Type: "A"}, {ID: "newer", Type: "A", Time: &ahead}},
	}); err != nil {
		t.Fatal(err)
	}
	if res, err := fetchAll(s); err != nil || len(res.Events) == 0 || res.Events[0].ID != "new" {
		t.Errorf("%+v, %v", res, err)
	}
}

// history fills the store with one event a day, of types A and B in turn, and one late event from the first day.
func history(t *testing.T, s *Store) (day func(n int) *time.Time) {
	t.Helper()
	day = func(n int) *time.Time {
		at := time.Date(2020, 1, 1+n, 0, 0, 0, 0, time.UTC)
		return &at
	}
	a := &replica.Append{Stream: "s", Expected: api.ExpectAny}
	for i := range 10 {
		a.Events = append(a.Events,
			api.NewEvent{ID: fmt.Sprint(i), Type: string(rune('A' + i%2)), Time: day(i), Tags: []string{"x"}})
	}
	a.Events = append(a.Events, api.NewEvent{ID: "late", Type: "A", Time: day(0)})
	if _, err := s.Append(a); err != nil {
		t.Fatal(err)
	}
	return day
}

func ids(events []api.Event) string {
	var out []string
	for _, e := range events {
		out = append(out, e.ID)
	}
	return strings.Join(out, " ")
}

// TestFromTime: reads return the events that happened at a given time or later, in either direction, page by page.
func TestFromTime(t *testing.T) {
	_, s := openLone(t, Config{})
	day := history(t, s)
	just := day(7).Add(time.Nanosecond)
	ofA := &api.Query{Items: []api.QueryItem{{Types: []string{"A"}}}}
	for _, c := range []struct {
		from     *time.Time
		query    *api.Query
		backward bool
		want     string
	}{
		{day(7), nil, false, "7 8 9"}, {day(7), nil, true, "9 8 7"}, {&just, nil, false, "8 9"},
		{day(6), ofA, false, "6 8"}, {day(6), ofA, true, "8 6"},
		{day(0), ofA, true, "late 8 6 4 2 0"}, {day(10), nil, false, ""},
		{day(10), ofA, true, ""}, {nil, ofA, false, "0 2 4 6 8 late"},
	} {
		var all, stream []api.Event
		var after, from *uint64
		for end := false; !end; {
			page, err := s.ReadAll(t.Context(),
				api.ReadAllRequest{FromTime: c.from, Query: c.query, Backward: c.backward, Limit: 2, After: after})
			if err != nil {
				t.Fatal(err)
			}
			all, after, end = append(all, page.Events...), &page.Next, page.End
		}
		for end := false; !end; {
			page, err := s.ReadStream(t.Context(), "s",
				api.ReadStreamRequest{FromTime: c.from, Query: c.query, Backward: c.backward, Limit: 2, From: from})
			if err != nil || (page.Scanned != nil) != (c.query != nil) {
				t.Fatalf("%+v, %v", page, err)
			}
			stream, from, end = append(stream, page.Events...), &page.Next, page.End
		}
		if ids(all) != c.want || ids(stream) != c.want {
			t.Errorf("from %v, backward %v, %+v: the store gives %q, the stream %q, want %q",
				c.from, c.backward, c.query, ids(all), ids(stream), c.want)
		}
	}
	prefixed := &api.Query{Items: []api.QueryItem{{StreamPrefixes: []string{"s"}}}}
	if _, err := s.ReadStream(t.Context(), "s",
		api.ReadStreamRequest{Query: prefixed}); !errors.Is(err, api.ErrBadRequest) ||
		!strings.Contains(err.Description, "make no sense within one stream") {
		t.Errorf("stream prefixes within a stream: %v", err)
	}
	// A waiting read gets the selected events, and no other event ends the wait.
	wait := waitingRead(t, s, func() (*api.ReadResponse, *api.Error) {
		return s.ReadStream(t.Context(), "s", api.ReadStreamRequest{Query: ofA, FromTime: day(10), WaitMS: api.MaxWait})
	})
	for _, typ := range []string{"B", "A"} {
		if _, err := s.Append(&replica.Append{
			Stream: "s", Expected: api.ExpectAny, Events: []api.NewEvent{{ID: "new " + typ, Type: typ}},
		}); err != nil {
			t.Fatal(err)
		}
	}
	if page, err := wait(); err != nil || ids(page.Events) != "new A" {
		t.Errorf("%+v, %v", page, err)
	}
}
