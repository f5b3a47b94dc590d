package api

// TypeView is the type of the reply to write.view.
const TypeView = "io.quorate.v1.view_response"

// ViewRequest reports the position of a view to its store. A view is a reader that keeps its own position.
// The store lists it among its subscriptions, so that its lag is visible even when the reader is down.
type ViewRequest struct {
	Position uint64 `json:"position"` // the position up to which the view is done; may decrease, as after a rebuild
	// Incarnation is the incarnation of the store that Position refers to; 0 means the current one.
	Incarnation uint64 `json:"incarnation,omitempty"`
	Parked      uint64 `json:"parked,omitempty"` // how many events the view has parked
}

// ViewResponse answers a ViewRequest.
type ViewResponse struct {
	Reply
	Store string `json:"store,omitempty"` // the store's name
	View  string `json:"view,omitempty"`  // the view's name
	Lag   uint64 `json:"lag"`             // positions between the view's and the store's last position
	// Erasures is FollowerDone, FollowerOwing or FollowerUnknown. It is empty while the store has no events.
	Erasures string `json:"erasures,omitempty"`
}
