package delivery

import (
	"errors"
	"fmt"
	"path/filepath"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
)

const day = 24 * time.Hour

func (w *world) later(delay time.Duration, positions ...uint64) int {
	w.t.Helper()
	return w.nack(api.SubscriptionNackRequest{Positions: positions, LaterMS: api.Delays{delay.Milliseconds()}})
}

// updateUntold changes the config without notifying the delivery.
func (w *world) updateUntold(r api.SubscriptionUpdateRequest) {
	raw, _ := fsm.EncodeConfig(r)
	w.apply(fsm.ChangeBody(&fsm.SubscriptionUpdate{Name: "sub", Changes: raw}))
}

func (w *world) update(r api.SubscriptionUpdateRequest) {
	w.updateUntold(r)
	if err := w.d.followConfig(); err != nil {
		w.t.Fatalf("%v", err)
	}
	w.turn()
}

func streams(prefixes ...string) *api.Query {
	return &api.Query{Items: []api.QueryItem{{StreamPrefixes: prefixes}}}
}

func TestAPostponedEventHoldsNothingUpAndOutlivesItsLeader(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{Ordered: true, MaxInFlight: 1, MaxAttempts: 3})
	w.append("a", "a")
	storetest.Want(t, "fetch", w.fetch(10), "1/1 ")
	storetest.Want(t, "postponed", w.later(90*day, 1), 1)
	storetest.Want(t, "the next of its stream", w.fetch(10), "2/1 ")
	w.ack(2)
	storetest.Want(t, "the floor", w.state().Floor, 2)
	storetest.Want(t, "the worker may end", w.d.idle(), true)
	w.fail()
	waits := w.wait(10, 100*day)
	w.pass(90*day - time.Millisecond)
	storetest.Want(t, "too early", *waits, "waits")
	storetest.Want(t, "the worker wakes in", w.d.wake().Sub(w.now), time.Millisecond)
	w.pass(time.Millisecond)
	storetest.Want(t, "due", *waits, "1/1 ")
	w.nack(api.SubscriptionNackRequest{Positions: []uint64{1}})
	w.fail()
	storetest.Want(t, "attempts count as ever", w.fetch(10), "1/2 ")
	w.fail()
	storetest.Want(t, "acknowledged at the next leader", w.ack(1), 1)
	storetest.Want(t, "still postponed", w.state().Postponed, 0)
}

func TestAnAckOvertakesAPostponement(t *testing.T) {
	for _, underway := range []bool{false, true} {
		w := newWorld(t, api.SubscriptionConfig{})
		w.append("a")
		w.fetch(1)
		ignore := func(int, uint64, *api.Error) {}
		w.d.nack(w.now, &api.SubscriptionNackRequest{Positions: []uint64{1}, LaterMS: api.Delays{0}}, ignore)
		var first *fsm.SubscriptionProgress
		if underway {
			first = w.d.next()
		}
		w.d.ack(&api.SubscriptionAckRequest{Positions: []uint64{1}}, ignore)
		if underway {
			w.d.committed(w.apply(fsm.ChangeBody(first)).(uint64))
		}
		storetest.Want(t, "fetches", w.fetch(1)+w.fetch(1), "")
		storetest.Want(t, "acknowledged, postponed",
			fmt.Sprint(w.state().Acked, w.state().Postponed, w.d.postponed.count), "1 0 0")
	}
}

func TestEventsThatAreDueLetNewOnesPass(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{})
	w.append("a", "b")
	w.fetch(2)
	w.later(0, 1, 2)
	w.append("c")
	storetest.Want(t, "first", w.fetch(2), "1/1 2/1 ")
	w.later(0, 1, 2)
	storetest.Want(t, "second", w.fetch(2), "1/1 3/1 ")
}

func TestEventsThatAreDueLetTheirStreamGoOn(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{Ordered: true})
	w.append("a", "a")
	w.fetch(10)
	w.later(0, 1)
	storetest.Want(t, "what has waited", w.fetch(10), "2/1 ")
	w.append("a")
	w.ack(2)
	storetest.Want(t, "what is due", w.fetch(10), "1/1 ")
}

func TestNoMoreCanBePostponed(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{})
	w.append("a", "b")
	w.fetch(2)
	w.d.postponed.count = api.MaxPostponed - 1
	var refused error
	w.d.nack(w.now, &api.SubscriptionNackRequest{Positions: []uint64{1, 2}, LaterMS: api.Delays{api.MaxLater}},
		func(_ int, _ uint64, err *api.Error) { refused = err })
	w.pass(fullDelay)
	storetest.Want(t, "refused", errors.Is(refused, api.ErrTooLarge), true)
	storetest.Want(t, "what found no room", w.fetch(2), "2/1 ")
}

func TestBackoff(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{BackoffMS: 1000, MaxBackoffMS: 5000, AckWaitMS: 100})
	w.append("a")
	w.fetch(1)
	for i, seconds := range []time.Duration{1, 2, 4, 5, 5} {
		if i%2 == 0 {
			w.nack(api.SubscriptionNackRequest{Positions: []uint64{1}})
		} else {
			w.pass(100 * time.Millisecond)
		}
		w.pass(seconds*time.Second - time.Millisecond)
		storetest.Want(t, "in the pause", w.fetch(1), "")
		w.pass(time.Millisecond)
		storetest.Want(t, "after it", w.fetch(1), fmt.Sprintf("1/%d ", i+2))
	}
	w.update(api.SubscriptionUpdateRequest{MaxBackoffMS: new(0)})
	storetest.Want(t, "the longest by default", w.d.cfg.Backoff(1<<20), time.Hour)
}

func TestAnUpdateRetainsThePlace(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{Query: streams("a", "c"), MaxInFlight: 2})
	w.append("b", "a", "a", "b", "a", "c")
	storetest.Want(t, "fetch", w.fetch(10), "2/1 3/1 ")
	w.update(api.SubscriptionUpdateRequest{MaxInFlight: new(3)})
	storetest.Want(t, "flights go on", w.fetch(10), "5/1 ")
	w.ack(2, 5)
	waits := w.wait(10, time.Minute)
	w.update(api.SubscriptionUpdateRequest{Query: streams("a", "b")})
	storetest.Want(t, "what is selected behind the cursor, and not done", *waits, "3/1 4/1 ")
	w.ack(3, 4)
	storetest.Want(t, "the floor", w.state().Floor, 6)
}

func TestAnOldFilterSkipsNothingBehindTheUpdate(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{Query: streams("a")})
	w.updateUntold(api.SubscriptionUpdateRequest{Query: &api.Query{All: true}})
	w.append("b", "a")
	waits := w.wait(10, 0)
	w.turn()
	w.turn()
	storetest.Want(t, "fetch", *waits, "1/1 2/1 ")
}

func TestAViewLeavesAnEmptyStoreFitForARestore(t *testing.T) {
	w := openWorld(t, filepath.Join(t.TempDir(), "store.db"))
	defer w.machine.Close()
	w.t = t
	w.apply(fsm.ChangeBody(&fsm.ViewReport{Name: "totals"}))
	// Fails the test if the restore is refused.
	w.apply(fsm.ChangeBody(&fsm.RestoreChange{Op: fsm.RestoreBegin, Restore: "r"}))
}

// More events are ready than fetches want at the moment when a postponed one is due.
func TestADueEventIsNotForgottenAmongReadyOnes(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{MaxInFlight: 10})
	w.append("a", "a", "a")
	storetest.Want(t, "fetch", w.fetch(3), "1/1 2/1 3/1 ")
	w.later(time.Second, 1, 3)
	w.nack(api.SubscriptionNackRequest{Positions: []uint64{2}})
	w.pass(2 * time.Second)
	if err := w.d.read(); err != nil {
		t.Fatal(err)
	}
	storetest.Want(t, "all", w.fetch(10), "1/1 2/2 3/1 ")
}
