package delivery

import (
	"cmp"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// delivery is the leader's in-memory state of a subscription: which events its consumers have, until when,
// and which come next. It has no clock and no goroutine, and writes nothing. A worker (worker.go) owns it,
// passes in the time, submits its changes to the store, and notifies it when they are committed. A delivery
// can be lost at any moment; a new one starts from the committed state, and redelivers the events that are
// not acknowledged there.
//
// Its invariant: an event is done only when a change that marks it as done is committed, and an event that
// is done is not delivered again.
type delivery struct {
	name   string
	id     uint64
	cfg    api.SubscriptionConfig
	events source

	encoded   []byte // cfg as it is encoded in the replicated state
	outdated  bool   // query or order have changed; see followConfig
	postponed postponed
	notices   notices
	leases    leases
	elected   election
	reach     reach

	floor   uint64 // the committed cursor: every event up to here is done or not selected
	scanned uint64 // everything up to here has been read
	end     bool   // the last read found nothing after scanned

	items    map[uint64]*item   // selected, scanned and not done
	order    []*item            // selected, scanned and above the floor, in position order; the first is not done
	skip     map[uint64]bool    // positions above scanned that are already done
	attempts map[uint64]int     // attempt counts of events above scanned that are not done
	ready    itemHeap           // items that may be delivered, lowest position first
	timers   itemHeap           // items that are in flight or delayed, in order of time
	lanes    map[string]*lane   // per-stream queues of an ordered subscription
	flying   int                // events in flight; with AckNone also those whose change is not committed
	cached   int                // bytes of events that are kept until they are delivered
	cachedAt uint64             // index of the last entry that deleted events, as of when the cache was filled
	heldAt   uint64             // the same, as of the last look at the held events; see freeGone
	fetches  []*fetch           // waiting fetches, in order of arrival
	pushing  bool               // a client is subscribed to the push subject
	pending  change             // the change to submit next
	underway *change            // the submitted change that is not committed yet
	tried    map[uint64]int     // attempt counts for the next change
	parked   uint64             // number of parked events, as far as is known
	lazyAt   time.Time          // when to write lazy updates (see lazyAfter); zero if there are none
	deferred []func(*api.Error) // answers that are not backed by a committed change; see deferAnswer
}

// source is where events are read from.
type source interface {
	// page reads up to limit events that the query selects, above the position after and, unless upTo is 0,
	// up to upTo. The page's Next is how far it scanned.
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

// change is the content of a progress command, and the callbacks that wait for it.
type change struct {
	acked     []uint64
	parked    []*item
	postponed []fsm.Postponed
	items     []*item // items that are done once it is committed
	waits     []func(cursor uint64, err *api.Error)
	lazy      bool // write it even if it has only lazy updates
}

// size returns how many events the change acknowledges, parks or postpones.
func (c *change) size() int { return len(c.acked) + len(c.parked) + len(c.postponed) }

// answer passes the change's outcome to the waiting callbacks.
func (c *change) answer(cursor uint64, err *api.Error) {
	for _, fn := range c.waits {
		fn(cursor, err)
	}
	c.waits = nil
}

// unwritten handles a change with nothing to write: it defers the answers to the waiting callbacks.
func (c *change) unwritten(d *delivery) {
	for _, fn := range c.waits {
		cursor := d.floor
		d.deferAnswer(func(err *api.Error) { fn(cursor, err) })
	}
	c.waits = nil
}

// Bounds of a delivery's memory.
const (
	// Most selected events that are tracked above the cursor, in addition to those in flight. These are
	// waiting events, and done events that follow an unfinished one. See room.
	lookAhead     = 4096
	prefetch      = 256     // events that are read ahead of a fetch
	prefetchBytes = 1 << 20 // bytes of events that are cached; other events are read again on delivery
	// extra time that a fetch waits while it is unknown whether there are events for it
	lookGrace = 500 * time.Millisecond
	// Delay before lazy updates are written. These are attempt counts, and a cursor that has moved past
	// unselected events.
	lazyAfter = 2 * time.Second
)

// fullDelay is the redelivery delay for an event that cannot be parked or postponed because the limit is reached.
const fullDelay = time.Minute

const timedOut = "not acknowledged in time"

func newDelivery(s *fsm.Subscription, events source) *delivery {
	d := &delivery{
		name: s.Name, id: s.ID, cfg: s.Config, events: events, floor: s.Floor, scanned: s.Floor, parked: s.Parked,
		cachedAt: events.stateMachine().Gone().Last(),
		encoded:  s.Encoded, postponed: postponed{count: int(s.Postponed), next: fsm.Postponed{Due: s.NextDue}},
		items: make(map[uint64]*item), skip: make(map[uint64]bool), attempts: make(map[uint64]int),
		lanes: make(map[string]*lane), tried: make(map[uint64]int), leases: newLeases(),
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

// add registers an item that waits for delivery.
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

// offer marks the item as ready if it is waiting. In an ordered subscription it marks the first item of the
// stream instead, unless an event of the stream is in flight.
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

// first returns the item that is delivered next, or nil.
func (d *delivery) first() *item {
	for d.ready.Len() > 0 {
		it := d.ready.items[0]
		if !d.cfg.Ordered || d.lanes[it.stream].items[0] == it && d.lanes[it.stream].flying == 0 {
			return it
		}
		d.ready.remove(it) // an earlier item of the stream came back; this one is offered again when its turn comes
	}
	return nil
}

// servable reports whether a fetch waits for an event that may be delivered.
func (d *delivery) servable() bool { return len(d.fetches) > 0 && d.capacity() > 0 && d.first() != nil }

// pushable reports whether there is an event to push to a listening client.
func (d *delivery) pushable() bool { return d.pushing && d.capacity() > 0 && d.first() != nil }

// waits reports whether there may be an event to deliver, whether or not a client wants it.
func (d *delivery) waits() bool { return d.first() != nil || !d.end || d.overdue() }

// deliverPage delivers as many events and bytes as the fetch takes. The first event may be larger than
// that, but not larger than the consumer's window.
func (d *delivery) deliverPage(now time.Time, f *fetch, window int) ([]api.DeliveredEvent, error) {
	d.dropStale()
	var events []api.DeliveredEvent
	size, lease := 0, d.leases.next()
	for limit := min(f.limit, d.capacity()); len(events) < limit; {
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
		if e == nil { // deleted from the store
			d.ready.remove(it)
			d.markDone(it)
			continue
		}
		size += replica.EventBytes(e)
		if size > window || size > cmp.Or(f.maxBytes, api.MaxPageBytes) && len(events) > 0 {
			break
		}
		d.ready.remove(it)
		d.drop(it)
		it.lease = lease
		d.fly(it, now, f.tentative)
		events = append(events, api.DeliveredEvent{Event: *e, Attempt: it.tries + 1, Due: dueTime(it.due)})
	}
	return events, nil
}

// confirmWait is how long a node has to acknowledge a tentative event for a consumer that need not do so.
const confirmWait = 30 * time.Second

func (d *delivery) fly(it *item, now time.Time, tentative bool) {
	d.flying++
	d.reach.extend(reach{position: it.position})
	if d.cfg.Ack == api.AckNone && !tentative {
		it.counts = true
		d.markDone(it)
		return
	}
	it.since = now
	it.state, it.at = itemFlies, now.Add(d.ackWait())
	if d.cfg.Ack == api.AckNone {
		it.at = now.Add(confirmWait)
	}
	d.timers.add(it)
	if d.cfg.Ordered {
		d.lanes[it.stream].flying++
	}
}

// extend restarts the acknowledgement timeout of an event. It returns 1 if the event was in flight, otherwise 0.
func (d *delivery) extend(now time.Time, position uint64) int {
	it := d.items[position]
	if it == nil || it.state != itemFlies {
		return 0
	}
	d.timers.remove(it)
	it.at = now.Add(d.ackWait())
	d.timers.add(it)
	return 1
}

// land records that the item is no longer in flight.
func (d *delivery) land(it *item) {
	if it.state == itemFlies || it.state == itemHeld {
		d.flying--
	}
	if it.state == itemFlies && d.cfg.Ordered {
		d.lanes[it.stream].flying--
	}
	d.timers.remove(it)
	d.ready.remove(it)
}

// markDone adds the item to the next change: as parked if it has a reason, as postponed if until is set,
// and otherwise as acknowledged.
func (d *delivery) markDone(it *item) {
	d.land(it)
	d.drop(it)
	it.state = itemSettles
	d.pending.items = append(d.pending.items, it)
	switch {
	case it.reason != "":
		d.pending.parked = append(d.pending.parked, it)
	case it.until != 0:
		d.pending.postponed = append(d.pending.postponed,
			fsm.Postponed{Position: it.position, N: it.tries, Due: it.until})
	default:
		d.pending.acked = append(d.pending.acked, it.position)
	}
	delete(d.tried, it.position)
	d.offer(it.stream, it)
}

// failed records a failed delivery: the event is delivered again after the delay or the backoff, or parked
// when that was the last attempt.
func (d *delivery) failed(it *item, now time.Time, delay time.Duration, park bool, reason string) {
	it.tries++
	park = park || d.cfg.MaxAttempts > 0 && it.tries >= d.cfg.MaxAttempts
	if park && d.full() {
		park, delay = false, fullDelay
	}
	if park {
		it.reason = reason
		if reason == "" {
			it.reason = "not acknowledged"
		}
		d.markDone(it)
		return
	}
	d.tried[it.position] = it.tries
	d.redeliver(it, now, cmp.Or(delay, d.cfg.Backoff(it.tries)))
}

// redeliver takes an event out of flight, and schedules it to be delivered again after the delay.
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

// deferAnswer queues an answer that is based on this leader's memory, and not on a change committed after
// the request. The answer is sent once leadership is proven; otherwise an error is sent instead.
func (d *delivery) deferAnswer(answer func(err *api.Error)) { d.deferred = append(d.deferred, answer) }

// answer sends the answers that deferAnswer has queued.
func (d *delivery) answer(err *api.Error) {
	deferred := d.deferred
	d.deferred = nil
	for _, fn := range deferred {
		fn(err)
	}
}

// fail answers all waiting clients with the error, except those that wait for the change in flight. That
// change may still be committed, so the worker that submitted it reports its outcome. No method may be
// called afterwards.
func (d *delivery) fail(err *api.Error) {
	for _, f := range d.fetches {
		f.done(nil, 0, err)
	}
	d.pending.answer(0, err)
	d.answer(err)
	d.fetches, d.pending, d.underway = nil, change{}, nil
}

// idle reports whether discarding the delivery would lose only its fetches. The scan position does not
// count as a loss, as long as all selected events are done.
func (d *delivery) idle() bool {
	return d.flying == 0 && d.timers.Len() == 0 && d.underway == nil && d.notices.again.IsZero() &&
		len(d.pending.items)+len(d.pending.acked)+len(d.pending.waits)+len(d.tried) == 0 && d.lazyAt.IsZero()
}
