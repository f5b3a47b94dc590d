package delivery

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// ack acknowledges events: those in flight, those waiting for redelivery or postponed, and those that an
// earlier leader delivered and this leader has not reached yet. done is called when the change is
// committed.
func (d *delivery) ack(r *api.SubscriptionAckRequest, done func(n int, cursor uint64, err *api.Error)) error {
	early := 0
	for _, position := range r.Positions {
		if d.early(position) {
			early++
		}
	}
	// Events that an earlier leader delivered never exceed this limit: there are at most max_in_flight of
	// them, all within that leader's lookAhead.
	if early > 0 && len(d.order)+len(d.skip)+early > fsm.MaxDone {
		done(0, 0, api.ErrOverloaded.With("%d events above the cursor of subscription %s are acknowledged or wait, "+
			"and %d of the positions were not delivered; acknowledge only delivered events; nothing was written",
			len(d.order)+len(d.skip), d.name, early))
		return nil
	}
	n := 0
	for i, position := range r.Positions {
		it := d.items[position]
		switch {
		case r.ID != 0 && position > d.reach.position: // the id is from a fetch, which has brought another event
		case it != nil && it.state != itemSettles:
			if _, must := d.judge(it, i, r.Attempts, r.Leases); !must {
				d.loseSight(position)
			}
			d.markDone(it)
			n++
		case it == nil && d.early(position):
			e, err := d.one(position, d.cfg.Query)
			if err != nil {
				return err
			}
			if e != nil {
				d.skip[position] = true
				delete(d.attempts, position)
				d.pending.acked = append(d.pending.acked, position)
				n++
			}
		default:
			was, err := d.ackPostponed(position)
			if err != nil {
				return err
			}
			if was {
				n++
			}
		}
	}
	if r.UpTo > 0 {
		for _, it := range d.inFlight(r.UpTo) {
			if _, must := d.judge(it, 0, nil, nil); !must {
				d.loseSight(it.position)
			}
			d.markDone(it)
			n++
		}
	}
	d.await(func(cursor uint64, err *api.Error) { done(n, cursor, err) })
	return nil
}

// early reports whether this leader has not scanned up to the position, and does not know that it is done.
func (d *delivery) early(position uint64) bool { return position > d.scanned && !d.skip[position] }

// inFlight returns the items in flight up to the position.
func (d *delivery) inFlight(upTo uint64) []*item {
	var list []*item
	for _, it := range d.timers.items {
		if it.state == itemFlies && it.position <= upTo {
			list = append(list, it)
		}
	}
	return list
}

// nack marks deliveries as failed, or postpones their events. done is called when the change is committed.
func (d *delivery) nack(
	now time.Time, r *api.SubscriptionNackRequest, done func(n int, cursor uint64, err *api.Error),
) {
	n, refused := d.nackErasure(now, r), 0
	for i, position := range r.Positions {
		it := d.items[position]
		if it == nil || it.state != itemFlies {
			continue
		}
		if may, must := d.judge(it, i, r.Attempts, r.Leases); !may {
			continue
		} else if !must || r.Running {
			d.loseSight(position)
		}
		n++
		switch {
		case r.Unseen:
			d.redeliver(it, now, 0)
		case len(r.LaterMS) == 0:
			d.failed(it, now, time.Duration(r.DelayMS)*time.Millisecond, r.Park, r.Reason)
			if r.Hold && it.state == itemDelayed {
				it.state = itemHeld
				d.flying, d.heldAt = d.flying+1, 0
			}
		case !d.postpone(it, now, r.LaterMS[i%len(r.LaterMS)]):
			refused++
		}
	}
	var full *api.Error
	if refused > 0 {
		full = api.ErrTooLarge.With("subscription %s has %d postponed events, and no more are possible; "+
			"%d of this request are delivered again in a minute; divide the events among several subscriptions",
			d.name, api.MaxPostponed, refused)
	}
	d.await(func(cursor uint64, err *api.Error) { done(n, cursor, cmp.Or(err, full)) })
}

// await calls fn when all outcomes reported so far are committed.
func (d *delivery) await(fn func(cursor uint64, err *api.Error)) {
	d.pending.waits = append(d.pending.waits, fn)
}

// next returns the change to write now, if there is one. It returns no further change until committed is called.
func (d *delivery) next() *fsm.SubscriptionProgress {
	if d.underway != nil {
		return nil
	}
	c := &d.pending
	if c.size() == 0 && len(d.tried) == 0 && !c.lazy {
		c.unwritten(d) // everything earlier is already committed
		return nil
	}
	if c.size()+len(c.waits) == 0 && !c.lazy { // only attempt counts, which no client waits for
		return nil
	}
	p := &fsm.SubscriptionProgress{Name: d.name, ID: d.id, Floor: d.scanned, Acked: c.acked, Postponed: c.postponed}
	if i := slices.IndexFunc(d.order, func(it *item) bool {
		return it.state != itemSettles && it.state != itemDone
	}); i >= 0 {
		p.Floor = d.order[i].position - 1
	}
	// An earlier change has already written this value of the cursor.
	if c.lazy && p.Floor <= d.floor && c.size()+len(c.waits)+len(d.tried) == 0 {
		c.lazy, d.lazyAt = false, time.Time{}
		return nil
	}
	slices.Sort(p.Acked)
	slices.SortFunc(p.Postponed, func(a, b fsm.Postponed) int { return cmp.Compare(a.Position, b.Position) })
	for position, n := range d.tried {
		p.Attempts = append(p.Attempts, fsm.Attempt{Position: position, N: n})
	}
	slices.SortFunc(p.Attempts, func(a, b fsm.Attempt) int { return cmp.Compare(a.Position, b.Position) })
	for _, it := range c.parked {
		p.Parked = append(p.Parked,
			fsm.Park{Position: it.position, N: it.tries, Reason: it.reason})
	}
	slices.SortFunc(p.Parked, func(a, b fsm.Park) int { return cmp.Compare(a.Position, b.Position) })
	taken := *c
	d.underway, d.pending, d.lazyAt = &taken, change{}, time.Time{}
	clear(d.tried)
	return p
}

// committed records that the change in flight is committed, and sets the committed cursor to floor.
func (d *delivery) committed(floor uint64) {
	c := d.underway
	d.underway, d.floor = nil, floor
	d.parked += uint64(len(c.parked))
	for _, it := range c.items {
		it.state = itemDone
		d.postponed.committed(it)
		if d.items[it.position] == it { // see ackPostponed
			delete(d.items, it.position)
		}
		if it.counts {
			d.flying--
		}
		if l := d.lanes[it.stream]; d.cfg.Ordered && l != nil {
			l.drop(it)
			if len(l.items) == 0 {
				delete(d.lanes, it.stream)
			} else {
				d.offer(it.stream, l.items[0])
			}
		}
	}
	d.trim()
	c.answer(floor, nil)
}
