package main

import (
	"context"
	"log"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

func (s *service) invoice(ctx context.Context, paid *client.Message) error {
	issued := client.Event("InvoiceIssued", paid.Data, paid.Stream) // tagged with its order
	issued.ID = "invoice/" + paid.ID
	if _, err := s.store.Append(ctx, "invoices", []api.NewEvent{issued}, client.Any); err != nil {
		return err
	}
	return paid.Ack()
}

type reaction func(context.Context, *client.Message) error

// consumer returns a worker that reacts to each event of a type.
func (s *service) consumer(name, eventType string, react reaction) func(context.Context) error {
	return func(ctx context.Context) error {
		sub := s.store.Subscription(name)
		query := client.Select(api.QueryItem{Types: []string{eventType}})
		config := api.SubscriptionConfig{Query: &query, AckWaitMS: 5000} // redeliver an event after 5 s without an ack
		if _, err := sub.Create(ctx, config); err != nil {
			return err
		}
		for m, err := range sub.Messages(ctx, client.ConsumeOptions{}) {
			if err != nil {
				return err
			}
			if err := react(client.CausedBy(ctx, m.Event), m); err != nil && ctx.Err() == nil {
				log.Printf("%s, event %d: %v", name, m.Position, err)
				m.Fail(5*time.Second, err)
			}
		}
		return nil
	}
}
