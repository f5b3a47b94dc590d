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

// FetchRequest asks any node for events of the subscriptions of one name, in all stores of a pattern. A store gets the
// subscription once it has events. Limit and WaitMS apply to all stores together. Erasures also asks for events of the
// type DroppedType.
type FetchRequest struct {
	Stores string `json:"stores"` // a pattern, or the name of one store
	SubscriptionFetchRequest
	// Config is given to each store's subscription when it next has work. It cannot have After, FromEnd or
	// DeliverSubject. If Config is nil, new subscriptions get the defaults, and existing ones stay as they are.
	Config       *SubscriptionConfig `json:"config,omitempty"`
	KeepExisting bool                `json:"keep_existing,omitempty"` // apply Config only to new subscriptions
	// SetQuery excepts the query from KeepExisting, so that no store's subscription passes an event that it selects.
	SetQuery bool `json:"set_query,omitempty"`
	// OnlyExisting makes the fetch create no subscription. A store that lacks it counts as stuck.
	OnlyExisting bool     `json:"only_existing,omitempty"`
	Except       []string `json:"except,omitempty"` // up to MaxExcept stores to leave out
	// Peek makes the fetch return no events, and end as soon as Due is set. A consumer that waits
	// this way takes no events while it is paused, and can abandon the request.
	Peek bool `json:"peek,omitempty"`
	// Only limits the fetch to these of the DueStores of an earlier reply, unless it is empty. A consumer can thus
	// prepare each store's subscription before it first fetches there. Such a fetch does not wait.
	Only []DueStore `json:"only,omitempty"`
	// Ends reports that the consumer stops, and fetches nothing. A query that it has replaced may then return sooner.
	Ends bool `json:"ends,omitempty"`
}

// DueStore is a store in which a subscription may have work.
type DueStore struct {
	Store string `json:"store"` // the store's name
	// Incarnation is 0 if the store must not get the subscription yet: that would prevent the notice of an earlier
	// store's erasure or, if the store is empty, a restore.
	Incarnation uint64 `json:"incarnation,omitempty"`
}

// Complete fills in the defaults, and reports the first thing that is wrong with the request. prefix is the
// prefix of the cluster's own subjects.
func (r *FetchRequest) Complete(prefix string) *Error {
	if r.Config == nil {
		r.Config, r.KeepExisting, r.SetQuery = new(SubscriptionConfig), true, false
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
		return ErrBadRequest.With("a subscription that a fetch creates, for a pattern or with erasures, cannot have " +
			"after, from_end or deliver_subject; to leave out old events, give it from_time")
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
	Store       string `json:"store"`       // the store that the event comes from
	Incarnation uint64 `json:"incarnation"` // the store's incarnation, which grows when its name is reused
	Receipt     string `json:"receipt"`     // identifies this delivery in an AckRequest or a NackRequest
	// AckWaitMS is how long the subscription waits for the acknowledgement. It is 0 if it waits for none.
	AckWaitMS int `json:"ack_wait_ms,omitempty"`
}

// StoreFailure is an error that concerns one of several stores.
type StoreFailure struct {
	Store string `json:"store"` // the store's name
	Error *Error `json:"error"` // what went wrong in this store
}

// FetchResponse has events in order within each store. It may have none.
type FetchResponse struct {
	Reply
	Subscription string `json:"subscription,omitempty"` // the subscription's name
	Stores       int    `json:"stores"`                 // the number of stores that the fetch covers
	Lag          uint64 `json:"lag"`                    // the sum of the subscription's lags in all covered stores
	Behind       int    `json:"behind,omitempty"`       // the number of stores not yet fetched to their end
	Due          bool   `json:"due,omitempty"`          // true if another fetch may get events at once
	// DueStores lists up to MaxDueStores of the stores whose turn is next, if the request had Peek or Only.
	DueStores []DueStore `json:"due_stores,omitempty"`
	// Stuck counts the stores from which the node cannot fetch. It tries them again, and they delay no other store.
	Stuck       int            `json:"stuck,omitempty"`
	StuckStores []StoreFailure `json:"stuck_stores,omitempty"` // up to MaxStuckStores of the stuck stores
	Missing     []string       `json:"missing,omitempty"`      // the voting nodes that the answering node cannot reach
	// Unconfirmed has the receipts that the HTTP API acknowledges for the client. No client gets it.
	Unconfirmed []string `json:"unconfirmed,omitempty"`
	// Unregistered is why the cluster does not know the consumer as a follower. It gets events regardless.
	Unregistered *Error         `json:"unregistered,omitempty"`
	Events       []FetchedEvent `json:"events"` // the delivered events, in order within each store
}

// AckRequest acknowledges deliveries of any stores.
type AckRequest struct {
	Receipts []string `json:"receipts"` // the Receipt of each processed event; at most MaxFetch
}

// NackRequest reports that deliveries of any stores were not processed. The notice of an erasure cannot be parked.
type NackRequest struct {
	Receipts []string `json:"receipts"`           // the Receipt of each such event; at most MaxFetch
	DelayMS  int      `json:"delay_ms,omitempty"` // the minimum delay before redelivery, in ms; up to an hour
	Park     bool     `json:"park,omitempty"`     // park the events at once, so that others can proceed
	Reason   string   `json:"reason,omitempty"`   // the reason to keep with a parked event; at most 256 bytes
	Unseen   bool     `json:"unseen,omitempty"`   // no consumer saw the events, so no attempt is counted
	// Running reports that work on the events may continue, as after a time-out. The notice of an erasure then waits
	// for their ack_wait_ms to pass.
	Running bool `json:"running,omitempty"`
	// LaterMS postpones the events by up to 90 days, in milliseconds: one delay for all, or one for each.
	LaterMS Delays `json:"later_ms,omitempty"`
	// Hold counts the events as in flight during their delay. With a max_in_flight of 1, no other event passes them.
	Hold bool `json:"hold,omitempty"`
}

// AckResponse answers an AckRequest or a NackRequest.
type AckResponse struct {
	Reply
	Done int `json:"done"` // the number of deliveries whose state the request has changed
	// Failed lists the stores that have not taken their part. Their events are delivered again.
	Failed []StoreFailure `json:"failed,omitempty"`
}
