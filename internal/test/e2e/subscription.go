package e2e

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// Subscription sends the requests of one subscription. A refusal ends the test.
type Subscription struct {
	T           testing.TB
	NC          *nats.Conn
	Store, Name string
}

// Subject returns the subject of a verb, such as fetch.
func (s Subscription) Subject(verb string) string {
	return "es." + s.Store + ".write.subscription." + verb + "." + s.Name
}

// Create creates the subscription with settings in JSON.
func (s Subscription) Create(config string) *api.SubscriptionCreateResponse {
	s.T.Helper()
	got, failed := Request[api.SubscriptionCreateResponse](s.T, s.NC, s.Subject("create"), config)
	if failed != nil {
		s.T.Fatalf("create %s: %v", config, failed)
	}
	return got
}

// Fetch returns the events that one fetch delivers.
func (s Subscription) Fetch(payload string) []api.DeliveredEvent {
	s.T.Helper()
	got, failed := Request[api.SubscriptionFetchResponse](s.T, s.NC, s.Subject("fetch"), payload)
	if failed != nil {
		s.T.Fatalf("fetch %s: %v", payload, failed)
	}
	return got.Events
}

// Do sends a verb whose reply has the same form as the reply to an acknowledgement.
func (s Subscription) Do(verb, payload string) *api.SubscriptionAckResponse {
	s.T.Helper()
	got, failed := Request[api.SubscriptionAckResponse](s.T, s.NC, s.Subject(verb), payload)
	if failed != nil {
		s.T.Fatalf("%s %s: %v", verb, payload, failed)
	}
	return got
}

// Ack sends an acknowledgement with the formatted payload.
func (s Subscription) Ack(format string, args ...any) *api.SubscriptionAckResponse {
	s.T.Helper()
	return s.Do("ack", fmt.Sprintf(format, args...))
}

// Nack sends a negative acknowledgement with the formatted payload.
func (s Subscription) Nack(format string, args ...any) *api.SubscriptionAckResponse {
	s.T.Helper()
	return s.Do("nack", fmt.Sprintf(format, args...))
}
