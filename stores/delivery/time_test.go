package delivery

import (
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
)

// slowly is a source that scans one event per read.
type slowly struct{ *world }

func (s slowly) page(after, _ uint64, limit int, q *api.Query) (fsm.AllPage, error) {
	page, err := s.world.page(after, after+1, limit, q)
	page.Next, page.End = after+1, after+1 >= s.machine.LastPosition()
	return page, err
}

// A consumer that polls without waiting eventually reaches a rare event. Each scan continues where the last
// one stopped, even in a new delivery, because progress is written before the end is reached. The delivery is
// not idle until it reaches the end.
func TestEachLookGoesOnBehindTheLast(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{
		Query: &api.Query{Items: []api.QueryItem{{StreamPrefixes: []string{"rare-"}}}},
	})
	w.append("a", "a", "a", "rare-1")
	// poll runs a fetch with no wait time until it is answered, which here allows one scan.
	poll := func() (answer string) {
		t.Helper()
		w.fail()
		w.d.events = slowly{w}
		got := w.wait(1, 0)
		if err := w.d.read(); err != nil {
			t.Fatal(err)
		}
		if err := w.d.serve(w.now); err != nil {
			t.Fatal(err)
		}
		w.now = w.now.Add(lookGrace)
		w.d.expire(w.now)
		w.commit()
		if len(w.d.fetches) > 0 || w.d.idle() {
			t.Fatalf("%d fetches wait, and what was looked at is lost with an idle delivery: %v",
				len(w.d.fetches), w.d.idle())
		}
		w.now = w.now.Add(lazyAfter)
		w.d.tick(w.now)
		w.commit()
		return *got
	}
	for n := range uint64(3) {
		storetest.Want(t, "a look", poll(), "")
		storetest.Want(t, "floor", w.state().Floor, n+1)
		if !w.d.idle() {
			t.Error("it is written, and the delivery is not idle")
		}
	}
	storetest.Want(t, "the rare one", poll(), "4/1 ")
}

// A newer version of the consumer may be about to change the query.
func TestALateAckScansNoFurtherThanItsEvent(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{
		Query: &api.Query{Items: []api.QueryItem{{StreamPrefixes: []string{"old"}}}},
	})
	w.append("old")
	w.fetch(1)
	w.append("new", "new")
	w.fail()
	w.ack(1)
	w.turn()
	w.commit()
	if w.d.scanned != 1 || w.state().Floor != 1 {
		t.Errorf("the scan has reached %d, and the cursor %d", w.d.scanned, w.state().Floor)
	}
}
