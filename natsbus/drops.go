package natsbus

import (
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/delivery"
)

// drops delivers the erasures of stores to consumers, as a store's leader does with its events. The store is
// gone, so the config store's leader decides. It hands a notice to one consumer at a time, and only when no
// consumer can still be working on an event of the store.
type drops struct {
	*writes
	mu     sync.Mutex // guards leases
	leases map[delivery.Origin]lease
	swept  time.Time
}

// lease is a notice that is in flight or delayed.
type lease struct {
	id       uint64 // when it runs out, in Unix microseconds; 0 while the notice is delayed
	acked    uint64 // an earlier delivery of this incarnation's notice was acknowledged while this one was in flight
	attempts int
	until    time.Time
	config   api.SubscriptionConfig
}

const (
	ackTravels = time.Second // for an acknowledgement to be written
	leaseKept  = time.Hour   // after a lease has ended, only to count the attempts
)

// dropQuestion asks the config store's leader for the notice of an erasure. With a Lease, it returns the notice
// instead or, without Nack, asks whether it may be acknowledged.
type dropQuestion struct {
	Erasure      configsvc.Erasure            `json:"erasure"`
	Subscription string                       `json:"subscription"`
	Config       api.SubscriptionConfig       `json:"config"`         // only its times are set
	Late         bool                         `json:"late,omitempty"` // the consumer has begun to ask for erasures after this one
	Lease        uint64                       `json:"lease,omitempty"`
	Nack         *api.SubscriptionNackRequest `json:"nack,omitempty"`
}

func (q *dropQuestion) origin() delivery.Origin {
	return delivery.Origin{Store: q.Erasure.Store, Incarnation: q.Erasure.Incarnation, Subscription: q.Subscription}
}

// dropAnswer is the zero value if the consumer must ask again later.
type dropAnswer struct {
	Attempt int    `json:"attempt,omitempty"` // if positive, the notice is to be delivered now
	Lease   uint64 `json:"lease,omitempty"`   // the lease that the consumer has
	Settled bool   `json:"settled,omitempty"` // the notice is not delivered any more
}

func (d *drops) serve(b *Bus) error {
	return errors.Join(onQuestion(b, askDrop, d.decide), onQuestion(b, askOrphans, d.onOrphans))
}

func (d *drops) ask(q dropQuestion) (*dropAnswer, *api.Error) {
	ctx, cancel := context.WithTimeout(d.ctx, readTimeout+replyTravels)
	defer cancel()
	if s, open := d.backend.Load().Stores.Get(api.ConfigStore); open && s.Seen().Leader != "" {
		return askPeer[dropAnswer](ctx, d.node, s.Seen().Leader, askDrop, q)
	}
	return nil, api.ErrNoLeader.With("the store config has no leader, which delivers the erasure of store %s",
		q.Erasure.Store)
}

// settle acknowledges or rejects the notice. While a later delivery of it is in flight, an ack counts only once
// that has ended: the events of a new store of the name would race with the consumer that is still forgetting.
func (d *drops) settle(asker *server.Asker, name string, v *verdict, nack bool) (done int, _ *api.Error) {
	if err := asker.Authorize(api.Subject{
		Store: v.store, Class: api.ClassWrite, Verb: "subscription.nack", Name: name,
	}); err != nil {
		return 0, err
	}
	q := dropQuestion{Subscription: name, Lease: max(v.lease, 1)}
	q.Erasure.Store, q.Erasure.Incarnation = v.store, v.incarnation
	if nack {
		q.Nack = &v.SubscriptionNackRequest
	}
	a, err := d.ask(q)
	if err != nil || a.Lease != q.Lease {
		return 0, err
	}
	if !nack && !a.Settled {
		if err := d.ack(asker, q.origin()); err != nil {
			return 0, err
		}
	}
	return 1, nil
}

func (d *drops) ack(asker *server.Asker, of delivery.Origin) *api.Error {
	_, err := askInner[api.StoreErasedAckResponse](d.writes, asker, api.ConfigStore, "erased_ack", of.Store,
		api.StoreErasedAckRequest{Follower: of.Subscription, Incarnation: of.Incarnation})
	return err
}

// decide runs on the config store's leader.
func (d *drops) decide(ctx context.Context, q dropQuestion) (a dropAnswer, _ *api.Error) {
	be := d.backend.Load()
	if err := be.Config.Catchup(ctx, api.ReadOptions{}); err != nil {
		return a, err
	}
	s, open := be.Stores.Get(api.ConfigStore)
	if !open || s.Leadership().Role != raftnode.Serving {
		return a, api.ErrNotLeader.With("node %s does not lead the store config any more; retry", d.name)
	}
	known := be.Config.Eraser.Standing(q.Erasure.Store)
	ofView := be.Config.Eraser.IsOfView(q.Erasure.Store, q.Subscription)
	if q.Lease != 0 {
		a = d.takeBack(&q, s.Leadership().Since)
		if a.Settled = ofView && a.Lease == q.Lease && q.Nack == nil; a.Settled {
			q.Erasure.Incarnation = min(q.Erasure.Incarnation, known.Erasure.Incarnation) // it comes from a receipt
			return a, be.Config.Eraser.Overtake(ctx, q.Erasure.StoreErasure, q.Subscription)
		}
		return a, nil
	}
	due, err := be.Config.Eraser.IsDue(q.Erasure.StoreErasure, q.Subscription)
	switch l := d.leaseOf(q.origin()); {
	case err != nil, known.Erasure.Incarnation != q.Erasure.Incarnation: // a later erasure replaces this one
		return a, err
	case !due:
		return dropAnswer{Settled: true}, nil
	case l.until.After(time.Now()):
		return a, nil
	case l.acked >= q.Erasure.Incarnation && ofView:
		return dropAnswer{Settled: true}, be.Config.Eraser.Overtake(ctx, q.Erasure.StoreErasure, q.Subscription)
	case l.acked >= q.Erasure.Incarnation:
		return dropAnswer{Settled: true}, d.ack(server.NoUser, q.origin())
	}
	// A notice that is never delivered need not wait. But a store that was created after the erasure may be a
	// restored one, whose subscription is about to be deleted, and an earlier leader may have delivered the notice.
	early, leased := d.mayBeHeld(&q, known.Erasure.FirstCreated(), s.Leadership().Since)
	if leased || early && known.Created.After(q.Erasure.Time) {
		return a, nil
	}
	switch overtaken, err := d.isOvertaken(&q, known); {
	case err != nil:
		return a, err
	case overtaken:
		return dropAnswer{Settled: true}, be.Config.Eraser.Overtake(ctx, q.Erasure.StoreErasure, q.Subscription)
	case early:
		return a, nil
	}
	return d.lease(&q), nil
}

// isOvertaken reports whether the consumers may have events of a later store of the name. The notice would
// make them forget those too.
func (d *drops) isOvertaken(q *dropQuestion, known configsvc.Standing) (bool, *api.Error) {
	if known.Incarnation == q.Erasure.Incarnation {
		return false, nil
	}
	// A deleted store cannot be asked, and may be restored with its subscription.
	if overtaken := !known.Deleted.IsZero() && (q.Late || known.Deleted.Before(q.Erasure.Time)); overtaken ||
		!known.Exists {
		return overtaken, nil
	}
	return d.hasSubscription(q.Erasure.Store, q.Subscription)
}

// hasSubscription asks the store's leader. A nack of no delivery changes nothing, and is answered from confirmed
// state.
func (ws *writes) hasSubscription(store, name string) (bool, *api.Error) {
	_, err := askInner[api.SubscriptionAckResponse](ws, server.NoUser, store, "subscription.nack", name,
		api.SubscriptionNackRequest{Positions: []uint64{math.MaxInt64}, Attempts: []int{1}})
	if errors.Is(err, api.ErrSubscriptionNotFound) {
		return false, nil
	}
	return err == nil, err
}

// mayBeHeld reports whether a consumer may still have an event of the erased store, or its notice from an earlier
// leader of the config store. Events were delivered only before the erasure, and notices only between that and this
// leader's election. leased reports that a node knows of such a notice.
func (d *drops) mayBeHeld(q *dropQuestion, created, elected time.Time) (may, leased bool) {
	e := &q.Erasure
	found := surveyor{d.node}.survey(d.ctx, orphansQuestion{Origin: q.origin(), Position: e.Position}, created)
	last := slices.MaxFunc([]time.Time{e.Time, elected}, time.Time.Compare)
	leased = len(found.leases) > 0
	return leased || found.HoldsUp(time.Now(), last, time.Duration(q.Config.AckWaitMS)*time.Millisecond), leased
}

func (d *drops) onOrphans(ctx context.Context, q orphansQuestion) (orphansAnswer, *api.Error) {
	d.orphans.Settle(q.Origin, q.Settled)
	err := d.backend.Load().Config.AwaitConverged(ctx, q.Position) // the store's deliveries have ended
	a := orphansAnswer{
		Held: d.orphans.Has(q.Origin, q.Except), Notice: d.orphans.HasNotice(q.Origin), Started: d.started,
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.leases[leaseKey(q.Origin)]; l.id != 0 && l.until.After(time.Now()) {
		if a.Lease = l.id; l.id == q.Returned {
			l.id, l.until = 0, time.Now()
			d.leases[leaseKey(q.Origin)] = l
		}
	}
	return a, err
}

// leaseKey leaves out the incarnation, so that the notice of a later erasure waits for an earlier one in flight.
func leaseKey(o delivery.Origin) delivery.Origin {
	o.Incarnation = 0
	return o
}

func (d *drops) leaseOf(o delivery.Origin) lease {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.leases[leaseKey(o)]
}

// lease hands out the notice, unless another consumer has just got it.
func (d *drops) lease(q *dropQuestion) dropAnswer {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if now.Sub(d.swept) > leaseKept {
		d.swept = now
		maps.DeleteFunc(d.leases, func(_ delivery.Origin, l lease) bool { return now.Sub(l.until) > leaseKept })
	}
	l := d.leases[leaseKey(q.origin())]
	if l.until.After(now) {
		return dropAnswer{}
	}
	until := now.Add(time.Duration(q.Config.AckWaitMS) * time.Millisecond)
	l = lease{id: uint64(until.UnixMicro()), attempts: l.attempts + 1, until: until, config: q.Config}
	d.leases[leaseKey(q.origin())] = l
	return dropAnswer{Attempt: l.attempts, Lease: l.id}
}

// takeBack ends the question's lease, unless another one is running. After an ack, it keeps the notice from
// being delivered while that is written.
func (d *drops) takeBack(q *dropQuestion, elected time.Time) dropAnswer {
	asked := orphansQuestion{Origin: q.origin()}
	if d.leaseOf(q.origin()).id != q.Lease {
		asked.Returned = q.Lease
	}
	ends := time.UnixMicro(int64(q.Lease))
	found := surveyor{d.node}.survey(d.ctx, asked, ends)
	// If the lease ran out under another leader, it may have a successor that this leader cannot learn of.
	other := slices.ContainsFunc(found.leases, func(id uint64) bool { return id != q.Lease }) ||
		elected.After(ends) && !found.Forgotten.IsZero()
	d.mu.Lock()
	defer d.mu.Unlock()
	l, now := d.leases[leaseKey(q.origin())], time.Now()
	switch running := l.id != 0 && l.id != q.Lease && l.until.After(now); {
	case running && q.Nack == nil:
		l.acked = max(l.acked, q.Erasure.Incarnation)
		d.leases[leaseKey(q.origin())] = l
		fallthrough
	case running, other:
		return dropAnswer{}
	case q.Nack == nil:
		l.until, l.attempts = now.Add(ackTravels), 0
	case l.id == q.Lease:
		l.until = now.Add(q.Nack.Redelivery(&l.config, l.attempts))
		if q.Nack.Unseen {
			l.attempts--
		}
	}
	l.id = 0
	d.leases[leaseKey(q.origin())] = l
	return dropAnswer{Lease: q.Lease}
}
