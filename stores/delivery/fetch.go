package delivery

import (
	"math"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
)

// Window reports how many bytes of events a consumer can receive at the moment: 0 if it has stopped
// listening. It must not block. A nil Window sets no bound.
type Window func() int

// Unbounded is the window of a consumer that keeps up with its replies.
const Unbounded = math.MaxInt

// fetch is a consumer that waits for events.
type fetch struct {
	limit     int
	maxBytes  int // 0 for a whole page
	erasures  bool
	tentative bool // see Fetch
	until     time.Time
	done      func(events []api.DeliveredEvent, lag uint64, err *api.Error)
	window    Window
	filter    api.SubscriptionUpdateRequest // only a query, if the fetch has brought one

	came   timing.Moment
	waited bool // see noteWaiting
}

// fetch adds a consumer that waits.
func (d *delivery) fetch(f *fetch) { d.fetches = append(d.fetches, f) }

// dropFirstFetch also clears the slot, because an answered fetch refers to its events.
func (d *delivery) dropFirstFetch() {
	d.fetches[0] = nil
	d.fetches = d.fetches[1:]
}

// serve answers the waiting fetches in order, as long as there are events. A consumer gets no events that it
// cannot receive, because they would stay in flight until they time out.
func (d *delivery) serve(now time.Time) error {
	if err := d.freeGone(now); err != nil {
		return err
	}
	d.serveErasure(now)
	for d.servable() {
		f, window := d.fetches[0], Unbounded
		if f.window != nil {
			window = f.window()
		}
		if window == 0 {
			d.dropFirstFetch()
			f.done(nil, d.lag(), nil)
			continue
		}
		events, err := d.deliverPage(now, f, window)
		if err != nil {
			return err
		}
		switch { // if neither case applies, the ready events were deleted from the store
		case len(events) > 0:
			d.dropFirstFetch()
			f.done(events, d.lag(), nil)
		case d.servable(): // the next event does not fit
			d.dropFirstFetch()
			f.done(nil, 0, api.ErrOverloaded.With("too many replies have not been received yet, "+
				"so subscription %s has delivered nothing; send fewer requests at once, and retry", d.name))
		}
	}
	return nil
}

// noteWaiting marks the fetches that remain after everything possible was delivered. They wait for an event
// or for acknowledgements, so their waiting time does not count as the node's latency.
func (d *delivery) noteWaiting() {
	if d.readable() {
		return
	}
	for i := len(d.fetches) - 1; i >= 0 && !d.fetches[i].waited; i-- {
		d.fetches[i].waited = true
	}
}
