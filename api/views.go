package api

// TypeView is the type of the reply to write.view.
const TypeView = "io.quorate.v1.view_response"

// ViewRequest tells a store how far a view is: a reader that keeps its position itself. The store
// lists it among its subscriptions, so that its lag is seen also when the reader is dead.
type ViewRequest struct {
	Position    uint64 `json:"position"`              // it may go back, as after a rebuild
	Incarnation uint64 `json:"incarnation,omitempty"` // of the store that the position is of; 0: the present one
	Parked      uint64 `json:"parked,omitempty"`      // how many events the view has given up
}

// ViewResponse answers a ViewRequest.
type ViewResponse struct {
	Reply
	Store string `json:"store,omitempty"`
	View  string `json:"view,omitempty"`
	Lag   uint64 `json:"lag"`
	// Erasures is as in SubscriptionInfo. It is empty while the store has no events.
	Erasures string `json:"erasures,omitempty"`
}
