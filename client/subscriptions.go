package client

import (
	"context"
	"errors"
	"iter"
	"sync/atomic"

	"github.com/quorate/quorate/api"
)

// Subscriptions is a durable subscription of one name in every store of a pattern. Any number of
// processes may consume it. Set the fields before Messages is called.
type Subscriptions struct {
	// Erasures makes Messages also yield notices of data that the consumer must delete. Each is repeated
	// until it is acknowledged:
	//
	//   - api.ErasedType, for an erased stream; see api.Erasure.Event.
	//   - api.DroppedType, for an erased store; see api.StoreErasure.Event. It comes before the events of a
	//     new store of the name. A store that is only deleted gets no notice, since it may be restored with
	//     its subscriptions.
	//
	// Their position is 0, and they cannot be parked. With Erasures, the subscription is listed as a follower
	// in the proofs of erasures.
	Erasures bool
	// Prepare creates or updates a store's subscription before this process first fetches from that store. It
	// may be called from any goroutine, and an error from it blocks only that store. If Prepare is nil, the
	// subscription gets the config that was passed to Across.Subscription.
	Prepare func(ctx context.Context, store *Store) error
	// OnStuck is as in Views.
	OnStuck func(store string, err error)

	across  *Across
	name    string
	config  api.SubscriptionConfig
	tracker atomic.Pointer[tracker[consumed]]
}

// Subscription returns a handle on the subscription of that name in each store. It sends no request.
//
// A store gets the subscription once it has events, which wakes the store once. An existing subscription with
// another config is updated when it next has work. The config cannot have After, FromEnd or DeliverSubject;
// to leave out old events, give it a FromTime.
func (a *Across) Subscription(name string, config api.SubscriptionConfig) *Subscriptions {
	return &Subscriptions{across: a, name: name, config: config}
}

// Name returns the subscription's name.
func (p *Subscriptions) Name() string { return p.name }

// Status returns the progress of the latest loop over Messages. It sends no request.
func (p *Subscriptions) Status() AcrossStatus { return p.tracker.Load().Status() }

// Stuck lists the stores from which the latest loop over Messages cannot fetch, in name order.
func (p *Subscriptions) Stuck() []StuckStore { return p.tracker.Load().Stuck() }

// Messages is like Subscription.Messages, for all stores. Message.Store returns the store of an event. Stores
// take turns, with a quarter of a batch each. An error of one store does not end the loop: that store is
// stuck, and is tried again.
func (p *Subscriptions) Messages(ctx context.Context, o ConsumeOptions) iter.Seq2[*Message, error] {
	return func(yield func(*Message, error) bool) {
		if err := p.check(); err != nil {
			yield(nil, err)
			return
		}
		run, cancel := context.WithCancel(ctx)
		j := newConsumeJob(run, p, o.withDefaults())
		p.tracker.Store(j.t)
		var ended error
		go func() { // ends when the context run is cancelled
			ended = j.t.run(run, true)
			close(j.messages)
		}()
		defer func() {
			cancel()
			for m := range j.messages {
				m.Release()
			}
			j.end()
		}()
		for m := range j.messages {
			if !yield(m, nil) {
				return
			}
		}
		j.t.change(func() { j.t.status.Err = ended })
		yield(nil, ended)
	}
}

func (p *Subscriptions) check() error {
	c := p.config
	if err := api.CheckSubscriptionName(p.name); err != nil {
		return err
	}
	if c.After > 0 || c.FromEnd || c.DeliverSubject != "" {
		return api.ErrBadRequest.With("a subscription for a pattern of stores cannot have after, " +
			"from_end or deliver_subject; to leave out old events, give it from_time")
	}
	if err := c.Complete(p.across.client.subjects.Prefix); err != nil {
		return err
	}
	return nil
}

// prepare gives the store's subscription the config.
func (p *Subscriptions) prepare(ctx context.Context, store *Store) error {
	if p.Prepare != nil {
		return p.Prepare(ctx, store)
	}
	sub, c := store.Subscription(p.name), p.config
	_, err := sub.Create(ctx, c)
	if !errors.Is(err, api.ErrSubscriptionExists) {
		return err
	}
	if c.Query == nil {
		c.Query = &api.Query{All: true}
	}
	_, err = sub.Update(ctx, api.SubscriptionUpdateRequest{
		Query: c.Query, AckWaitMS: &c.AckWaitMS, MaxInFlight: &c.MaxInFlight,
		MaxAttempts: &c.MaxAttempts, BackoffMS: &c.BackoffMS, MaxBackoffMS: &c.MaxBackoffMS, Ordered: &c.Ordered,
		Ack: &c.Ack, Description: &c.Description,
	})
	return err
}
