package delivery

import (
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// An append is counted in each stage, but only if a client sent it. A fetch is counted when there are
// events for it.
func TestTimes(t *testing.T) {
	s := openLone(t, options{})
	events := []api.NewEvent{{Type: "T"}}
	for range 3 {
		if _, err := s.Append(&replica.Append{
			Stream: "s", Expected: api.ExpectAny, Events: events, Came: timing.Now(),
		}); err != nil {
			t.Fatal(err)
		}
		events = []api.NewEvent{{Type: "T"}}
	}
	// This append is the node's own, so it is not counted.
	if _, err := s.Append(&replica.Append{Stream: "s", Expected: api.ExpectAny, Events: events}); err != nil {
		t.Fatal(err)
	}
	var config api.SubscriptionConfig
	if err := config.Complete(""); err != nil {
		t.Fatal(err)
	}
	var a storetest.Answers
	if _, err := storetest.Ask[api.SubscriptionCreateResponse](&a, func(done replica.Done) *api.Error {
		return s.CreateSubscription("mail", config, done)
	}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{4, 0} { // the second fetch waits and gets nothing
		wait := time.Millisecond + time.Duration(want)*time.Minute
		page, err := storetest.Ask[api.SubscriptionFetchResponse](&a, func(done replica.Done) *api.Error {
			return s.FetchSubscription("mail", fetchOf(10), time.Now().Add(wait), nil, done)
		})
		if err != nil || len(page.Events) != want {
			t.Fatalf("%d events, %v; want %d", len(page.Events), err, want)
		}
	}
	backlogs, err := s.Backlogs()
	if err != nil || len(backlogs) != 1 {
		t.Fatalf("backlogs %+v, %v", backlogs, err)
	}
	if want := (Backlog{Subscription: "mail", Lag: 4, InFlight: 4, Oldest: backlogs[0].Oldest}); backlogs[0] != want ||
		want.Oldest == 0 {
		t.Errorf("backlog %+v, want %+v with the time of its oldest event", backlogs[0], want)
	}
	waited := make(chan int, 1)
	if err := s.FetchSubscription("mail", fetchOf(1), time.Now().Add(time.Minute),
		nil, func(reply any, _ *api.Error) {
			waited <- len(reply.(*api.SubscriptionFetchResponse).Events)
		}); err != nil {
		t.Fatal(err)
	}
	for waits := false; !waits; { // ask the worker, since its gauge may still count the last fetch
		answer := make(chan bool, 1)
		s.notifyWorker("mail", func(d *delivery) *api.Error {
			answer <- len(d.fetches) == 1 && d.fetches[0].waited
			return nil
		})
		waits = <-answer
	}
	if _, err := s.Append(&replica.Append{
		Stream: "s", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T"}},
	}); err != nil {
		t.Fatal(err)
	}
	if n := <-waited; n != 1 {
		t.Fatalf("a fetch that waited got %d events", n)
	}
	s.close() // waits for the goroutines that record times
	times := &s.host.Times
	for name, got := range times.Stages() {
		if got.Count != 3 || got.Seconds <= 0 && name != "batch" || got.Seconds > 60 { // a lone append is sent at once
			t.Errorf("%s: %d appends took %v s, want 3", name, got.Count, got.Seconds)
		}
	}
	if got := times.Fetches.Snapshot().Count; got != 1 {
		t.Errorf("%d fetches, want 1", got)
	}
	if got := s.host.Node.LogWrites().Snapshot().Count; got == 0 {
		t.Error("no write to the log was counted")
	}
}
