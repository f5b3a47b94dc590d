package api

import "time"

// TypeDeliveries is the type of a DeliveriesResponse.
const TypeDeliveries = "io.quorate.v1.deliveries_response"

// States of an event in a subscription.
const (
	DeliveryParked      = "parked"
	DeliveryInFlight    = "in_flight"
	DeliveryDelayed     = "delayed" // an attempt has failed, and the next is not due yet
	DeliveryPostponed   = "postponed"
	DeliveryWaiting     = "waiting"
	DeliveryDone        = "done"         // acknowledged, dropped, or skipped before the subscription was changed
	DeliveryBeforeStart = "before_start" // before the start of the subscription
	DeliveryNotSelected = "not_selected" // the subscription's current query does not match the event
)

// DeliveryStates lists all states, beginning with those that most need attention.
var DeliveryStates = []string{
	DeliveryParked, DeliveryInFlight, DeliveryDelayed, DeliveryPostponed, DeliveryWaiting,
	DeliveryDone, DeliveryBeforeStart, DeliveryNotSelected,
}

// Delivery is the state of one event in one subscription.
type Delivery struct {
	Subscription string `json:"subscription"` // the subscription's name
	Position     uint64 `json:"position"`     // the event's position in the store
	Stream       string `json:"stream"`       // the name of the event's stream
	// State is DeliveryInFlight or DeliveryDelayed. In read.outcomes it may also be DeliveryParked, DeliveryPostponed,
	// DeliveryWaiting, DeliveryDone, DeliveryBeforeStart or DeliveryNotSelected.
	State    string    `json:"state"`
	Attempts int       `json:"attempts,omitempty"` // the number of failed attempts
	Since    time.Time `json:"since,omitzero"`     // when the event was parked, or last delivered
	Until    time.Time `json:"until,omitzero"`     // when the event is delivered again, unless it is acknowledged
	Reason   string    `json:"reason,omitempty"`   // why the event was parked
	View     bool      `json:"view,omitempty"`     // true for a view, which reports only its position
	// ViewParked is how many events a view has parked, if the view has passed this event. State is then
	// DeliveryDone, although this event may be among the parked ones.
	ViewParked uint64 `json:"view_parked,omitempty"`
}

// DeliveriesRequest asks which events of a subscription are in flight or delayed.
type DeliveriesRequest struct {
	ReadOptions
	Limit int `json:"limit,omitempty"` // the most deliveries to return, 1 to MaxFetch; default 100
}

// OutcomesRequest asks for the state of an event in each subscription.
type OutcomesRequest struct {
	ReadOptions
	Position uint64 `json:"position"` // the event's position in the store
}

// DeliveriesResponse is the reply to a DeliveriesRequest or an OutcomesRequest.
type DeliveriesResponse struct {
	Reply
	Store      string     `json:"store,omitempty"` // the store's name
	Deliveries []Delivery `json:"deliveries"`      // one entry per event, or per subscription in read.outcomes
	More       int        `json:"more,omitempty"`  // number of deliveries beyond the limit
	// FromLeader is false if a replica other than the leader has answered. Such a replica reports events that
	// are in flight or delayed as waiting.
	FromLeader bool `json:"from_leader"`
}

// SubscriptionDropRequest removes parked events from a subscription. They stay in the store.
type SubscriptionDropRequest struct {
	Positions []uint64 `json:"positions,omitempty"` // the positions of the parked events to drop
	All       bool     `json:"all,omitempty"`       // drop all parked events, instead of Positions
	// RequestID makes a retry safe: the same request with the same id changes nothing.
	RequestID string `json:"request_id,omitempty"`
}

// Check reports the first thing that is wrong with the request.
func (r *SubscriptionDropRequest) Check() *Error {
	if r.All == (len(r.Positions) > 0) {
		return ErrBadRequest.With("name the parked events in positions, or say all, and not both")
	}
	return checkPositions(r.Positions)
}
