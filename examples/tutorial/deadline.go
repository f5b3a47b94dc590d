package main

import (
	"context"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

func (s *service) cancelWhenDue(ctx context.Context, placed *client.Message) error {
	if left := time.Until(placed.Time.Add(s.payWithin)); left > 0 {
		return placed.Later(left)
	}
	if _, err := s.orders().Update(ctx, placed.Stream, order.cancel); err != nil {
		return err
	}
	return placed.Ack()
}

func (o order) cancel() ([]api.NewEvent, error) {
	if o.status != "placed" {
		return nil, nil // it was paid in time, or is cancelled already
	}
	return []api.NewEvent{client.Event("OrderCancelled", o.total)}, nil
}
