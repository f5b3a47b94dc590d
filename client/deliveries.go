package client

import (
	"context"

	"github.com/quorate/quorate/api"
)

// Deliveries lists up to limit of the events that are in flight or delayed, beginning with those that have
// waited longest.
func (p *Subscription) Deliveries(ctx context.Context, limit int) (*api.DeliveriesResponse, error) {
	return call[api.DeliveriesResponse](ctx, p.store.client, p.read("deliveries", api.DeliveriesRequest{Limit: limit}))
}

// Drop permanently removes parked events from the subscription. A request for all events is not retried after
// a timeout, because more events may have been parked since. The error is then ErrOutcomeUnknown.
func (p *Subscription) Drop(ctx context.Context, r api.SubscriptionDropRequest) (*api.SubscriptionAckResponse, error) {
	drop := p.write("drop", r)
	drop.final = api.ErrFeature // do not retry: finishing an upgrade takes longer than a request waits
	return call[api.SubscriptionAckResponse](ctx, p.store.client, drop)
}

// Outcomes returns the state of an event in each subscription of the store.
func (s *Store) Outcomes(ctx context.Context, r api.OutcomesRequest) (*api.DeliveriesResponse, error) {
	return call[api.DeliveriesResponse](ctx, s.client,
		request{subject: s.client.subjects.Read(s.name, "outcomes", ""), body: r})
}
