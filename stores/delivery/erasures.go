package delivery

import (
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// notices is what a delivery remembers in order to deliver erasures. They go out one at a time and in order,
// since an acknowledgement covers all earlier ones. An erasure waits until no consumer can still be working on
// an event of its stream, because that consumer would put the data back.
type notices struct {
	next     *api.Erasure // the oldest that is not acknowledged; nil if there is none, or no consumer has asked
	followed uint64       // the erasures up to this number are known to be acknowledged
	attempts int          // deliveries of next
	again    time.Time    // next is in flight or delayed until then
	lease    uint64       // of next, while it is in flight
	// others is the last survey of what other deliveries have left with consumers. That can only become less, so
	// it is repeated only while it holds next up.
	others    Survey
	surveying bool
	surveyed  time.Time // when the last survey ended
}

// surveyEvery is the pause between the surveys for an erasure that is held up.
const surveyEvery = time.Second

// expireNotices forgets the deliveries that have timed out.
func (d *delivery) expireNotices(now time.Time) {
	if !d.notices.again.After(now) {
		d.notices.again = time.Time{}
	}
	d.leases.expire(now)
}

// wantsErasures reports whether a waiting fetch has asked for erasures.
func (d *delivery) wantsErasures() bool {
	return slices.ContainsFunc(d.fetches, (*fetch).takesErasures)
}

func (f *fetch) takesErasures() bool { return f.erasures }

// findErasure updates which erasure is delivered next.
func (d *delivery) findErasure() error {
	n, machine := &d.notices, d.events.stateMachine()
	last := machine.Gone().Erasures
	if last <= n.followed || n.next == nil && !d.wantsErasures() {
		return nil
	}
	list, _, err := machine.Erasures(fsm.ErasureQuery{Subscription: d.name, Limit: 1})
	switch {
	case err != nil:
	case len(list) == 0:
		n.next, n.followed, n.again, n.lease = nil, last, time.Time{}, 0
	case n.next == nil || n.next.Number != list[0].Number:
		n.next, n.attempts, n.again, n.lease = &list[0], 0, time.Time{}, 0
	}
	return err
}

// erasureDue returns when the next erasure can be delivered or surveyed, unless consumers settle events earlier. It
// returns the zero time if there is none, or no fetch waits for it.
func (d *delivery) erasureDue(now time.Time) time.Time {
	n := &d.notices
	if n.next == nil || !d.wantsErasures() {
		return time.Time{}
	}
	bounds := []time.Time{now, n.again, d.leases.lostUntil(n.next)}
	if n.surveying {
		bounds = append(bounds, now.Add(surveyEvery))
	} else if d.othersHoldUp() {
		bounds = append(bounds, n.surveyed.Add(surveyEvery))
	}
	for _, it := range d.timers.items {
		if it.state == itemFlies && api.StreamHash(it.stream) == n.next.Hash {
			bounds = append(bounds, it.at)
		}
	}
	return slices.MaxFunc(bounds, time.Time.Compare)
}

// erasureServable reports whether a fetch waits for an erasure that may be delivered.
func (d *delivery) erasureServable(now time.Time) bool {
	return d.erasureDue(now).Equal(now) && !d.othersHoldUp()
}

// othersHoldUp reports whether a consumer may have an event of the next erasure's stream from another delivery.
func (d *delivery) othersHoldUp() bool {
	return d.notices.others.HoldsUp(dueTime(d.events.stamp()), d.notices.next.Time, d.ackWait())
}

// survey asks the nodes in the background, if only other deliveries may hold the next erasure up.
func (w *worker) survey(d *delivery, now time.Time) {
	if !d.erasureDue(now).Equal(now) || !d.othersHoldUp() {
		return
	}
	d.notices.surveying = true
	own, elected := d.leases.first, w.elected.at
	w.in.wg.Go(func() { // ends with the nodes' answers, or with the term
		found := w.memory.Survey(w.ctx, w.origin(), own)
		if found.Forgotten.After(elected) { // no other node has delivered since
			found.Forgotten = elected
		}
		w.enqueue(message{fail: func(*api.Error) {}, do: func(present *delivery, now time.Time) *api.Error {
			if n := &present.notices; present == d { // and not that of the worker's successor
				n.others, n.surveying, n.surveyed = found, false, now
			}
			return nil
		}})
	})
}

// serveErasure gives the next erasure to the first fetch that has asked for erasures, if it may be delivered.
func (d *delivery) serveErasure(now time.Time) {
	for n := &d.notices; d.erasureServable(now); {
		i := slices.IndexFunc(d.fetches, (*fetch).takesErasures)
		f := d.fetches[i]
		d.fetches = slices.Delete(d.fetches, i, i+1)
		if f.window != nil && f.window() == 0 {
			f.done(nil, d.lag(), nil)
			continue
		}
		n.attempts, n.again, n.lease = n.attempts+1, now.Add(d.ackWait()), d.leases.next()
		d.reach.extend(reach{erasure: n.next.Number})
		f.done([]api.DeliveredEvent{{Event: n.next.Event(), Attempt: n.attempts, Erasure: n.next.Number}}, d.lag(), nil)
	}
}

// nackErasure schedules the next delivery of an erasure. It returns 1 if the erasure was in flight, otherwise 0.
func (d *delivery) nackErasure(now time.Time, r *api.SubscriptionNackRequest) int {
	n := &d.notices
	if n.next == nil || n.next.Number != r.Erasure || n.attempts == 0 || len(r.Leases) > 0 && r.Leases[0] != n.lease {
		return 0
	}
	n.again, n.lease = now.Add(r.Redelivery(&d.cfg, n.attempts)), 0
	if r.Unseen {
		n.attempts--
	}
	return 1
}

// ackErasure records that the erasures up to r.Erasure are being acknowledged, whether or not the delivery lives to
// see the commit. It returns 1 if one of them was owed, otherwise 0.
func (d *delivery) ackErasure(r *api.SubscriptionAckRequest) int {
	n := &d.notices
	if r.Erasure <= n.followed || n.next != nil && r.Erasure < n.next.Number {
		return 0
	}
	if n.lease != 0 && len(r.Leases) > 0 && r.Leases[0] != n.lease { // another consumer has it
		d.leases.lose(Held{Lease: n.lease}, "", n.again)
	}
	n.lease = 0
	return 1
}

func (d *delivery) ackWait() time.Duration { return time.Duration(d.cfg.AckWaitMS) * time.Millisecond }
