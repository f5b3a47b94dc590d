package delivery

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/stores/fsm"
)

// A sweep removes parked and postponed events from their subscriptions once the events are deleted from the
// store. The leader drops or acknowledges them with the commands that a client would send. Applying a
// delete does not touch them, so it stays cheap, and behaves identically in every release.

// sweepRest is the pause between sweeps, as a multiple of the time that the last sweep spent searching. In
// a store with max_count, events are deleted all the time.
const sweepRest = 50

// sweepAgain is the minimum pause after a sweep that failed because the store was overloaded.
const sweepAgain = 5 * time.Second

// sweep starts a sweep if events were deleted since the last one began. It does not block.
func (x *dispatcher) sweep() {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.sweepLocked()
}

func (x *dispatcher) sweepLocked() {
	if x.term == 0 || x.sweeping || !x.store.Machine.MayHaveSubscriptions() {
		return
	}
	last, ctx := x.store.Machine.Gone().Last(), x.ctx
	if last <= x.swept {
		return
	}
	x.swept, x.sweeping = last, true
	x.wg.Go(func() { // ends after the sweep and the pause that follows it, or with the term
		searched, err := x.forgetGone(ctx)
		rest := sweepRest * searched
		again := errors.Is(err, api.ErrOverloaded) || errors.Is(err, api.ErrDiskBehind)
		if again {
			rest = max(rest, sweepAgain)
		} else if err != nil {
			x.store.Log.Debug("events that are gone stay parked or postponed for now", "error", err)
		}
		_ = watch.Pause(ctx, rest)
		x.mu.Lock()
		defer x.mu.Unlock()
		x.sweeping = false
		if again {
			x.swept = 0
		}
		x.sweepLocked()
	})
}

// sweepAfter starts a sweep if a committed change has parked or postponed an event that was already deleted.
func (x *dispatcher) sweepAfter(p *fsm.SubscriptionProgress) {
	var positions []uint64
	for _, e := range p.Parked {
		positions = append(positions, e.Position)
	}
	for _, e := range p.Postponed {
		positions = append(positions, e.Position)
	}
	if gone, _ := x.store.Machine.GoneAmong(positions); len(gone) > 0 {
		x.mu.Lock()
		defer x.mu.Unlock()
		x.swept = 0
		x.sweepLocked()
	}
}

// forgetGone performs one sweep. It returns the time spent searching, excluding writes.
func (s *Service) forgetGone(ctx context.Context) (searched time.Duration, err error) {
	began := time.Now()
	subs, _, err := s.replica.Machine.Subscriptions()
	searched = time.Since(began)
	forget := func(sub *fsm.Subscription, postponed bool) error {
		for after := uint64(0); ctx.Err() == nil; {
			began := time.Now()
			gone, next, err := s.replica.Machine.GoneAside(sub.Name, postponed, after)
			searched += time.Since(began)
			if len(gone) > 0 && err == nil {
				err = s.forgetAside(ctx, sub, postponed, gone)
			}
			after = next
			if next == 0 || err != nil {
				return err
			}
		}
		return ctx.Err()
	}
	for i := range subs {
		if subs[i].Parked > 0 {
			err = errors.Join(err, forget(&subs[i], false))
		}
		if subs[i].Postponed > 0 {
			err = errors.Join(err, forget(&subs[i], true))
		}
	}
	return searched, err
}

// forgetAside drops parked events or acknowledges postponed ones, and waits until that is committed.
func (s *Service) forgetAside(ctx context.Context, sub *fsm.Subscription, postponed bool, positions []uint64) error {
	result := make(chan *api.Error, 1)
	done := func(_ any, err *api.Error) { result <- err }
	var err *api.Error
	if postponed {
		s.notifyWorker(sub.Name, func(d *delivery) *api.Error { d.loseSight(positions...); return nil })
		ack := api.SubscriptionAckRequest{ID: s.dispatcher.publicID(sub.ID), Positions: positions}
		err = s.AckSubscription(sub.Name, ack, done)
	} else {
		err = s.unpark(sub.Name, "", positions, true, done)
	}
	if err == nil {
		select {
		case err = <-result:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	if err != nil {
		return err
	}
	return nil
}

// freeGone ends the delay of held events that were deleted from the store, if consumers wait for their places.
func (d *delivery) freeGone(now time.Time) error {
	machine := d.events.stateMachine()
	if d.capacity() > 0 || len(d.fetches) == 0 && !d.pushing || machine.Gone().Last() == d.heldAt {
		return nil
	}
	d.heldAt = machine.Gone().Last()
	var held []uint64
	for _, it := range d.timers.items {
		if it.state == itemHeld {
			held = append(held, it.position)
		}
	}
	gone, err := machine.GoneAmong(held)
	for _, position := range gone {
		d.redeliver(d.items[position], now, 0)
	}
	return err
}
