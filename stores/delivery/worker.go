package delivery

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// worker delivers the events of one subscription.
type worker struct {
	in      *dispatcher
	name    string
	term    uint64
	elected election
	ctx     context.Context // done when the term is over
	kick    chan struct{}

	memory Memory
	ahead  int // bytes of memory.Ahead that the worker holds

	inFlight, waiting atomic.Int64 // gauges that Service.Subscription reports
	acks              atomic.Int64 // acknowledgements that wait for their answer
	quiet             atomic.Bool  // ending the worker would lose nothing but waiting fetches

	mu    sync.Mutex // guards what follows
	inbox []message
	ended bool
}

// message is a message to a worker. Either do or fail is called.
type message struct {
	do   func(d *delivery, now time.Time) *api.Error // an error ends the delivery
	fail func(err *api.Error)
}

func (w *worker) enqueue(m message) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.ended {
		return false
	}
	w.inbox = append(w.inbox, m)
	select {
	case w.kick <- struct{}{}:
	default:
	}
	return true
}

// end stops the worker. Unprocessed messages go to a new worker. If onlyIdle is set and messages have
// arrived meanwhile, end reports false and the worker continues.
func (w *worker) end(onlyIdle bool) bool {
	w.mu.Lock()
	if onlyIdle && len(w.inbox) > 0 {
		w.mu.Unlock()
		return false
	}
	w.ended = true
	left := w.inbox
	w.inbox = nil
	w.mu.Unlock()
	x := w.in
	x.mu.Lock()
	if x.workers[w.name] == w {
		delete(x.workers, w.name)
	}
	x.mu.Unlock()
	for _, m := range left {
		if err := x.send(w.name, m); err != nil {
			m.fail(err)
		}
	}
	return true
}

// gone returns the error for requests that are cut off by the end of the leader's term.
func (w *worker) gone() *api.Error {
	return api.ErrNotLeader.With("store %s has another leader than a moment ago; retry to reach it", w.in.store.Name())
}

func (w *worker) origin() Origin {
	return Origin{w.in.store.Name(), w.in.store.Spec().Incarnation, w.name}
}

func (w *worker) run() {
	s := w.in.store
	if !w.awaitChange() {
		w.refuse(w.messages(), w.gone())
		return
	}
	// Later messages may be for a subscription that is created after the lookup below.
	first := w.messages()
	sub, err := w.look()
	if w.in.looked != nil {
		w.in.looked()
	}
	if err != nil || sub == nil {
		w.refuse(first, err)
		return
	}
	if w.in.pusher != nil {
		w.memory = w.in.pusher.Memory(s.Name())
		defer w.resize(0)
	}
	d := newDelivery(sub, replicaSource{s})
	d.elected = w.elected
	d.notices.others.Held = w.memory.Survey != nil // until a survey shows otherwise
	leave := w.memory.Orphans.begin(w.origin(), d.leases.first)
	defer func() {
		w.inFlight.Store(0)
		w.waiting.Store(0)
		w.in.extendReach(w.name, d.reach)
		leave(d.deadlines())
	}()
	if err := d.again(sub); err != nil {
		w.refuse(first, err)
		w.restart(&sub.Config, s.LeaderError(err))
		return
	}
	w.putBack(first)
	timer := time.NewTimer(0)
	defer timer.Stop()
	lastUse, changed := s.Now(), s.Machine.Changed()
	for {
		select {
		case <-changed:
			changed, d.end = s.Machine.Changed(), false
		default:
		}
		failed, idle := w.turn(d)
		if failed != nil {
			d.fail(failed)
			w.end(false)
			w.restart(&d.cfg, failed)
			return
		}
		now := s.Now()
		push := w.in.pusher != nil && d.cfg.DeliverSubject != ""
		if !idle || push {
			lastUse = now
		} else if now.Sub(lastUse) >= workerIdle && w.end(true) {
			return
		}
		wait := workerIdle
		if at := d.wake(); !at.IsZero() {
			wait = min(max(at.Sub(now), 0), wait)
		}
		if at := d.erasureDue(now); !at.IsZero() {
			wait = min(at.Sub(now), wait)
		}
		switch {
		case d.readable() || d.pushable() || d.outdated && d.underway == nil:
			wait = 0
		case push && !d.pushing && d.waits():
			wait = min(wait, interestEvery)
		}
		timer.Reset(wait)
		var more <-chan struct{}
		if d.hungry() || push || d.wantsErasures() {
			more = changed
		}
		select {
		case <-w.kick:
		case <-timer.C:
		case <-more:
		case <-w.ctx.Done():
			d.fail(w.gone())
			w.end(false)
			return
		}
	}
}

// awaitChange waits until the last change of an earlier worker for this subscription is answered. That
// worker's delivery has ended, so the change is in no delivery's memory. If it were committed after this
// worker reads the state, the events that it acknowledges would be delivered again. awaitChange reports
// false if the term ends first.
func (w *worker) awaitChange() bool {
	w.in.mu.Lock()
	answered := w.in.underway[w.name]
	w.in.mu.Unlock()
	if answered == nil {
		return true
	}
	if w.in.waits != nil {
		w.in.waits()
	}
	select {
	case <-answered:
		return true
	case <-w.ctx.Done():
		return false
	}
}

// look returns the subscription, or nil when there is none.
func (w *worker) look() (*fsm.Subscription, error) {
	sub, _, err := w.in.store.Machine.Subscription(w.name)
	if refused := sub.RefuseView(); refused != nil {
		return nil, refused
	}
	return sub, err
}

// restart restarts a push subscription after a failure, since there may never be a client request that
// would start it.
func (w *worker) restart(cfg *api.SubscriptionConfig, failed *api.Error) {
	if w.in.pusher == nil || cfg.DeliverSubject == "" || errors.Is(failed, api.ErrSubscriptionNotFound) {
		return
	}
	pause := time.NewTimer(interestEvery) // avoids a busy loop if it fails again at once
	defer pause.Stop()
	select {
	case <-pause.C:
		w.in.start(w.name)
	case <-w.ctx.Done():
	}
}

// refuse answers the messages that arrived before the worker looked up the subscription, with the reason why
// it cannot deliver. Later messages go to a new worker, which repeats the lookup.
func (w *worker) refuse(first []message, err error) {
	var refused *api.Error
	if err != nil {
		refused = w.in.store.APIError(err)
	} else if refused = w.confirm(); refused == nil {
		// confirm leadership, since a newer leader may have created the subscription.
		refused = api.ErrSubscriptionNotFound.With("store %s has no subscription %s; "+
			"create it with write.subscription.create.%s", w.in.store.Name(), w.name, w.name)
	}
	for _, m := range first {
		m.fail(refused)
	}
	w.end(false)
}

func (w *worker) messages() []message {
	w.mu.Lock()
	defer w.mu.Unlock()
	list := w.inbox
	w.inbox = nil
	return list
}

// putBack puts messages back in front of those that have come since.
func (w *worker) putBack(list []message) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inbox = append(list[:len(list):len(list)], w.inbox...)
}

// turn processes the worker's messages and does all other work that is due. An error ends the delivery.
func (w *worker) turn(d *delivery) (failed *api.Error, idle bool) {
	s := w.in.store
	messages := w.messages()
	for i, m := range messages {
		if err := m.do(d, s.Now()); err != nil {
			m.fail(err)
			// The remaining messages may be for a subscription of the same name that was created since.
			w.putBack(messages[i+1:])
			return err, false
		}
	}
	if err := d.renew(s.Now()); err != nil {
		return s.LeaderError(err), false
	}
	d.tick(s.Now())
	if err := d.findErasure(); err != nil {
		return s.LeaderError(err), false
	}
	w.survey(d, s.Now()) // while the fetches still wait, since each may find an event
	subject := d.cfg.DeliverSubject
	d.pushing = subject != "" && w.in.pusher != nil && d.waits() && w.in.pusher.Wanted(s.Name(), subject)
	if d.readable() {
		if err := w.inTurn(d, d.read); err != nil {
			return err, false
		}
	}
	if d.servable() || d.pushable() || d.erasureServable(s.Now()) {
		s.Use()
		if err := w.confirm(); err != nil {
			return err, false
		}
		proven := replica.Proof{Term: w.term, At: time.Now()}
		if err := w.inTurn(d, func() error {
			if err := d.serve(s.Now()); err != nil || !d.pushable() {
				return err
			}
			return w.push(d, proven)
		}); err != nil {
			return err, false
		}
	}
	d.expire(s.Now())
	if p := d.next(); p != nil {
		w.propose(d, p)
	}
	if len(d.deferred) > 0 {
		// Answers forced by EndWaits say nothing about the state, so leadership need not be confirmed.
		if !s.WaitsEnded() {
			if err := w.confirm(); err != nil {
				return err, false
			}
		}
		d.answer(nil)
	}
	d.noteWaiting()
	w.account(d)
	w.quiet.Store(d.idle() && !d.readable())
	w.inFlight.Store(int64(d.flying))
	w.waiting.Store(int64(len(d.fetches)))
	return nil, len(messages)+len(d.fetches) == 0 && d.idle()
}

// push publishes one page of events, so that other work can come between pages.
func (w *worker) push(d *delivery, last replica.Proof) error {
	events, err := d.deliverPage(w.in.store.Now(), &fetch{limit: prefetch}, Unbounded)
	for i := range events {
		if !last.Holds(w.term) { // this process was paused, and another leader may have taken over
			if err := w.confirm(); err != nil {
				return err
			}
			last.At = time.Now()
		}
		if err := w.in.pusher.Push(w.in.store, w.name, w.in.publicID(d.id), &d.cfg, &events[i]); err != nil {
			w.in.store.Log.Warn("an event was not pushed; unless the subscription acknowledges what is delivered, "+
				"it is delivered again later", "subscription", w.name, "position", events[i].Position, "error", err)
		}
	}
	return err
}

// confirm checks that no other leader can have committed entries that this one lacks. Otherwise this leader
// could redeliver events that the other has recorded as acknowledged, and give stale answers.
func (w *worker) confirm() *api.Error {
	if err := w.in.store.Prove(w.ctx, w.term); err != nil {
		return w.gone()
	}
	return nil
}

// propose writes the change. The worker is notified when the change is committed. A subscription has at
// most one change in flight: a worker submits one at a time, and first waits for its predecessor's change.
func (w *worker) propose(d *delivery, p *fsm.SubscriptionProgress) {
	s, change := w.in.store, d.underway
	answered := make(chan struct{})
	// Another worker may have read the state already, and would not know of the change.
	if !w.in.proposes(w, answered) {
		change.answer(0, w.gone())
		return
	}
	p.Time = s.Stamp()
	w.in.submit(p, func(value any, err *api.Error) {
		w.in.answered(w.name, answered)
		// over answers the clients that wait for the change, if the delivery has ended.
		over := func() {
			cursor, _ := value.(uint64)
			change.answer(cursor, err)
		}
		m := message{
			do: func(now *delivery, _ time.Time) *api.Error {
				switch {
				// The message was passed on to this worker's successor, which does not know of the change.
				case now != d:
					over()
				case err == nil:
					d.committed(value.(uint64))
					w.in.sweepAfter(p)
				// The end of the term has one answer for those who do not wait for this change.
				case errors.Is(err, api.ErrNoLeader), errors.Is(err, api.ErrOutcomeUnknown),
					errors.Is(err, api.ErrShuttingDown):
					return w.gone()
				default:
					return err
				}
				return nil
			},
			fail: func(*api.Error) { over() },
		}
		if !w.enqueue(m) {
			over()
		}
	})
}
