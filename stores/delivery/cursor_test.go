package delivery

import (
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/internal/storetest"
)

// The cursor advances even if the filter selects no events.
func TestCursorFollowsWhatIsNotSelected(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{Query: &api.Query{Items: []api.QueryItem{{Types: []string{"X"}}}}})
	w.append("a", "a", "a")
	w.wait(1, time.Minute)
	w.turn()
	storetest.Want(t, "floor", w.state().Floor, 0)
	w.pass(lazyAfter)
	storetest.Want(t, "floor", w.state().Floor, 3)
	w.fail()
	if !w.d.idle() {
		t.Error("a new delivery is not idle")
	}
}

// The cursor passes events that an earlier leader delivered once they are acknowledged, without another
// fetch.
func TestCursorFollowsAcksAtANewLeader(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{})
	w.append("a", "a", "a", "a")
	storetest.Want(t, "all", w.fetch(4), "1/1 2/1 3/1 4/1 ")
	w.fail()
	storetest.Want(t, "ack the first two", w.ack(1, 2), 2)
	storetest.Want(t, "floor", w.state().Floor, 2)
	w.fail()
	storetest.Want(t, "ack the last", w.ack(4), 1)
	storetest.Want(t, "floor", w.state().Floor, 2)
	w.fail()
	storetest.Want(t, "ack the third", w.ack(3), 1)
	storetest.Want(t, "floor", w.state().Floor, 4)
}

// The cursor stops just below the first open event, even if the leader reads several pages to get there.
func TestCursorFollowsManyAcksAtANewLeader(t *testing.T) {
	for _, acked := range []int{prefetch - 1, prefetch, prefetch + 50, 2*prefetch + 1} {
		w := newWorld(t, api.SubscriptionConfig{MaxInFlight: 1000})
		w.fill(acked + 10)
		var positions []uint64
		for _, e := range w.take(acked) {
			positions = append(positions, e.Position)
		}
		w.fail()
		if err := w.d.ack(&api.SubscriptionAckRequest{Positions: positions},
			func(int, uint64, *api.Error) {}); err != nil {
			t.Fatal(err)
		}
		for w.d.readable() { // like the worker, which writes after each page
			if err := w.d.read(); err != nil {
				t.Fatal(err)
			}
			w.d.expire(w.now)
			w.commit()
		}
		w.pass(lazyAfter)
		storetest.Want(t, "floor", w.state().Floor, uint64(acked))
		storetest.Want(t, "idle", w.d.idle(), true)
	}
}
