package delivery

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Outcomes returns an event's delivery state in each subscription, in name order.
func (s *Service) Outcomes(ctx context.Context, r api.OutcomesRequest) (*api.DeliveriesResponse, *api.Error) {
	if r.Position == 0 {
		return nil, api.ErrBadRequest.With("position is missing; positions begin at 1")
	}
	read, refused := s.replica.Event(ctx, api.EventRequest{ReadOptions: r.ReadOptions, Position: r.Position})
	res := s.deliveriesResponse()
	if refused != nil || len(read.Events) == 0 {
		return res, refused
	}
	list, err := s.replica.Machine.Outcomes(&read.Events[0])
	if err != nil {
		return nil, s.replica.APIError(err)
	}
	for _, o := range list {
		if o.State == api.DeliveryWaiting || o.State == api.DeliveryPostponed {
			now, refused := s.underWay(ctx, o.Subscription, func(d *delivery) []*item {
				return []*item{d.items[r.Position]}
			})
			if refused != nil {
				return nil, refused
			} else if len(now) > 0 {
				o = now[0]
			}
		}
		res.Deliveries = append(res.Deliveries, o)
	}
	return res, nil
}

// Deliveries lists the events of a subscription that are in flight or delayed, oldest delivery first.
func (s *Service) Deliveries(
	ctx context.Context, name string, r api.DeliveriesRequest,
) (*api.DeliveriesResponse, *api.Error) {
	if r.Limit < 0 || r.Limit > api.MaxFetch {
		return nil, api.ErrBadRequest.With("limit %d is out of range; 1 to %d, or leave it out for %d",
			r.Limit, api.MaxFetch, replica.DefaultLimit)
	}
	if _, err := s.Subscription(ctx, name, r.ReadOptions); err != nil {
		return nil, err
	}
	list, err := s.underWay(ctx, name, func(d *delivery) []*item { return d.timers.items })
	slices.SortFunc(list, func(a, b api.Delivery) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Position, b.Position))
	})
	res, n := s.deliveriesResponse(), min(len(list), cmp.Or(r.Limit, replica.DefaultLimit))
	res.Deliveries, res.More = append(res.Deliveries, list[:n]...), len(list)-n
	return res, err
}

func (s *Service) deliveriesResponse() *api.DeliveriesResponse {
	return &api.DeliveriesResponse{
		Type:       api.TypeDeliveries,
		Store:      s.replica.Name(),
		Deliveries: []api.Delivery{},
		FromLeader: s.Delivers(),
	}
}

// underWay asks the subscription's worker which of the chosen items are in flight or delayed. It starts no
// worker: without a worker, no event is in flight or delayed.
func (s *Service) underWay(
	ctx context.Context, name string, choose func(*delivery) []*item,
) ([]api.Delivery, *api.Error) {
	answer := make(chan []api.Delivery, 1)
	states := map[itemState]string{
		itemFlies: api.DeliveryInFlight, itemDelayed: api.DeliveryDelayed, itemHeld: api.DeliveryDelayed,
	}
	question := message{fail: func(*api.Error) { answer <- nil }, do: func(d *delivery, _ time.Time) *api.Error {
		var list []api.Delivery
		for _, it := range choose(d) {
			if it != nil && states[it.state] != "" {
				list = append(list, api.Delivery{
					Subscription: name, Position: it.position, Stream: it.stream, State: states[it.state],
					Attempts: it.tries, Since: it.since, Until: it.at,
				})
			}
		}
		answer <- list
		return nil
	}}
	if w, _ := s.dispatcher.find(name); w == nil || !w.enqueue(question) {
		return nil, nil
	}
	select {
	case list := <-answer:
		return list, nil
	case <-ctx.Done():
		return nil, api.ErrTimeout.With("subscription %s did not report its events in flight in time; retry", name)
	}
}
