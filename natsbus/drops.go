package natsbus

import (
	"cmp"
	"context"
	"errors"
	"math"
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
type drops struct{ *writes }

// dropQuestion asks the config store's leader for the notice of an erasure.
type dropQuestion struct {
	Erasure      configsvc.Erasure      `json:"erasure"`
	Subscription string                 `json:"subscription"`
	Config       api.SubscriptionConfig `json:"config"`         // only its times are set
	Late         bool                   `json:"late,omitempty"` // the consumer began to ask for erasures later
}

// dropAnswer is the zero value if the consumer must ask again later.
type dropAnswer struct {
	Attempt int    `json:"attempt,omitempty"` // if positive, the notice is to be delivered now
	Lease   uint64 `json:"lease,omitempty"`
	Settled bool   `json:"settled,omitempty"` // the notice is not delivered any more
}

// dropVerdict acknowledges a delivery of the notice or, with Nack, rejects it.
type dropVerdict struct {
	configsvc.Addressed
	Lease uint64                       `json:"lease"`
	Nack  *api.SubscriptionNackRequest `json:"nack,omitempty"`
}

func noticeOf(e *configsvc.Erasure, consumer string) configsvc.Addressed {
	return configsvc.Addressed{Store: e.Store, Incarnation: e.Incarnation, Consumer: consumer}
}

func (d drops) serve(b *Bus) error {
	return errors.Join(onQuestion(b, askDrop, d.decide), onQuestion(b, askDropVerdict, d.record))
}

// askConfigLeader is askPeer for the config store's leader.
func askConfigLeader[A any, Q dropQuestion | dropVerdict | holdQuestion](
	n *node, what string, q Q,
) (*A, *api.Error) {
	ctx, cancel := context.WithTimeout(n.ctx, readTimeout+replyTravels)
	defer cancel()
	if s, open := n.backend.Load().Stores.Get(api.ConfigStore); open && s.Seen().Leader != "" {
		return askPeer[A](ctx, n, s.Seen().Leader, what, q)
	}
	return nil, api.ErrNoLeader.With("the store config has no leader, which orders erasures with events")
}

// settle acknowledges or rejects the notice.
func (d drops) settle(asker *server.Asker, name string, v *verdict, nack bool) (done int, _ *api.Error) {
	q := dropVerdict{Lease: max(v.lease, 1)}
	q.Store, q.Incarnation, q.Consumer = v.store, v.incarnation, name
	err := asker.Authorize(api.Subject{Store: v.store, Class: api.ClassWrite, Verb: "subscription.nack", Name: name})
	if nack {
		q.Nack = &v.SubscriptionNackRequest
	} else if err == nil {
		err = asker.Authorize(api.Subject{
			Store: api.ConfigStore, Class: api.ClassWrite, Verb: "erased_ack", Name: v.store,
		})
	}
	if err != nil {
		return 0, err
	}
	counted, err := askConfigLeader[bool](d.node, askDropVerdict, q)
	if err != nil || !*counted {
		return 0, err
	}
	return 1, nil
}

// checkLeading returns once this node's copy of the configuration is up to date, if it leads the config store.
func (d drops) checkLeading(ctx context.Context) *api.Error {
	be := d.backend.Load()
	if err := be.Config.Catchup(ctx, api.ReadOptions{}); err != nil {
		return err
	}
	if s, open := be.Stores.Get(api.ConfigStore); !open || s.Leadership().Role != raftnode.Serving {
		return api.ErrNotLeader.With("node %s does not lead the store config any more; retry", d.name)
	}
	return nil
}

// record runs on the config store's leader.
func (d drops) record(ctx context.Context, v dropVerdict) (done bool, _ *api.Error) {
	if err := d.checkLeading(ctx); err != nil {
		return false, err
	}
	notices := d.backend.Load().Config.Notices
	if v.Nack != nil {
		return notices.Nack(ctx, v.Addressed, v.Lease, v.Nack)
	}
	return notices.Ack(ctx, v.Addressed, v.Lease)
}

// decide runs on the config store's leader.
func (d drops) decide(ctx context.Context, q dropQuestion) (a dropAnswer, _ *api.Error) {
	if err := d.checkLeading(ctx); err != nil {
		return a, err
	}
	config, to := d.backend.Load().Config, noticeOf(&q.Erasure, q.Subscription)
	known := config.Eraser.Standing(to.Store)
	due, err := config.Eraser.IsDue(to)
	last, failed := config.Notices.Of(to.Store, to.Consumer)
	switch err = cmp.Or(err, failed); {
	case err != nil, known.Erasure.Incarnation != to.Incarnation: // a later erasure replaces this one
		return a, err
	case !due:
		return dropAnswer{Settled: true}, nil
	case last.IsPaused(), config.Catalogue.IsRestoring(): // a later store of the name may be yet to come
		return a, nil
	case last.Acked >= to.Incarnation:
		a.Settled, err = config.Notices.Ack(ctx, to, 0)
		return a, err
	}
	// A notice that is never delivered need not wait. But a store that was created after the erasure may be a
	// restored one, whose subscription is about to be deleted.
	early := d.mayBeHeld(&q, known.Erasure.FirstCreated())
	if early && known.Created.After(q.Erasure.Time) {
		return a, nil
	}
	switch overtaken, err := d.isOvertaken(&q, known); {
	case overtaken:
		return dropAnswer{Settled: true}, config.Notices.Overtake(ctx, to, 0)
	case early, err != nil:
		return a, err
	}
	return d.lease(ctx, &q)
}

// lease hands out the notice, unless another consumer has just got it.
//
// A fetch that does not owe the notice may reach a later store of the name at the same moment. It first creates its
// subscription there, and then looks for a lease; see consumerFetch.withoutRaces. This does the two in the other order,
// so at least one sees the other.
func (d drops) lease(ctx context.Context, q *dropQuestion) (a dropAnswer, _ *api.Error) {
	config, to := d.backend.Load().Config, noticeOf(&q.Erasure, q.Subscription)
	n, err := config.Notices.Lease(ctx, to, q.Config)
	if err != nil || n.Lease == 0 {
		return a, err
	}
	switch overtaken, err := d.isOvertaken(q, config.Eraser.Standing(to.Store)); {
	case overtaken:
		return dropAnswer{Settled: true}, config.Notices.Overtake(ctx, to, n.Lease)
	case err != nil:
		// If this fails too, the lease runs out.
		_, _ = config.Notices.Nack(d.ctx, to, n.Lease, &api.SubscriptionNackRequest{Unseen: true})
		return a, err
	}
	return dropAnswer{Attempt: n.Attempts, Lease: n.Lease}, nil
}

// isOvertaken reports whether the consumers may have events of a later store of the name. The notice would
// make them forget those too.
func (d drops) isOvertaken(q *dropQuestion, known configsvc.Standing) (bool, *api.Error) {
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

// mayBeHeld reports whether a consumer may still have an event of the erased stores, the first of which was created at
// the given time.
func (d drops) mayBeHeld(q *dropQuestion, created time.Time) bool {
	e := &q.Erasure
	of := delivery.Origin{Store: e.Store, Incarnation: e.Incarnation, Subscription: q.Subscription}
	found := surveyor{d.node}.survey(d.ctx, orphansQuestion{Origin: of, Position: e.Position}, created)
	return found.HoldsUp(time.Now(), e.Time, time.Duration(q.Config.AckWaitMS)*time.Millisecond)
}
