package api

import "reflect"

// SubscriptionUpdateRequest changes the config of a subscription, which keeps its position. A nil field is
// left unchanged, and a zero value stands for the default. The fields are those of SubscriptionConfig.
type SubscriptionUpdateRequest struct {
	Query          *Query  `json:"query,omitempty"` // applies after the cursor; All removes the filter
	AckWaitMS      *int    `json:"ack_wait_ms,omitempty"`
	MaxInFlight    *int    `json:"max_in_flight,omitempty"`
	MaxAttempts    *int    `json:"max_attempts,omitempty"`
	BackoffMS      *int    `json:"backoff_ms,omitempty"`
	MaxBackoffMS   *int    `json:"max_backoff_ms,omitempty"`
	Ordered        *bool   `json:"ordered,omitempty"`
	DeliverSubject *string `json:"deliver_subject,omitempty"`
	Ack            *string `json:"ack,omitempty"`
	Description    *string `json:"description,omitempty"`
}

// SubscriptionUpdateResponse is the subscription after an update.
type SubscriptionUpdateResponse struct {
	Reply
	Store   string `json:"store,omitempty"`
	Changed bool   `json:"changed"` // false if the config already had these values
	SubscriptionInfo
}

// Changes reports whether the request would change the config.
func (r *SubscriptionUpdateRequest) Changes(c SubscriptionConfig) bool {
	wanted, _ := r.Apply(c)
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
