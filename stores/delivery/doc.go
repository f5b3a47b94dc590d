// Package delivery serves the durable subscriptions of one replica.
//
// A [Service] takes the requests (subscriptions.go). While its replica leads, a dispatcher runs a
// worker for each subscription in use (dispatcher.go, worker.go). The worker owns a delivery, which
// remembers in memory which client has which event (delivery.go). Durable progress is in the
// replicated state (stores/fsm/subscription.go). DESIGN.md has the reasons.
//
// The invariant: an event is done only when a committed entry says so, and what is done is not
// delivered again.
package delivery
