package natsbus

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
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
	leases map[delivery.Origin]*lease
	swept  time.Time
}

// lease is a notice that is in flight or delayed.
type lease struct {
	attempts int
	until    time.Time
	config   api.SubscriptionConfig
}

const (
	orphansWait = time.Second // for a node's answer about its orphans
	leaseKept   = time.Hour   // after a lease has ended, only to count the attempts
)

// dropQuestion asks the config store's leader for the notice of an erasure or, with Nack, returns it.
type dropQuestion struct {
	Erasure      configsvc.Erasure            `json:"erasure"`
	Subscription string                       `json:"subscription"`
	Config       api.SubscriptionConfig       `json:"config"` // only its times are set
	Nack         *api.SubscriptionNackRequest `json:"nack,omitempty"`
}

func (q *dropQuestion) origin() delivery.Origin {
	return delivery.Origin{Store: q.Erasure.Store, Incarnation: q.Erasure.Incarnation, Subscription: q.Subscription}
}

// dropAnswer is the zero value if the consumer must ask again later.
type dropAnswer struct {
	Attempt int  `json:"attempt,omitempty"` // if positive, the notice is to be delivered now
	Settled bool `json:"settled,omitempty"` // the notice is not delivered any more
}

// orphansQuestion asks a node for the delivery.Orphans of a store that is gone.
type orphansQuestion struct {
	delivery.Origin
	Position uint64   `json:"position,omitempty"` // the node first applies the configuration up to here
	Settled  []uint64 `json:"settled,omitempty"`
}

type orphansAnswer struct {
	Left    time.Duration `json:"left,omitempty"`
	Started time.Time     `json:"started"` // the node knows nothing of what it has delivered before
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

// settle acknowledges or rejects the notice.
func (d *drops) settle(asker *server.Asker, name string, v *verdict, nack bool) (done int, err *api.Error) {
	if !nack {
		_, err = askInner[api.StoreErasedAckResponse](d.writes, asker, api.ConfigStore, "erased_ack", v.store,
			api.StoreErasedAckRequest{Follower: name, Incarnation: v.incarnation})
	} else if err = asker.Authorize(api.Subject{
		Store: v.store, Class: api.ClassWrite, Verb: "subscription.nack", Name: name,
	}); err == nil {
		q := dropQuestion{Subscription: name, Nack: &v.SubscriptionNackRequest}
		q.Erasure.Store, q.Erasure.Incarnation = v.store, v.incarnation
		_, err = d.ask(q)
	}
	if err != nil {
		return 0, err
	}
	return 1, nil
}

// decide runs on the config store's leader.
func (d *drops) decide(ctx context.Context, q dropQuestion) (a dropAnswer, _ *api.Error) {
	be := d.backend.Load()
	if err := be.Config.Catchup(ctx, api.ReadOptions{}); err != nil {
		return a, err
	}
	if s, open := be.Stores.Get(api.ConfigStore); !open || s.Leadership().Role != raftnode.Serving {
		return a, api.ErrNotLeader.With("node %s does not lead the store config any more; retry", d.name)
	}
	known := be.Config.Eraser.Standing(q.Erasure.Store)
	due, err := be.Config.Eraser.IsDue(q.Erasure.StoreErasure, q.Subscription)
	switch {
	case err != nil, known.Erasure.Incarnation != q.Erasure.Incarnation: // a later erasure replaces this one
		return a, err
	case !due:
		return dropAnswer{Settled: true}, nil
	case q.Nack != nil:
		d.giveBack(&q)
		return a, nil
	case d.isLeased(&q):
		return a, nil
	}
	// A notice that is never delivered need not wait for orphans. But a store that was created after the erasure
	// may be a restored one, whose subscription is about to be deleted.
	early := d.mayHaveOrphans(&q)
	if early && known.Created.After(q.Erasure.Time) {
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
	return dropAnswer{Attempt: d.lease(&q)}, nil
}

// isOvertaken reports whether the consumers may have events of a later store of the name. The notice would
// make them forget those too.
func (d *drops) isOvertaken(q *dropQuestion, known configsvc.Standing) (bool, *api.Error) {
	if known.Incarnation == q.Erasure.Incarnation {
		return false, nil
	}
	if !known.Exists { // it cannot be asked, and may be restored with its subscription
		return known.Created.Before(q.Erasure.Time), nil
	}
	// A nack of no delivery changes nothing, and the store's leader answers it from confirmed state.
	_, err := askInner[api.SubscriptionAckResponse](d.writes, server.NoUser, q.Erasure.Store, "subscription.nack",
		q.Subscription, api.SubscriptionNackRequest{Positions: []uint64{math.MaxInt64}, Attempts: []int{1}})
	if errors.Is(err, api.ErrSubscriptionNotFound) {
		return false, nil
	}
	return err == nil, err
}

// mayHaveOrphans reports whether a consumer may still have an event of the erased store. Deliveries that no
// node remembers began before the erasure, and before their node's restart.
func (d *drops) mayHaveOrphans(q *dropQuestion) bool {
	e, ackWait := &q.Erasure, time.Duration(q.Config.AckWaitMS)*time.Millisecond
	for _, a := range d.orphansOf(orphansQuestion{Origin: q.origin(), Position: e.Position}) {
		forgotten := time.Since(e.Time) < ackWait
		if a != nil {
			forgotten = forgotten && a.Started.After(e.Created) && time.Since(a.Started) < ackWait
		}
		if forgotten || a != nil && a.Left > 0 {
			return true
		}
	}
	return false
}

// orphansOf asks all nodes that may have led the store. An answer is nil if its node has given none.
func (d *drops) orphansOf(q orphansQuestion) []*orphansAnswer {
	ctx, cancel := context.WithTimeout(d.ctx, orphansWait)
	defer cancel()
	voters := d.backend.Load().Directory.Voters()
	answers := make([]*orphansAnswer, len(voters))
	var asking sync.WaitGroup
	for i, id := range voters {
		asking.Go(func() { // ends with ctx
			if a, err := askPeer[orphansAnswer](ctx, d.node, id, askOrphans, q); err == nil {
				answers[i] = a
			}
		})
	}
	asking.Wait()
	return answers
}

func (d *drops) onOrphans(ctx context.Context, q orphansQuestion) (orphansAnswer, *api.Error) {
	config := d.backend.Load().Config
	err := config.AwaitConverged(ctx, max(q.Position, config.Version())) // the store's deliveries have ended
	d.orphans.Settle(q.Origin, q.Settled)
	return orphansAnswer{d.orphans.Left(q.Origin), d.started}, err
}

func (d *drops) isLeased(q *dropQuestion) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	l := d.leases[q.origin()]
	return l != nil && l.until.After(time.Now())
}

// lease returns the number of the attempt, or 0 if another consumer has just got the notice.
func (d *drops) lease(q *dropQuestion) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	now := time.Now()
	if now.Sub(d.swept) > leaseKept {
		d.swept = now
		maps.DeleteFunc(d.leases, func(_ delivery.Origin, l *lease) bool { return now.Sub(l.until) > leaseKept })
	}
	l := cmp.Or(d.leases[q.origin()], new(lease))
	if l.until.After(now) {
		return 0
	}
	l.attempts, l.until, l.config = l.attempts+1, now.Add(time.Duration(q.Config.AckWaitMS)*time.Millisecond), q.Config
	d.leases[q.origin()] = l
	return l.attempts
}

func (d *drops) giveBack(q *dropQuestion) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if l := d.leases[q.origin()]; l != nil && l.attempts > 0 {
		l.until = time.Now().Add(q.Nack.Redelivery(&l.config, l.attempts))
		if q.Nack.Unseen {
			l.attempts--
		}
	}
}
