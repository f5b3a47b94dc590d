package delivery

import (
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// postponed is what a delivery remembers of its postponed events. They are stored in the replicated state,
// ordered by due time, and become items when they are due and a consumer fetches.
type postponed struct {
	count   int           // postponed events in the state, or in uncommitted changes
	resumed int           // how many of them are items
	next    fsm.Postponed // the first postponed event that has no item yet; zero if all have one
	stamp   int64         // the cluster's time at the last tick
	ticked  time.Time     // this node's time at the last tick
}

// dueTime converts Unix microseconds to a time. It returns the zero time for 0.
func dueTime(micros int64) time.Time {
	if micros == 0 {
		return time.Time{}
	}
	return time.UnixMicro(micros).UTC()
}

// postpone postpones an event, and reports whether the limit on postponed events allowed it.
func (d *delivery) postpone(it *item, now time.Time, ms int64) bool {
	if it.due == 0 {
		if d.postponed.count >= api.MaxPostponed {
			d.redeliver(it, now, fullDelay)
			return false
		}
		d.postponed.count++
	}
	it.until = d.events.stamp() + ms*1000
	d.markDone(it)
	return true
}

// overdue reports whether a postponed event may be due, and there is room for its item.
func (d *delivery) overdue() bool {
	p := &d.postponed
	return p.next.Due != 0 && p.next.Due <= p.stamp && p.resumed < d.cfg.MaxInFlight+lookAhead
}

// resume creates items for events that are due. It creates no more than consumers can take, so that new
// events get their turn too.
func (d *delivery) resume() error {
	if !d.overdue() {
		return nil
	}
	p, limit := &d.postponed, min(max(d.lacking(), 0), api.MaxFetch)
	list, err := d.events.stateMachine().Postponed(d.name, p.next, limit+1)
	if err != nil {
		return err
	}
	for i, e := range list {
		p.next = e
		if i == limit || !d.overdue() {
			return nil
		}
		if d.items[e.Position] != nil {
			continue
		}
		p.resumed++
		if err := d.bringBack(&item{position: e.Position, tries: e.N, due: e.Due}); err != nil {
			return err
		}
	}
	p.next = fsm.Postponed{}
	return nil
}

// ackPostponed acknowledges an event that is postponed, or about to be, and reports whether it was.
func (d *delivery) ackPostponed(position uint64) (was bool, err error) {
	it := &item{position: position}
	if leaving := d.items[position]; leaving != nil {
		it.due = leaving.until
	} else if d.postponed.count > 0 {
		it.due, err = d.events.stateMachine().Due(d.name, position)
	}
	if it.due == 0 || err != nil {
		return false, err
	}
	d.postponed.resumed++
	d.items[position] = it
	d.markDone(it)
	return true, nil
}

// committed records that the change that finishes, parks or postpones the item is committed.
func (p *postponed) committed(it *item) {
	if it.due != 0 {
		p.resumed--
	}
	switch {
	case it.until == 0 && it.due != 0:
		p.count--
	case it.until != 0 && (p.next.Due == 0 || it.until <= p.next.Due):
		p.next = fsm.Postponed{Due: it.until}
	}
}
