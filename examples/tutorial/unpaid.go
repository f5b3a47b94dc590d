package main

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"strconv"
	"sync"

	"github.com/quorate/quorate/client"
)

// unpaid is a read model: the orders that wait for their money.
type unpaid struct {
	view   *client.View
	mu     sync.Mutex // guards orders
	orders map[string]amount
}

func newUnpaid(store *client.Store) *unpaid {
	u := &unpaid{orders: map[string]amount{}}
	u.view = &client.View{Store: store, Apply: u.apply}
	return u
}

func (u *unpaid) apply(_ context.Context, batch client.Batch) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, e := range batch.Events {
		switch e.Type {
		case "OrderPlaced":
			total, err := client.Data[amount](e)
			if err != nil {
				return err
			}
			u.orders[e.Stream] = total
		case "OrderPaid", "OrderCancelled":
			delete(u.orders, e.Stream)
		}
	}
	return nil
}

func (u *unpaid) list(r *http.Request) (any, error) {
	position, err := strconv.ParseUint(cmp.Or(r.FormValue("position"), "0"), 10, 64)
	if err != nil {
		return nil, refusal("position must be a whole number")
	}
	if err := u.view.WaitCaughtUp(r.Context()); err != nil {
		return nil, err
	}
	if err := u.view.WaitFor(r.Context(), position); err != nil {
		return nil, err
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return maps.Clone(u.orders), nil
}
