package api

// Types of the replies to cluster.write.fetch, ack and nack.
const (
	TypeFetch = "io.quorate.v1.fetch_response"
	TypeAck   = "io.quorate.v1.ack_response"
)

// Limits on the lists of stores in a FetchRequest and a FetchResponse.
const (
	MaxExcept      = 1000
	MaxStuckStores = 100
	MaxDueStores   = 64
)

// FetchRequest asks any node for events of the subscriptions of one name, in all stores of a pattern. A store
// gets the subscription once it has events.
type FetchRequest struct {
	Stores string `json:"stores"` // a pattern, or the name of one store
	// Limit and WaitMS apply to all stores together. Erasures also asks for events of the type DroppedType.
	SubscriptionFetchRequest
	// Config is given to each store's subscription when it next has work. It cannot have After, FromEnd or
	// DeliverSubject. If Config is nil, new subscriptions get the defaults, and existing ones stay as they are.
	Config       *SubscriptionConfig `json:"config,omitempty"`
	KeepExisting bool                `json:"keep_existing,omitempty"` // Config applies only to new subscriptions
	OnlyExisting bool                `json:"only_existing,omitempty"` // a store without the subscription is stuck
	Except       []string            `json:"except,omitempty"`        // stores to leave out of this fetch
	// Peek makes the fetch return no events, and end as soon as Due is set. A consumer that waits
	// this way takes no events while it is paused, and can abandon the request.
	Peek bool `json:"peek,omitempty"`
	// Only, if it is not empty, limits the fetch to these of the DueStores of an earlier reply. A
	// consumer can thus prepare each store's subscription before it first fetches there. Such a fetch does not wait.
	Only []DueStore `json:"only,omitempty"`
}

// DueStore is a store in which a subscription may have work.
type DueStore struct {
	Store string `json:"store"`
	// Incarnation is 0 if the store must not get the subscription yet: that would prevent the notice of an earlier
	// store's erasure or, if the store is empty, a restore.
	Incarnation uint64 `json:"incarnation,omitempty"`
}

// Complete fills in the defaults, and reports the first thing that is wrong with the request. prefix is the
// prefix of the cluster's own subjects.
func (r *FetchRequest) Complete(prefix string) *Error {
	if r.Config == nil {
		r.Config, r.KeepExisting = new(SubscriptionConfig), true
	}
	switch c := r.Config; {
	case r.Stores == "":
		return ErrBadRequest.With("stores is missing; give a pattern, as in tenant-*, or the name of a store")
	case len(r.Only) > 0 && (r.Peek || r.WaitMS > 0):
		return ErrBadRequest.With("only cannot be combined with peek or wait_ms")
	case len(r.Only) > MaxDueStores:
		return ErrTooLarge.With("only has %d stores; at most %d are allowed", len(r.Only), MaxDueStores)
	case len(r.Except) > MaxExcept:
		return ErrTooLarge.With("except has %d stores; at most %d are allowed", len(r.Except), MaxExcept)
	case c.After > 0 || c.FromEnd || c.DeliverSubject != "":
		return ErrBadRequest.With("a subscription for a pattern of stores cannot have after, " +
			"from_end or deliver_subject; to leave out old events, give it from_time")
	}
	if err := CheckPattern(r.Stores); err != nil {
		return err
	}
	if err := r.Check(); err != nil {
		return err
	}
	return r.Config.Complete(prefix)
}

// FetchedEvent is a delivered event of one of the stores, or the notice of an erasure, whose position is 0.
type FetchedEvent struct {
	DeliveredEvent
	Store       string `json:"store"`
	Incarnation uint64 `json:"incarnation"`
	Receipt     string `json:"receipt"` // identifies this delivery in an AckRequest or a NackRequest
}

// StoreFailure is an error that concerns one of several stores.
type StoreFailure struct {
	Store string `json:"store"`
	Error *Error `json:"error"`
}

// FetchResponse has events in order within each store. It may have none.
type FetchResponse struct {
	Reply
	Subscription string `json:"subscription,omitempty"`
	Stores       int    `json:"stores"`           // the number of stores that the fetch covers
	Lag          uint64 `json:"lag"`              // summed over them
	Behind       int    `json:"behind,omitempty"` // how many of them have not been fetched to their end yet
	Due          bool   `json:"due,omitempty"`    // another fetch may get events at once
	// DueStores has up to MaxDueStores of the stores whose turn is next, if the request had Peek or Only.
	DueStores []DueStore `json:"due_stores,omitempty"`
	// Stuck counts the stores from which the node cannot fetch. It tries them again, and they hold up no
	// other store. StuckStores lists up to MaxStuckStores of them.
	Stuck       int            `json:"stuck,omitempty"`
	StuckStores []StoreFailure `json:"stuck_stores,omitempty"`
	Missing     []string       `json:"missing,omitempty"` // as in HeadsResponse
	// Unregistered is why the cluster does not know the consumer as a Follower. Events are delivered regardless.
	Unregistered *Error         `json:"unregistered,omitempty"`
	Events       []FetchedEvent `json:"events"`
}

// AckRequest acknowledges deliveries of any stores.
type AckRequest struct {
	Receipts []string `json:"receipts"` // at most MaxFetch
}

// NackRequest says that deliveries were not processed. Its other fields are as in SubscriptionNackRequest. The
// notice of an erasure cannot be parked.
type NackRequest struct {
	Receipts []string `json:"receipts"`
	DelayMS  int      `json:"delay_ms,omitempty"`
	Park     bool     `json:"park,omitempty"`
	Reason   string   `json:"reason,omitempty"`
	Unseen   bool     `json:"unseen,omitempty"`
	LaterMS  Delays   `json:"later_ms,omitempty"`
}

// AckResponse answers an AckRequest or a NackRequest.
type AckResponse struct {
	Reply
	Done int `json:"done"` // the number of deliveries whose state the request has changed
	// Failed lists the stores that have not taken their part. Their events are delivered again.
	Failed []StoreFailure `json:"failed,omitempty"`
}
