package api

import "time"

// TypeDeliveries is the type of a DeliveriesResponse.
const TypeDeliveries = "io.quorate.v1.deliveries_response"

// What has become of an event at a subscription.
const (
	DeliveryParked      = "parked"
	DeliveryInFlight    = "in_flight"
	DeliveryDelayed     = "delayed" // an attempt has failed, and the next is not due yet
	DeliveryPostponed   = "postponed"
	DeliveryWaiting     = "waiting"
	DeliveryDone        = "done"         // acknowledged or dropped, or passed over before a change of the subscription
	DeliveryBeforeStart = "before_start" // of the subscription
	DeliveryNotSelected = "not_selected" // by the query that the subscription has now
)

// DeliveryStates are all of them, those first that a person should look at.
var DeliveryStates = []string{
	DeliveryParked, DeliveryInFlight, DeliveryDelayed, DeliveryPostponed, DeliveryWaiting, DeliveryDone, DeliveryBeforeStart, DeliveryNotSelected,
}

// Delivery says where one event is at one subscription.
type Delivery struct {
	Subscription string    `json:"subscription"`
	Position     uint64    `json:"position"`
	Stream       string    `json:"stream"`
	State        string    `json:"state"`
	Attempts     int       `json:"attempts,omitempty"` // that have failed
	Since        time.Time `json:"since,omitzero"`     // when it was parked, or delivered last
	Until        time.Time `json:"until,omitzero"`     // when it is delivered again, unless it is acknowledged
	Reason       string    `json:"reason,omitempty"`   // of a parked event
	View         bool      `json:"view,omitempty"`     // it is a view, which tells only how far it is
	// ViewParked is how many events a view has parked, if it has passed this one. The state is then
	// done, although the event may be among them.
	ViewParked uint64 `json:"view_parked,omitempty"`
}

// DeliveriesRequest asks which events of a subscription are in flight or delayed.
type DeliveriesRequest struct {
	ReadOptions
	Limit int `json:"limit,omitempty"` // 1 to MaxFetch; default 100
}

// OutcomesRequest asks what has become of an event at each subscription.
type OutcomesRequest struct {
	ReadOptions
	Position uint64 `json:"position"`
}

// DeliveriesResponse answers both.
type DeliveriesResponse struct {
	Reply
	Store      string     `json:"store,omitempty"`
	Deliveries []Delivery `json:"deliveries"`
	More       int        `json:"more,omitempty"` // beyond the limit
	// FromLeader is false if another replica has answered. For that one, what is in flight or
	// delayed is waiting.
	FromLeader bool `json:"from_leader"`
}

// SubscriptionDropRequest has a subscription forget parked events. They stay in the store.
type SubscriptionDropRequest struct {
	Positions []uint64 `json:"positions,omitempty"`
	All       bool     `json:"all,omitempty"`
}

// Check reports the first thing that is wrong with the request.
func (r *SubscriptionDropRequest) Check() *Error {
	if r.All == (len(r.Positions) > 0) {
		return ErrBadRequest.With("name the parked events in positions, or say all, and not both")
	}
	return checkPositions(r.Positions)
}
