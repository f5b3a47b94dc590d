package api

import "reflect"

// SubscriptionUpdateRequest changes the config of a subscription, which keeps its position. A field that is nil stays
// unchanged, and a zero value stands for the default. SubscriptionConfig has the defaults.
type SubscriptionUpdateRequest struct {
	Query          *Query  `json:"query,omitempty"`           // the filter for events after the cursor; All removes it
	AckWaitMS      *int    `json:"ack_wait_ms,omitempty"`     // the time to acknowledge an event, in ms
	MaxInFlight    *int    `json:"max_in_flight,omitempty"`   // the most events delivered and not acknowledged
	MaxAttempts    *int    `json:"max_attempts,omitempty"`    // failed deliveries before parking; -1 means never
	BackoffMS      *int    `json:"backoff_ms,omitempty"`      // the pause after a first failed delivery, in ms
	MaxBackoffMS   *int    `json:"max_backoff_ms,omitempty"`  // the longest pause between deliveries, in ms
	Ordered        *bool   `json:"ordered,omitempty"`         // make an event wait for earlier ones of its stream
	DeliverSubject *string `json:"deliver_subject,omitempty"` // the NATS subject for push delivery; "" ends it
	Ack            *string `json:"ack,omitempty"`             // AckExplicit or AckNone, with which no ack is needed
	Description    *string `json:"description,omitempty"`     // free text, at most 256 bytes
}

// SubscriptionUpdateResponse is the subscription after an update.
type SubscriptionUpdateResponse struct {
	Reply
	Store   string `json:"store,omitempty"` // the store's name
	Changed bool   `json:"changed"`         // false if the config already had these values
	SubscriptionInfo
}

// Changes reports whether the request would change the config, other than in the order of its query's lists.
func (r *SubscriptionUpdateRequest) Changes(c SubscriptionConfig) bool {
	wanted, _ := r.Apply(c)
	if wanted.Query.Key() == c.Query.Key() {
		wanted.Query = c.Query
	}
	return !reflect.DeepEqual(wanted, c)
}

// Apply returns the config with the request's changes, and the first thing that is wrong with it.
func (r *SubscriptionUpdateRequest) Apply(c SubscriptionConfig) (SubscriptionConfig, *Error) {
	if r.Query != nil {
		c.Query = r.Query
	}
	setGiven(&c.AckWaitMS, r.AckWaitMS)
	setGiven(&c.MaxInFlight, r.MaxInFlight)
	setGiven(&c.MaxAttempts, r.MaxAttempts)
	setGiven(&c.BackoffMS, r.BackoffMS)
	setGiven(&c.MaxBackoffMS, r.MaxBackoffMS)
	setGiven(&c.Ordered, r.Ordered)
	setGiven(&c.DeliverSubject, r.DeliverSubject)
	setGiven(&c.Ack, r.Ack)
	setGiven(&c.Description, r.Description)
	c.fillDefaults()
	return c, c.Check()
}

// AsUpdate returns the request that gives a subscription all of c's settings, except its start and its
// DeliverSubject.
func (c SubscriptionConfig) AsUpdate() SubscriptionUpdateRequest {
	if c.Query == nil {
		c.Query = &Query{All: true}
	}
	return SubscriptionUpdateRequest{
		Query: c.Query, AckWaitMS: &c.AckWaitMS, MaxInFlight: &c.MaxInFlight, MaxAttempts: &c.MaxAttempts,
		BackoffMS: &c.BackoffMS, MaxBackoffMS: &c.MaxBackoffMS, Ordered: &c.Ordered, Ack: &c.Ack,
		Description: &c.Description,
	}
}

func setGiven[T any](field, value *T) {
	if value != nil {
		*field = *value
	}
}
