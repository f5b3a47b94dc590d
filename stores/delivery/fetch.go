package delivery

import (
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/timing"
)

// fetch is a consumer that waits for events.
type fetch struct {
	limit int
	until time.Time
	done  func(events []api.DeliveredEvent, lag uint64, err *api.Error)
	gone  func() bool // whether nobody would get the answer any more; nil: that cannot be told

	came   timing.Moment
	waited bool // see noteWaiting
}

// fetch adds a consumer that waits.
func (d *delivery) fetch(f *fetch) { d.fetches = append(d.fetches, f) }

// serve answers the fetches that wait, in their order, as far as there are events. One whose
// consumer has gone gets none: they would be in flight until their time is over.
func (d *delivery) serve(now time.Time) error {
	for d.servable() {
		f := d.fetches[0]
		if f.gone != nil && f.gone() {
			d.fetches = d.fetches[1:]
			f.done(nil, d.lag(), nil)
			continue
		}
		events, err := d.deliverPage(now, f.limit)
		if err != nil {
			return err
		}
		if len(events) > 0 { // none: what was ready is gone from the store
			d.fetches = d.fetches[1:]
			f.done(events, d.lag(), nil)
		}
	}
	return nil
}

// noteWaiting notes which fetches are still there when all that can be delivered is: they wait for an event,
// or for acknowledgements. The time that this takes is not the node's.
func (d *delivery) noteWaiting() {
	if d.readable() {
		return
	}
	for i := len(d.fetches) - 1; i >= 0 && !d.fetches[i].waited; i-- {
		d.fetches[i].waited = true
	}
}
