package delivery

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// This file has the code with which a delivery reads events and its own config from the state machine.

// room returns how many more events may be scanned while the first unfinished event holds back the cursor.
// Done events above scanned do not count. An earlier leader reached them from the same cursor under the same
// limit, and this leader must reach them too, to find the unfinished events in between.
func (d *delivery) room() int {
	if len(d.order) == 0 {
		return api.MaxReadLimit
	}
	return d.cfg.MaxInFlight + lookAhead - len(d.order)
}

// hungry reports whether the delivery needs to read more events.
func (d *delivery) hungry() bool { return d.room() > 0 && d.lacking() > 0 || d.trails() }

// trails reports whether the cursor may be able to advance over acknowledged events that this delivery has
// not scanned. That scan must not wait for a fetch, which may never come.
func (d *delivery) trails() bool { return len(d.order) == 0 && len(d.skip) > 0 && !d.outdated }

// readable reports whether read has something to do.
func (d *delivery) readable() bool { return d.hungry() && !d.end || d.overdue() && d.lacking() > 0 }

// lacking returns how many more events consumers could take than are ready.
func (d *delivery) lacking() int {
	wanted := 0
	for _, f := range d.fetches {
		wanted += f.limit
	}
	if d.pushing {
		wanted += prefetch
	}
	return min(wanted, d.capacity()) - d.ready.Len()
}

// read loads the postponed events that are due, and one more page.
func (d *delivery) read() error {
	if err := d.resume(); err != nil || d.end || d.room() <= 0 {
		return err
	}
	limit := prefetch
	if len(d.fetches) > 0 {
		limit = max(limit, d.fetches[0].limit)
	}
	var upTo uint64
	if d.trails() && len(d.fetches) == 0 && !d.pushing { // the next fetch may bring a query that selects more
		upTo = slices.Max(slices.Collect(maps.Keys(d.skip)))
	}
	page, err := d.events.page(d.scanned, upTo, min(limit, d.room()), d.cfg.Query)
	// the page may extend past a config update that the worker has not been notified of
	if err == nil && d.cfg.Query != nil {
		err = d.followConfig()
	}
	if err != nil || d.outdated {
		return err
	}
	for i := range page.Events {
		e := &page.Events[i]
		// Old events may be imported after newer ones. An event that the store timestamped counts as new,
		// even if the clock was slow.
		if from := d.cfg.FromTime; !d.cfg.FromTimeOnly || e.Taken.IsZero() || !e.Time.Before(*from) {
			d.see(e)
		}
	}
	if d.scanned, d.end = page.Next, page.End; page.End && upTo > 0 && upTo < page.LastPosition {
		d.scanned, d.end = upTo, false
	}
	d.miss()
	return nil
}

// miss handles known positions that the scan passed without finding them, because their events were deleted
// from the store. Those that are done stay in the replicated state until the cursor passes them, so they
// still count against the limit.
func (d *delivery) miss() {
	seen := len(d.order)
	for position := range d.skip {
		if position <= d.scanned {
			delete(d.skip, position)
			d.order = append(d.order, &item{position: position, state: itemDone})
		}
	}
	maps.DeleteFunc(d.attempts, func(position uint64, _ int) bool { return position <= d.scanned })
	if len(d.order) > seen {
		slices.SortFunc(d.order, func(a, b *item) int { return cmp.Compare(a.position, b.position) })
		d.trim()
	}
}

// trim removes the leading done items from order.
func (d *delivery) trim() {
	n := 0
	for n < len(d.order) && d.order[n].state == itemDone {
		n++
	}
	d.order = slices.Delete(d.order, 0, n)
}

// see registers an event that was scanned for the first time.
func (d *delivery) see(e *api.Event) {
	if d.skip[e.Position] {
		delete(d.skip, e.Position)
		if len(d.order) > 0 { // a done event counts against the limit while an earlier event is not done
			d.order = append(d.order, &item{position: e.Position, state: itemDone})
		}
		return
	}
	it := &item{position: e.Position, stream: e.Stream, tries: d.attempts[e.Position]}
	delete(d.attempts, e.Position)
	d.order = append(d.order, it)
	d.cache(it, e)
	d.add(it)
}

// again registers the parked events that are to be delivered again.
func (d *delivery) again(s *fsm.Subscription) error {
	d.parked = s.Parked
	for _, position := range s.Again {
		if d.items[position] != nil {
			continue
		}
		it := &item{position: position}
		for _, a := range s.Attempts {
			if a.Position == position {
				it.tries = a.N
			}
		}
		if err := d.bringBack(it); err != nil {
			return err
		}
	}
	return nil
}

// bringBack registers an event that was parked or postponed.
func (d *delivery) bringBack(it *item) error {
	e, err := d.one(it.position, nil)
	if err != nil {
		return err
	}
	d.items[it.position] = it
	if e == nil { // the event was deleted from the store
		d.markDone(it)
		return nil
	}
	it.stream = e.Stream
	d.cache(it, e)
	d.add(it)
	return nil
}

// one reads the event at the position. It returns nil if there is none, or the query does not select it.
func (d *delivery) one(position uint64, q *api.Query) (*api.Event, error) {
	page, err := d.events.page(position-1, position, 1, q)
	if err != nil || len(page.Events) == 0 || page.Events[0].Position != position {
		return nil, err
	}
	return &page.Events[0], nil
}

// cache keeps the event in memory until it is delivered, if there is room.
func (d *delivery) cache(it *item, e *api.Event) {
	if size := replica.EventBytes(e); d.cached+size <= prefetchBytes {
		it.event, it.size = detach(e), size
		d.cached += size
	}
}

func (d *delivery) drop(it *item) {
	d.cached -= it.size
	it.event, it.size = nil, 0
}

// dropStale drops what was read ahead if events were deleted from the store since.
func (d *delivery) dropStale() {
	last := d.events.stateMachine().Gone().Last()
	if last != d.cachedAt && d.cached > 0 {
		for _, it := range d.items {
			d.drop(it)
		}
	}
	d.cachedAt = last
}

// followConfig checks whether the config was updated. Most settings take effect at once. With another query
// or order the delivery is outdated: it reads and delivers nothing until it is renewed.
func (d *delivery) followConfig() error {
	if same, err := d.events.stateMachine().HasConfig(d.name, d.encoded); same || err != nil {
		return err
	}
	s, err := d.subscription()
	if err != nil {
		return err
	}
	if s.Config.Ordered != d.cfg.Ordered || !reflect.DeepEqual(s.Config.Query, d.cfg.Query) {
		d.outdated = true
	} else {
		d.cfg, d.encoded = s.Config, s.Encoded
	}
	return nil
}

// renew restarts the delivery from the committed state, if it is outdated and all outcomes that consumers
// have reported are written. Fetches keep waiting, unless they have brought another query.
func (d *delivery) renew(now time.Time) error {
	if !d.outdated || d.underway != nil || d.pending.size()+len(d.pending.waits) > 0 {
		return nil
	}
	s, err := d.subscription()
	if err != nil {
		return err
	}
	d.loseSight(slices.Collect(maps.Keys(d.items))...)
	old := *d
	*d = *newDelivery(s, d.events)
	d.deferred = old.deferred
	for _, f := range old.fetches {
		if f.filter.Changes(d.cfg) { // it would move the cursor past events that its consumer wants
			d.deferAnswer(func(err *api.Error) { f.done(nil, d.lag(), err) })
		} else {
			d.fetch(f)
		}
	}
	d.notices, d.leases = old.notices, old.leases
	d.elected, d.reach = old.elected, old.reach
	for _, it := range old.items {
		if it.state == itemFlies { // its attempt is repeated, as after an election
			d.elected = election{now, max(d.elected.position, it.position)}
		}
	}
	return d.again(s)
}

// subscription reads the subscription from the state machine.
func (d *delivery) subscription() (*fsm.Subscription, error) {
	s, _, err := d.events.stateMachine().Subscription(d.name)
	if err == nil && (s == nil || s.ID != d.id) {
		err = api.ErrSubscriptionNotFound.With("subscription %s was deleted", d.name)
	}
	return s, err
}
