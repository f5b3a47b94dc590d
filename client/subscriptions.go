package client

import (
	"cmp"
	"context"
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
	// Adjust is like Prepare, but need only update an existing subscription, and may return
	// api.ErrSubscriptionNotFound. A store that has none then gets it with that config, even if the store is
	// full. If that config has a Query, all stores get it regardless. Set one of the two at most.
	Adjust func(ctx context.Context, store *Store) error
	// OnStuck is as in Views.
	OnStuck func(store string, err error)

	across *Across
	name   string
	config api.SubscriptionConfig
	latest atomic.Pointer[fetcher]
}

// Subscription returns a handle on the subscription of that name in each store. It sends no request.
//
// The cluster knows the consumer as a follower from its first fetch on; see Client.Followers.
//
// A store gets the subscription once it has events, which wakes the store once. An existing subscription with
// another config is updated when it next has work. While two versions of a consumer with different queries run, only
// the one that has appeared later gets events. The config cannot have After, FromEnd or DeliverSubject; to leave
// out old events, give it a FromTime.
func (a *Across) Subscription(name string, config api.SubscriptionConfig) *Subscriptions {
	return &Subscriptions{across: a, name: name, config: config}
}

// Name returns the subscription's name.
func (p *Subscriptions) Name() string { return p.name }

// Status returns the progress of the latest loop over Messages. It sends no request.
func (p *Subscriptions) Status() AcrossStatus { return p.latest.Load().Status() }

// Stuck lists the stores from which the latest loop over Messages cannot fetch, in name order.
func (p *Subscriptions) Stuck() []StuckStore { return p.latest.Load().Stuck() }

// Messages is like Subscription.Messages, for all stores. Message.Store returns the store of an event. Stores
// take turns. An error of one store does not end the loop: that store is stuck, and is tried again.
func (p *Subscriptions) Messages(ctx context.Context, o ConsumeOptions) iter.Seq2[*Message, error] {
	o.Erasures = o.Erasures || p.Erasures
	return p.consume(ctx, o, api.FetchRequest{
		Stores: p.across.pattern, Config: new(p.config), OnlyExisting: p.Prepare != nil, KeepExisting: true,
		SetQuery: p.Adjust == nil || p.config.Query != nil,
	}, false)
}

// consume is the loop over Client.Fetch. If alone is set, an error of the one store ends it.
func (p *Subscriptions) consume(
	ctx context.Context, o ConsumeOptions, r api.FetchRequest, alone bool,
) iter.Seq2[*Message, error] {
	return func(yield func(*Message, error) bool) {
		r.Erasures = o.Erasures
		checked := r
		if r.Config != nil {
			checked.Config = new(*r.Config)
		}
		err := cmp.Or(api.CheckSubscriptionName(p.name), checked.Complete(p.across.client.subjects.Prefix))
		if err != nil {
			yield(nil, err)
			return
		}
		run, cancel := context.WithCancelCause(ctx)
		f := &fetcher{
			Subscriptions: p, run: run, cancel: cancel, request: r, alone: alone,
			stuck: map[string]StuckStore{}, stores: map[string]*fetched{}, excepted: map[string]*fetched{},
		}
		p.latest.Store(f)
		c := &consumer{source: f, name: p.name, o: o, cancel: cancel}
		c.run(run, yield)
		if !alone { // the fetch of one store may wait for long, and releases its events by itself
			c.fetching.Wait()
		}
		f.work.Wait(context.WithoutCancel(ctx))
		f.end(ctx)
		f.change(func() { f.status.Err = context.Cause(run) })
	}
}
