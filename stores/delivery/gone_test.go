package delivery

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

func TestSubscriptionsDeliverNothingThatWentAfterTheyReadAhead(t *testing.T) {
	t.Parallel()
	s := openLone(t, options{})
	for _, stream := range []string{"first", "erased", "second"} {
		appendTexts(t, s, stream, "x")
	}
	createSubscription(t, s, api.SubscriptionConfig{})
	next := func(want string) {
		t.Helper()
		res, err := replica.Await(func(done replica.Done) *api.Error {
			return s.FetchSubscription("mail", fetchOf(1),
				time.Now().Add(time.Minute), nil, done)
		})
		if got, _ := res.(*api.SubscriptionFetchResponse); err != nil || len(got.Events) != 1 ||
			got.Events[0].Stream != want {
			t.Fatalf("got %+v, %v; want %s", got, err, want)
		}
	}
	next("first")
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return s.EraseStream("erased", api.EraseRequest{}, done)
	})
	next("second")
	appendTexts(t, s, "cut", "x", "x")
	appendTexts(t, s, "third", "x")
	next("cut")
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return s.DeleteStream("cut", api.DeleteStreamRequest{}, done)
	})
	next("third")
}

// removals returns the ways to remove the first event of the stream "s". The stream has two events.
func removals(t *testing.T, s *store, ahead *atomic.Int64) map[string]func() {
	return map[string]func(){
		"delete": func() {
			storetest.MustChange(t, func(done replica.Done) *api.Error {
				return s.DeleteStream("s", api.DeleteStreamRequest{}, done)
			})
		},
		"truncate": func() {
			storetest.MustChange(t, func(done replica.Done) *api.Error {
				return s.TruncateStream("s", api.TruncateStreamRequest{Before: 1}, done)
			})
		},
		"erase": func() {
			storetest.MustChange(t, func(done replica.Done) *api.Error {
				return s.EraseStream("s", api.EraseRequest{}, done)
			})
		},
		"max_count": func() { appendTexts(t, s, "s", "x") },
		"max_age": func() {
			ahead.Store(61)
			s.Maintain(nil)
		},
	}
}

func TestEventsThatAreGoneLeaveTheirSubscriptions(t *testing.T) {
	t.Parallel()
	for way := range removals(t, nil, nil) {
		for _, order := range []string{"parked", "postponed", "parked late", "postponed late", "read ahead"} {
			t.Run(way+", "+order, func(t *testing.T) {
				t.Parallel()
				var ahead atomic.Int64
				s := openLone(t, options{Now: func() time.Time { return time.Unix(1_800_000_000+ahead.Load(), 0) }})
				appendTexts(t, s, "stays", "x")
				appendTexts(t, s, "s", "x", "x")
				setMetadata(t, s, "s", api.StreamMetadataRequest{MaxCount: 2, MaxAge: 60})
				createSubscription(t, s, api.SubscriptionConfig{AckWaitMS: 600_000})
				fetch := func(limit int) []api.DeliveredEvent {
					res, err := replica.Await(func(done replica.Done) *api.Error {
						return s.FetchSubscription("mail", fetchOf(limit),
							s.Now().Add(time.Minute), nil, done)
					})
					if err != nil {
						t.Fatal(err)
					}
					return res.(*api.SubscriptionFetchResponse).Events
				}
				remove := removals(t, s, &ahead)[way]
				if order == "read ahead" {
					fetch(1)
					remove()
					appendTexts(t, s, "stays", "x")
					if got := fetch(1); len(got) != 1 || got[0].Position == 2 {
						t.Errorf("got %+v", got)
					}
					return
				}
				nack, want := api.SubscriptionNackRequest{Positions: []uint64{1, 2}, Park: true, Reason: "why"},
					[2]uint64{1, 0}
				if strings.HasPrefix(order, "postponed") {
					nack, want = api.SubscriptionNackRequest{Positions: nack.Positions, LaterMS: []int64{86_400_000}},
						[2]uint64{0, 1}
				}
				steps := []func(){func() {
					storetest.MustChange(t, func(done replica.Done) *api.Error {
						return s.NackSubscription("mail", nack, done)
					})
				}, remove}
				if strings.HasSuffix(order, "late") {
					slices.Reverse(steps)
				}
				fetch(2)
				for _, step := range steps {
					step()
					storetest.ComesTrue(t, func() bool { s.Maintain(nil); return !sweeping(s) })
				}
				if list, err := s.Parked(t.Context(), "mail", api.ParkedRequest{}); err != nil ||
					len(list.Events) != int(want[0]) {
					t.Errorf("parked: %+v, %v", list, err)
				}
				if sub, _, err := s.Machine.Subscription("mail"); err != nil ||
					[2]uint64{sub.Parked, sub.Postponed} != want {
					t.Errorf("got %+v, %v; want %v parked and postponed", sub, err, want)
				}
			})
		}
	}
}

// sweeping waits until the worker has finished its current work, and reports whether a sweep is running.
func sweeping(s *store) bool {
	replica.Await(func(done replica.Done) *api.Error { return s.ExtendSubscription("mail", 0, 1, done) })
	s.dispatcher.mu.Lock()
	defer s.dispatcher.mu.Unlock()
	return s.dispatcher.sweeping
}
