package main

import (
	"net/http"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

// order is what decisions need to know of an order's events.
type order struct {
	status string
	total  amount
}

func (o order) evolve(e api.Event) (order, error) {
	var err error
	switch e.Type {
	case "OrderPlaced":
		o.status = "placed"
		o.total, err = client.Data[amount](e)
	case "OrderPaid":
		o.status = "paid"
	case "OrderCancelled":
		o.status = "cancelled"
	}
	return o, err
}

func (o order) pay() ([]api.NewEvent, error) {
	switch o.status {
	case "placed":
		return []api.NewEvent{client.Event("OrderPaid", o.total)}, nil
	case "paid":
		return nil, nil // already paid: this request is a retry
	case "cancelled":
		return nil, refusal("the order is cancelled")
	}
	return nil, refusal("there is no such order")
}

func (s *service) orders() *client.Aggregates[order] {
	return &client.Aggregates[order]{Store: s.store, Evolve: order.evolve}
}

func (s *service) pay(r *http.Request) (any, error) {
	paid, err := s.orders().Update(r.Context(), "order-"+r.PathValue("id"), order.pay)
	if err != nil {
		return nil, err
	}
	return receipt{paid.Position}, nil
}
