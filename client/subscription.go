package client

import (
	"context"
	"iter"
	"time"

	"github.com/quorate/quorate/api"
)

// Subscription is a handle on a durable subscription of a store. The cluster remembers which events were
// acknowledged, and concurrent consumers divide the events among them. It is safe for concurrent use.
type Subscription struct {
	store *Store
	name  string
}

// Subscription returns a handle on the subscription. It sends no request.
func (s *Store) Subscription(name string) *Subscription { return &Subscription{s, name} }

// Subscriptions lists the store's subscriptions in name order.
func (s *Store) Subscriptions(ctx context.Context) ([]api.SubscriptionInfo, error) {
	res, err := call[api.SubscriptionsResponse](ctx, s.client,
		request{subject: s.client.subjects.Read(s.name, "subscriptions", ""), body: api.ReadOptions{}})
	if err != nil {
		return nil, err
	}
	return res.Subscriptions, nil
}

// Name returns the subscription's name.
func (p *Subscription) Name() string { return p.name }

func (p *Subscription) write(verb string, body api.WriteRequest) request {
	return request{subject: p.store.client.subjects.Write(p.store.name, "subscription."+verb, p.name), body: body}
}

func (p *Subscription) read(verb string, body any) request {
	return request{subject: p.store.client.subjects.Read(p.store.name, verb, p.name), body: body}
}

// Create creates the subscription. One that exists with the same config is left as it is, so every
// consumer may create it when it starts.
func (p *Subscription) Create(
	ctx context.Context, config api.SubscriptionConfig,
) (*api.SubscriptionCreateResponse, error) {
	return call[api.SubscriptionCreateResponse](ctx, p.store.client, p.write("create", config))
}

// Update changes the filter and the settings that the request names. The subscription keeps its position, and
// its consumers keep running.
func (p *Subscription) Update(
	ctx context.Context, r api.SubscriptionUpdateRequest,
) (*api.SubscriptionUpdateResponse, error) {
	return call[api.SubscriptionUpdateResponse](ctx, p.store.client, p.write("update", r))
}

// Info describes the subscription.
func (p *Subscription) Info(ctx context.Context) (*api.SubscriptionResponse, error) {
	return call[api.SubscriptionResponse](ctx, p.store.client, p.read("subscription", api.ReadOptions{}))
}

// Delete drops the subscription and its state, and reports whether it existed. It is not retried after a
// timeout, because it might drop a subscription created since. The error is then ErrOutcomeUnknown.
func (p *Subscription) Delete(ctx context.Context) (*api.SubscriptionDeleteResponse, error) {
	return call[api.SubscriptionDeleteResponse](ctx, p.store.client, p.write("delete", api.SubscriptionDeleteRequest{}))
}

// Fetch gets up to limit events, waiting for at least one. They are delivered again unless they are
// acknowledged in time. The events of a lost reply are delivered again too.
func (p *Subscription) Fetch(
	ctx context.Context, limit int, wait time.Duration,
) (*api.SubscriptionFetchResponse, error) {
	r := p.write("fetch", api.SubscriptionFetchRequest{Limit: limit, WaitMS: int(wait / time.Millisecond)})
	r.wait, r.inbox = wait, true
	return call[api.SubscriptionFetchResponse](ctx, p.store.client, r)
}

// Ack reports that events were processed. Done in the reply counts the events that this request has
// acknowledged, and so excludes those that were acknowledged before.
func (p *Subscription) Ack(ctx context.Context, positions ...uint64) (*api.SubscriptionAckResponse, error) {
	return p.ack(ctx, deliverer{}, positions)
}

// AckFetched is Ack for events of a fetch. If the subscription or its store was replaced since, it
// fails with api.ErrSubscriptionNotFound, where Ack would acknowledge the new one's events.
func (p *Subscription) AckFetched(
	ctx context.Context, fetched *api.SubscriptionFetchResponse, positions ...uint64,
) (*api.SubscriptionAckResponse, error) {
	return p.ack(ctx, delivererOf(fetched), positions)
}

func (p *Subscription) ack(
	ctx context.Context, from deliverer, positions []uint64,
) (*api.SubscriptionAckResponse, error) {
	return p.report(ctx, "ack",
		api.SubscriptionAckRequest{Positions: positions, ID: from.id, Incarnation: from.incarnation})
}

// AckUpTo reports that every event in flight up to the position was processed.
func (p *Subscription) AckUpTo(ctx context.Context, position uint64) (*api.SubscriptionAckResponse, error) {
	return p.report(ctx, "ack", api.SubscriptionAckRequest{UpTo: position})
}

// Nack reports that events were not processed, so that they are redelivered, postponed or parked. Without
// r.Attempts it is not retried after a timeout, because another consumer may have the event by then. The
// error is then ErrOutcomeUnknown.
func (p *Subscription) Nack(ctx context.Context, r api.SubscriptionNackRequest) (*api.SubscriptionAckResponse, error) {
	nack := p.write("nack", r)
	nack.final = api.ErrFeature // do not retry: the events would time out before an upgrade is finished
	return call[api.SubscriptionAckResponse](ctx, p.store.client, nack)
}

// Replay redelivers parked events, or all of them if no positions are given. A replay of all events is not
// retried after a timeout, because more may have been parked since. The error is then ErrOutcomeUnknown.
func (p *Subscription) Replay(ctx context.Context, positions ...uint64) (*api.SubscriptionAckResponse, error) {
	return p.report(ctx, "replay", api.SubscriptionReplayRequest{Positions: positions})
}

func (p *Subscription) report(
	ctx context.Context, verb string, body api.WriteRequest,
) (*api.SubscriptionAckResponse, error) {
	return call[api.SubscriptionAckResponse](ctx, p.store.client, p.write(verb, body))
}

// Parked yields the parked events in position order.
func (p *Subscription) Parked(ctx context.Context) iter.Seq2[api.ParkedEvent, error] {
	return func(yield func(api.ParkedEvent, error) bool) {
		for after := uint64(0); ; {
			res, err := p.ParkedPage(ctx, after, 1000)
			if err != nil {
				yield(api.ParkedEvent{}, err)
				return
			}
			for _, e := range res.Events {
				if !yield(e, nil) {
					return
				}
			}
			if res.End {
				return
			}
			after = res.Next
		}
	}
}

// ParkedPage returns up to limit parked events after the position.
func (p *Subscription) ParkedPage(ctx context.Context, after uint64, limit int) (*api.ParkedResponse, error) {
	return call[api.ParkedResponse](ctx, p.store.client,
		p.read("parked", api.ParkedRequest{After: after, Limit: limit}))
}
