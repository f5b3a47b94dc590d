package main

import (
	"context"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/quoratetest"
)

func TestOnlyUnpaidOrdersAreCancelled(t *testing.T) {
	store := quoratetest.Start(t, quoratetest.WithStores("test")).Store("test")
	s := newService(store, 200*time.Millisecond)
	ask(t, s, "PUT", "/orders/1?cents=1200", `{"position":1}`)
	ask(t, s, "POST", "/orders/1/pay", `{"position":2}`)
	ask(t, s, "PUT", "/orders/2?cents=500", `{"position":3}`)

	startWorkers(t, s)
	await(t, store, "order-2", 1, `OrderCancelled {"cents":500}`)
	ask(t, s, "POST", "/orders/2/pay", "the order is cancelled")
	ask(t, s, "POST", "/orders/1/pay", `{"position":2}`)
}

func TestOrdersSurviveTheLeader(t *testing.T) {
	cluster := quoratetest.StartCluster(t, 3, quoratetest.WithStores("test"))
	s := newService(cluster.Client().Store("test"), 24*time.Hour)
	startWorkers(t, s)
	ask(t, s, "PUT", "/orders/1?cents=1200", `{"position":1}`)

	cluster.Kill(cluster.Leader("test"))
	ask(t, s, "PUT", "/orders/2?cents=500", `{"position":2}`)
	ask(t, s, "POST", "/orders/1/pay", `{"position":3}`)
	ask(t, s, "GET", "/unpaid?position=3", `{"order-2":{"cents":500}}`)
	await(t, s.store, "invoices", 0, `InvoiceIssued {"cents":1200}`)
}

// startWorkers runs the service's workers until the test ends.
func startWorkers(t *testing.T, s *service) {
	var workers sync.WaitGroup
	t.Cleanup(workers.Wait)
	workers.Go(func() {
		if err := s.work(t.Context()); t.Context().Err() == nil {
			t.Error(err)
		}
	})
}

func ask(t *testing.T, s *service, method, path, want string) {
	t.Helper()
	answer := httptest.NewRecorder()
	s.ServeHTTP(answer, httptest.NewRequest(method, path, nil))
	if got := strings.TrimSpace(answer.Body.String()); got != want {
		t.Fatalf("%s %s: got %s, want %s", method, path, got, want)
	}
}

// await waits until the stream has an event of the version, and compares its type and data.
func await(t *testing.T, store *client.Store, stream string, version uint64, want string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	next := client.ReadOptions{From: version, Limit: 1, Follow: true}
	for e, err := range store.ReadStream(ctx, stream, next) {
		if got := e.Type + " " + string(e.Data); err != nil || got != want {
			t.Fatalf("%s: got %s, %v, want %s", stream, got, err, want)
		}
	}
}
