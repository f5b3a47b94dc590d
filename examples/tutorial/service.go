package main

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
)

type service struct {
	http.ServeMux
	store     *client.Store
	payWithin time.Duration
	workers   []func(context.Context) error
}

func newService(store *client.Store, payWithin time.Duration) *service {
	s := &service{store: store, payWithin: payWithin}
	s.route("PUT /orders/{id}", s.place)
	s.route("POST /orders/{id}/pay", s.pay)
	s.workers = append(s.workers, s.consumer("invoices", "OrderPaid", s.invoice))
	s.workers = append(s.workers, s.consumer("deadlines", "OrderPlaced", s.cancelWhenDue))
	unpaid := newUnpaid(store)
	s.workers = append(s.workers, unpaid.view.Run)
	s.route("GET /unpaid", unpaid.list)
	return s
}

// refusal is a request that the rules of the shop do not allow.
type refusal string

func (r refusal) Error() string { return string(r) }

// route answers requests with what handle returns, as JSON.
func (s *service) route(pattern string, handle func(*http.Request) (any, error)) {
	s.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), 30*time.Second) // the client retries until this deadline
		defer cancel()
		result, err := handle(r.WithContext(ctx))
		switch {
		case errors.As(err, new(refusal)), errors.Is(err, api.ErrBadName):
			http.Error(w, err.Error(), http.StatusUnprocessableEntity)
		case err != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
		default:
			w.Header().Set("Content-Type", "application/json")
			json.NewEncoder(w).Encode(result)
		}
	})
}

// work runs the workers until ctx is done or one of them fails.
func (s *service) work(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var all sync.WaitGroup
	for _, worker := range s.workers {
		all.Go(func() { stop(worker(ctx)) })
	}
	<-ctx.Done()
	all.Wait()
	return context.Cause(ctx)
}
