package delivery

import (
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// tick handles the acknowledgement timeouts and the delays that have ended.
func (d *delivery) tick(now time.Time) {
	if p := &d.postponed; p.next.Due != 0 {
		p.stamp, p.ticked = d.events.stamp(), now
	}
	for d.timers.Len() > 0 && !d.timers.items[0].at.After(now) {
		it := d.timers.items[0]
		// No consumer has failed: a delay has ended, or with AckNone, the node that has fetched it is gone.
		if it.state != itemFlies || d.cfg.Ack == api.AckNone {
			d.redeliver(it, now, 0)
			continue
		}
		d.failed(it, now, 0, false, timedOut)
		d.writeSoon(now)
	}
	d.expireNotices(now)
	if !d.lazyAt.IsZero() && !d.lazyAt.After(now) {
		d.pending.lazy = true
	}
}

// expire answers fetches that have waited long enough. It runs after serve, so that a fetch with no wait
// time gets the available events.
func (d *delivery) expire(now time.Time) {
	looking := d.readable() || d.outdated || d.notices.surveying // there may be events; this is usually known soon
	d.fetches = slices.DeleteFunc(d.fetches, func(f *fetch) bool {
		over := !f.until.After(now) && (!looking || now.Sub(f.until) >= lookGrace)
		if over {
			lag := d.lag()
			d.deferAnswer(func(err *api.Error) { f.done(nil, lag, err) })
		}
		return over
	})
	if d.passed() > d.floor {
		// No acknowledgement will move the cursor past these events, so write it. Otherwise each scan would
		// start over, and a client that fetches rarely and waits briefly would never reach a distant match.
		// During a catch-up, the cursor is written once per lazyAfter.
		d.writeSoon(now)
	}
}

// passed returns the position up to which every event is done or not selected.
func (d *delivery) passed() uint64 {
	if len(d.order) == 0 {
		return d.scanned
	}
	return d.order[0].position - 1
}

// writeSoon schedules a write of the lazy updates.
func (d *delivery) writeSoon(now time.Time) {
	if d.lazyAt.IsZero() {
		d.lazyAt = now.Add(lazyAfter)
	}
}

// wake returns when tick has something to do next, or the zero time for never.
func (d *delivery) wake() (at time.Time) {
	sooner := func(t time.Time) {
		if at.IsZero() || t.Before(at) {
			at = t
		}
	}
	if d.timers.Len() > 0 {
		sooner(d.timers.items[0].at)
	}
	for _, f := range d.fetches {
		if d.outdated || d.notices.surveying { // see expire
			sooner(f.until.Add(lookGrace))
		} else {
			sooner(f.until)
		}
	}
	if p := &d.postponed; p.next.Due > p.stamp {
		sooner(p.ticked.Add(dueTime(p.next.Due).Sub(dueTime(p.stamp))))
	}
	if !d.lazyAt.IsZero() && d.underway == nil {
		sooner(d.lazyAt)
	}
	return at
}
