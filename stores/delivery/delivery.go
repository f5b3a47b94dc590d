package delivery

import (
	"cmp"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// delivery is what the leader remembers of a subscription: which events its consumers have, until
// when, and which come next. It has no clock and no goroutine, and writes nothing:
// worker (worker.go) owns it, tells it the time, gives its changes to the store and
// tells it when they are committed. It can be lost at any moment; a new one begins with what is
// committed, and delivers what is not acknowledged there again.
//
// Its one invariant: an event is done only when a change that says so is committed, and what is
// done is not delivered again.
type delivery struct {
	name   string
	id     uint64
	cfg    api.SubscriptionConfig
	events source

	encoded   []byte // cfg, as the state has it
	outdated  bool   // query or order have changed; see followConfig
	postponed postponed

	floor   uint64 // committed: everything up to here is done or not selected
	scanned uint64 // everything up to here was looked at
	end     bool   // nothing lay behind scanned when it was looked at last

	items    map[uint64]*item   // selected, looked at and not done
	order    []*item            // selected, above the floor and looked at, in position order; the first is not done
	skip     map[uint64]bool    // above scanned and done
	attempts map[uint64]int     // above scanned and not done
	ready    itemHeap           // items that may be delivered, lowest position first
	timers   itemHeap           // items that are in flight or delayed, in order of time
	lanes    map[string]*lane   // of an ordered subscription, by stream
	flying   int                // events in flight; with AckNone also those whose change is not committed
	cached   int                // bytes of events that are kept until they are delivered
	cachedAt uint64             // they were read after this entry, the last by which events had gone
	fetches  []*fetch           // that wait, in order of arrival
	pushing  bool               // somebody listens where events are pushed
	pending  change             // what the next change says
	underway *change            // not committed yet
	tried    map[uint64]int     // attempts that the next change says
	parked   uint64             // how many are, as far as is known
	lazyAt   time.Time          // when what is only good to know is written; zero: there is none
	told     []func(*api.Error) // answers that no change backs, see say
}

// source is where events are read from.
type source interface {
	// page reads what the query selects behind the position after and, unless that is 0, up to the
	// position upTo: up to limit events. next is how far it looked.
	page(after, upTo uint64, limit int, q *api.Query) (fsm.AllPage, error)
	// stateMachine returns the replicated state.
	stateMachine() *fsm.FSM
	// stamp returns the time by which events are due, in Unix microseconds.
	stamp() int64
}

// replicaSource is the source of a running store.
type replicaSource struct{ *replica.Replica }

func (s replicaSource) page(after, upTo uint64, limit int, q *api.Query) (fsm.AllPage, error) {
	return s.Page(after, upTo, limit, q)
}
func (s replicaSource) stateMachine() *fsm.FSM { return s.Machine }
func (s replicaSource) stamp() int64           { return s.Stamp() }

// change is what a change says, and who waits for it.
type change struct {
	acked     []uint64
	parked    []*item
	postponed []fsm.Postponed
	items     []*item // that are done when it is committed
	waits     []func(cursor uint64, err *api.Error)
	lazy      bool // also what is only good to know
}

// size is how many events the change finishes or sets aside.
func (c *change) size() int { return len(c.acked) + len(c.parked) + len(c.postponed) }

// answer tells those who wait what came of the change.
func (c *change) answer(cursor uint64, err *api.Error) {
	for _, fn := range c.waits {
		fn(cursor, err)
	}
	c.waits = nil
}

// unwritten has the delivery tell those who wait for a change that there is nothing to write.
func (c *change) unwritten(d *delivery) {
	for _, fn := range c.waits {
		cursor := d.floor
		d.say(func(err *api.Error) { fn(cursor, err) })
	}
	c.waits = nil
}

// Bounds of a delivery's memory.
const (
	lookAhead     = 4096                   // selected events above the floor, beyond the events in flight: done ones behind one that is not, and waiting ones; see room
	prefetch      = 256                    // events that are read before somebody asks
	prefetchBytes = 1 << 20                // and what they hold; of others the event is read again
	lookGrace     = 500 * time.Millisecond // so much longer a fetch waits while it is not known whether there is something for it
	lazyAfter     = 2 * time.Second        // until attempts and a floor that moved over events that are not selected are written
)

// fullDelay is when an event that should be parked or postponed comes again, while no more can be.
const fullDelay = time.Minute

const timedOut = "not acknowledged in time"

func newDelivery(s *fsm.Subscription, events source) *delivery {
	d := &delivery{
		name: s.Name, id: s.ID, cfg: s.Config, events: events, floor: s.Floor, scanned: s.Floor, parked: s.Parked,
		cachedAt: events.stateMachine().Gone().Last(), encoded: s.Encoded, postponed: postponed{count: int(s.Postponed), next: fsm.Postponed{Due: s.NextDue}},
		items: make(map[uint64]*item), skip: make(map[uint64]bool), attempts: make(map[uint64]int), lanes: make(map[string]*lane), tried: make(map[uint64]int),
		ready:  itemHeap{slot: 0, less: func(a, b *item) bool { return a.position < b.position }},
		timers: itemHeap{slot: 1, less: func(a, b *item) bool { return a.at.Before(b.at) }},
	}
	for _, position := range s.Done {
		d.skip[position] = true
	}
	for _, a := range s.Attempts {
		d.attempts[a.Position] = a.N
	}
	return d
}

// capacity is how many more events may be in flight.
func (d *delivery) capacity() int {
	if d.outdated {
		return 0
	}
	return max(d.cfg.MaxInFlight-d.flying, 0)
}

func (d *delivery) lag() uint64 {
	last := d.events.stateMachine().LastPosition()
	return last - min(d.floor, last)
}

// add begins with an item that waits.
func (d *delivery) add(it *item) {
	d.items[it.position] = it
	if d.cfg.Ordered {
		l := d.lanes[it.stream]
		if l == nil {
			l = &lane{}
			d.lanes[it.stream] = l
		}
		l.insert(it)
	}
	d.offer(it.stream, it)
}

// offer makes the item ready, or in an ordered subscription the first of its stream, unless
// something else comes first.
func (d *delivery) offer(stream string, it *item) {
	if d.cfg.Ordered {
		l := d.lanes[stream]
		if l == nil || len(l.items) == 0 || l.flying > 0 {
			return
		}
		it = l.items[0]
	}
	if it.state == itemWaits {
		d.ready.add(it)
	}
}

// first returns the item that is delivered next; nil: there is none.
func (d *delivery) first() *item {
	for d.ready.Len() > 0 {
		it := d.ready.items[0]
		if !d.cfg.Ordered || d.lanes[it.stream].items[0] == it && d.lanes[it.stream].flying == 0 {
			return it
		}
		d.ready.remove(it) // an earlier one came back; it is offered again when its turn comes
	}
	return nil
}

// servable reports whether somebody waits for an event that may be delivered.
func (d *delivery) servable() bool { return len(d.fetches) > 0 && d.capacity() > 0 && d.first() != nil }

// pushable reports whether there is an event to push to somebody who listens.
func (d *delivery) pushable() bool { return d.pushing && d.capacity() > 0 && d.first() != nil }

// waits reports whether there may be an event to deliver, whoever wants it.
func (d *delivery) waits() bool { return d.first() != nil || !d.end || d.overdue() }

// deliverPage delivers up to limit events, and a page's bytes. The first event may exceed the page,
// but not the window.
func (d *delivery) deliverPage(now time.Time, limit, window int) ([]api.DeliveredEvent, error) {
	d.dropStale()
	var events []api.DeliveredEvent
	size := 0
	for limit = min(limit, d.capacity()); len(events) < limit; {
		it := d.first()
		if it == nil {
			break
		}
		e := it.event
		if e == nil {
			var err error
			if e, err = d.one(it.position, nil); err != nil {
				return nil, err
			}
		}
		if e == nil { // gone from the store
			d.ready.remove(it)
			d.markDone(it)
			continue
		}
		if size += replica.EventBytes(e); size > window || size > api.MaxPageBytes && len(events) > 0 {
			break
		}
		d.ready.remove(it)
		d.drop(it)
		d.fly(it, now)
		events = append(events, api.DeliveredEvent{Event: *e, Attempt: it.tries + 1, Due: dueTime(it.due)})
	}
	return events, nil
}

func (d *delivery) fly(it *item, now time.Time) {
	d.flying++
	if d.cfg.Ack == api.AckNone {
		it.counts = true
		d.markDone(it)
		return
	}
	it.since = now
	it.state, it.at = itemFlies, now.Add(time.Duration(d.cfg.AckWaitMS)*time.Millisecond)
	d.timers.add(it)
	if d.cfg.Ordered {
		d.lanes[it.stream].flying++
	}
}

// extend begins the flight of an event anew, and returns whether it was in flight as 0 or 1.
func (d *delivery) extend(now time.Time, position uint64) int {
	it := d.items[position]
	if it == nil || it.state != itemFlies {
		return 0
	}
	d.timers.remove(it)
	it.at = now.Add(time.Duration(d.cfg.AckWaitMS) * time.Millisecond)
	d.timers.add(it)
	return 1
}

// land ends the flight of an item.
func (d *delivery) land(it *item) {
	if it.state == itemFlies {
		d.flying--
		if d.cfg.Ordered {
			d.lanes[it.stream].flying--
		}
	}
	d.timers.remove(it)
	d.ready.remove(it)
}

// markDone has the next change say that the item is done: acknowledged, or parked when it has a
// reason, or postponed when it has a time for that.
func (d *delivery) markDone(it *item) {
	d.land(it)
	d.drop(it)
	it.state = itemSettles
	d.pending.items = append(d.pending.items, it)
	switch {
	case it.reason != "":
		d.pending.parked = append(d.pending.parked, it)
	case it.until != 0:
		d.pending.postponed = append(d.pending.postponed, fsm.Postponed{Attempt: fsm.Attempt{Position: it.position, N: it.tries}, Due: it.until})
	default:
		d.pending.acked = append(d.pending.acked, it.position)
	}
	delete(d.tried, it.position)
	d.offer(it.stream, it)
}

// failed ends a delivery in vain: the event is delivered again after the delay or the backoff, or
// parked when that was the last attempt.
func (d *delivery) failed(it *item, now time.Time, delay time.Duration, park bool, reason string) {
	it.tries++
	if park = park || d.cfg.MaxAttempts > 0 && it.tries >= d.cfg.MaxAttempts; park && d.full() {
		park, delay = false, fullDelay
	}
	if park {
		if it.reason = reason; reason == "" {
			it.reason = "not acknowledged"
		}
		d.markDone(it)
		return
	}
	d.tried[it.position] = it.tries
	d.redeliver(it, now, cmp.Or(delay, d.cfg.Backoff(it.tries)))
}

// redeliver ends the flight of an event, which is delivered again after the delay.
func (d *delivery) redeliver(it *item, now time.Time, delay time.Duration) {
	d.land(it)
	if delay > 0 {
		it.state, it.at = itemDelayed, now.Add(delay)
		d.timers.add(it)
	} else {
		it.state = itemWaits
	}
	d.offer(it.stream, it)
}

// full reports whether no more events can be parked.
func (d *delivery) full() bool {
	n := d.parked + uint64(len(d.pending.parked))
	if d.underway != nil {
		n += uint64(len(d.underway.parked))
	}
	return n >= api.MaxParked
}

// say keeps an answer that rests on what this leader remembers, and on no change that is committed
// after it was asked for. It is given when leadership is proven, or the error in its place.
func (d *delivery) say(answer func(err *api.Error)) { d.told = append(d.told, answer) }

// answer gives the answers that say has kept.
func (d *delivery) answer(err *api.Error) {
	told := d.told
	d.told = nil
	for _, fn := range told {
		fn(err)
	}
}

// fail answers everybody who waits with the error, but for those who wait for the change under way:
// it may be written whatever becomes of the delivery, so they are told what comes of it, by whoever
// gave it to the store. Nothing may be called afterwards.
func (d *delivery) fail(err *api.Error) {
	for _, f := range d.fetches {
		f.done(nil, 0, err)
	}
	d.pending.answer(0, err)
	d.answer(err)
	d.fetches, d.pending, d.underway = nil, change{}, nil
}

// idle reports whether only its fetches would be lost with the delivery. How far it has looked is
// not, as long as all that was selected is done.
func (d *delivery) idle() bool {
	return d.flying == 0 && d.timers.Len() == 0 && d.underway == nil && len(d.pending.items)+len(d.pending.acked)+len(d.pending.waits)+len(d.tried) == 0 && d.lazyAt.IsZero()
}
