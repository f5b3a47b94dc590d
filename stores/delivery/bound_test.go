package delivery

import (
	"errors"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
)

// fill appends n events to one stream.
func (w *world) fill(n int, tags ...string) {
	a := fsm.Append{Stream: "s", Expected: api.ExpectAny}
	for range n {
		w.events++
		a.Events = append(a.Events, fsm.EventRecord{ID: fmt.Sprint(w.events), Type: "T", Tags: tags})
	}
	w.apply(a.Body())
	w.d.end = false
}

// take fetches up to limit events and returns them.
func (w *world) take(limit int) (got []api.DeliveredEvent) {
	w.t.Helper()
	w.d.fetch(&fetch{
		limit: limit, until: w.now, done: func(events []api.DeliveredEvent, _ uint64, _ *api.Error) { got = events },
	})
	w.turn()
	return got
}

// takeAll fetches until there is nothing more, and returns the positions.
func (w *world) takeAll() (positions []uint64) {
	w.t.Helper()
	for got := w.take(1000); len(got) > 0; got = w.take(1000) {
		for i := range got {
			positions = append(positions, got[i].Position)
		}
	}
	return positions
}

// work fetches and acknowledges until no events are left, except the stuck events, which stay in flight.
func (w *world) work(stuck ...uint64) {
	w.t.Helper()
	for got := w.take(1000); len(got) > 0; got = w.take(1000) {
		var r api.SubscriptionAckRequest
		for i := range got {
			if !slices.Contains(stuck, got[i].Position) {
				r.Positions = append(r.Positions, got[i].Position)
			}
		}
		if len(r.Positions) > 0 {
			w.acknowledge(&r)
		}
	}
}

// Acknowledged events are not delivered again, however many events the former leader had delivered, and
// however many of those are done.
func TestNextLeaderTakesEveryAcknowledgement(t *testing.T) {
	t.Run("many are in flight", func(t *testing.T) {
		w := newWorld(t, api.SubscriptionConfig{MaxInFlight: api.MaxInFlight})
		w.fill(api.MaxInFlight)
		got := w.takeAll()
		storetest.Want(t, "in flight", len(got), api.MaxInFlight)
		w.fail()
		for page := range slices.Chunk(got, api.MaxFetch) {
			storetest.Want(t, "acknowledged", w.ack(page...), len(page))
		}
		storetest.Want(t, "delivered again", len(w.takeAll()), 0)
		w.pass(lazyAfter)
		storetest.Want(t, "floor", w.state().Floor, api.MaxInFlight)
	})
	t.Run("one is stuck", func(t *testing.T) {
		w := newWorld(t, api.SubscriptionConfig{MaxInFlight: 10, MaxAttempts: -1})
		w.fill(lookAhead + 5)
		w.work(1, lookAhead+4, lookAhead+5)
		storetest.Want(t, "done", len(w.state().Done), lookAhead+2)
		w.fail()
		storetest.Want(t, "acknowledged", w.ack(lookAhead+4, lookAhead+5), 2)
		storetest.Want(t, "delivered again", fmt.Sprint(w.takeAll()), "[1]")
	})
}

// An unacknowledged event holds up only events that are too far after it. The same is true at the next
// leader, which finds everything done except the events in flight.
func TestStuckEventHoldsUpNothingNearer(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{MaxInFlight: 10, MaxAttempts: -1})
	const room = 10 + lookAhead
	w.fill(2 * room)
	for range 3 {
		w.work(1, 3000)
		storetest.Want(t, "looked at", w.d.scanned, room)
		storetest.Want(t, "done above the floor", len(w.state().Done), room-2)
		w.fail()
		storetest.Want(t, "delivered again", fmt.Sprint(w.takeAll()), "[1 3000]")
		w.fail()
	}
}

// An event that is done and then deleted from the store still counts in the replicated state. It is kept
// until the cursor passes it, and no longer.
func TestDoneEventsThatAreGone(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{MaxInFlight: 10, MaxAttempts: -1})
	w.append("a", "s", "a")
	w.fill(2 * lookAhead)
	w.work(1, 2, 3)
	storetest.Want(t, "done", len(w.state().Done), 10+lookAhead-3)
	w.apply(fsm.ChangeBody(&fsm.StreamChange{Op: fsm.StreamDelete, Stream: "s", Expected: api.ExpectAny}))
	for range 2 {
		w.fail()
		storetest.Want(t, "delivered again", fmt.Sprint(w.takeAll()), "[1 3]")
		storetest.Want(t, "kept of what was looked at", len(w.d.skip), 0)
		storetest.Want(t, "counted", len(w.d.order), 10+lookAhead-1) // the second was deleted before it was done
	}
	storetest.Want(t, "acknowledged", w.ack(1, 3), 2)
	w.turn()
	w.pass(lazyAfter)
	storetest.Want(t, "in order", len(w.d.order), 0)
	storetest.Want(t, "done above the floor", len(w.state().Done), 0)
}

// Acknowledgements of events that were never delivered are refused when they would fill the state, and the
// error explains why.
func TestAcknowledgementsAheadAreBounded(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{})
	w.fill(10_000)
	w.fill(10_000)
	w.fill(14_000)
	var refused *api.Error
	acked := 0
	// Position 1 stays unacknowledged, so the cursor cannot advance.
	for position := uint64(2); refused == nil && position < 34_000; position += api.MaxFetch {
		r := api.SubscriptionAckRequest{}
		for i := range uint64(api.MaxFetch) {
			r.Positions = append(r.Positions, position+i)
		}
		if err := w.d.ack(&r, func(n int, _ uint64, err *api.Error) { acked, refused = acked+n, err }); err != nil {
			t.Fatal(err)
		}
		w.turn()
	}
	if !errors.Is(refused, api.ErrOverloaded) {
		t.Errorf("refused with %v", refused)
	}
	storetest.Want(t, "acknowledged", acked, fsm.MaxDone/api.MaxFetch*api.MaxFetch)
	storetest.Want(t, "in the state", len(w.state().Done), acked)
	storetest.Want(t, "the first is delivered", w.fetch(1), "1/1 ")
	storetest.Want(t, "and acknowledged", w.ack(1), 1)
	storetest.Want(t, "it goes on with what is left", w.fetch(1), fmt.Sprintf("%d/1 ", acked+2))
}

// A fetch reports the current lag, even if its events were read earlier.
func TestLagIsOfNow(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{})
	lag := func() (l uint64) {
		w.d.fetch(&fetch{limit: 1, until: w.now, done: func(_ []api.DeliveredEvent, n uint64, _ *api.Error) { l = n }})
		w.turn()
		return l
	}
	w.fill(300)
	storetest.Want(t, "lag", lag(), 300)
	w.fill(500)
	storetest.Want(t, "lag", lag(), 800)
}

// Redelivered events obey the same page limit as newly read events. Their tags count, including tags that
// take twice the bytes when encoded.
func TestPageCountsTags(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{AckWaitMS: 1000})
	tags := make([]string, api.MaxTags)
	for i := range tags {
		tags[i] = strings.Repeat(`"`, api.MaxTag)
	}
	w.fill(300, tags...)
	storetest.Want(t, "delivered", len(w.takeAll()), 300)
	w.pass(time.Second)
	for left := 300; left > 0; {
		got := w.take(1000)
		if len(got) == 0 {
			t.Fatalf("%d do not come again", left)
		}
		left -= len(got)
		page, err := api.Marshal(&api.SubscriptionFetchResponse{Events: got})
		if err != nil || len(page) > 5*api.MaxPageBytes/2 {
			t.Fatalf("a page of %d events has %d bytes, %v", len(got), len(page), err)
		}
	}
}

// A slow consumer gets only the events that fit into its window. The rest are not handed out, since they
// would be lost if events count as acknowledged on delivery.
func TestFetchWithASmallWindow(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{Ack: api.AckNone})
	w.fill(2)
	w.fill(1, slices.Repeat([]string{strings.Repeat("t", api.MaxTag)}, api.MaxTags)...)
	behind := func() (got string) {
		w.d.fetch(&fetch{
			limit:  10,
			until:  w.now,
			window: func() int { return api.MaxTag * api.MaxTags },
			done: func(events []api.DeliveredEvent, _ uint64, err *api.Error) {
				got = fmt.Sprint(len(events), " events")
				if err != nil {
					got = err.Name
				}
			},
		})
		w.turn()
		return got
	}
	storetest.Want(t, "the small ones", behind(), "2 events")
	storetest.Want(t, "the large one", behind(), api.ErrOverloaded.Name)
	storetest.Want(t, "floor", w.state().Floor, 2)
	storetest.Want(t, "another consumer", w.fetch(10), "3/1 ")
}

// An idle subscription must not keep the last page that it delivered, which is outside every budget.
func TestAnAnsweredFetchIsFreed(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{})
	w.fill(2)
	page := weak.Make(&w.take(1)[0])
	runtime.GC()
	if page.Value() != nil {
		t.Error("the delivery still refers to the page")
	}
	runtime.KeepAlive(w)
}
