package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"
)

// SubscriptionConfig is the configuration of a durable subscription. Everything except its start can be
// changed later; see SubscriptionUpdateRequest.
type SubscriptionConfig struct {
	After   uint64 `json:"after,omitempty"`    // start after this position; 0 starts at the first event
	FromEnd bool   `json:"from_end,omitempty"` // start after the last event that exists at creation
	Query   *Query `json:"query,omitempty"`    // deliver only matching events; if nil, every event
	// AckWaitMS is how many milliseconds an event may stay unacknowledged before it is delivered again, up to a day.
	// Default: 30,000.
	AckWaitMS int `json:"ack_wait_ms,omitempty"`
	// MaxInFlight limits the events that are delivered and not acknowledged. Default: 1,000.
	MaxInFlight int `json:"max_in_flight,omitempty"`
	// MaxAttempts is the number of failed deliveries after which an event is parked; -1 means never. Default: 10.
	MaxAttempts int `json:"max_attempts,omitempty"`
	// Ordered makes an event wait until the earlier events of its stream are acknowledged or parked.
	Ordered bool `json:"ordered,omitempty"`
	// DeliverSubject enables push delivery: every event is published on this subject while it has a subscriber.
	DeliverSubject string `json:"deliver_subject,omitempty"`
	// Ack is AckExplicit (the default), or AckNone, with which a delivery counts as an acknowledgement.
	Ack         string `json:"ack,omitempty"`
	Description string `json:"description,omitempty"` // free text, at most 256 bytes
	// FromTime starts the subscription at the first event that happened at or after this time, or after the last event
	// if there is none. It skips events that happened earlier. Once the subscription is created, After holds the
	// resulting position.
	FromTime *time.Time `json:"from_time,omitempty"`
	// FromTimeOnly is set by the store. Subscriptions that were created with 0.2.0 lack it, and also deliver
	// events that happened before FromTime but were appended later.
	FromTimeOnly bool `json:"from_time_only,omitempty"`
	// BackoffMS is the pause after an event's first failed delivery, in milliseconds. It doubles with each further
	// failure, up to MaxBackoffMS. Default: no pause.
	BackoffMS    int `json:"backoff_ms,omitempty"`
	MaxBackoffMS int `json:"max_backoff_ms,omitempty"` // the longest pause in ms, up to a day; default: an hour
	// View is set by the store for the entry of a view, which delivers nothing; see ViewRequest.
	View bool `json:"view,omitempty"`
}

// Backoff returns the pause after the given number of failed deliveries. attempts must be at least 1.
func (c *SubscriptionConfig) Backoff(attempts int) time.Duration {
	first := int64(c.BackoffMS)
	longest := cmp.Or(int64(c.MaxBackoffMS), max(first, time.Hour.Milliseconds()))
	return time.Duration(min(first<<min(max(attempts-1, 0), 32), longest)) * time.Millisecond
}

// Ways to acknowledge.
const (
	AckExplicit = "explicit"
	AckNone     = "none"
)

// SubscriptionInfo describes a subscription.
type SubscriptionInfo struct {
	Name    string             `json:"name"`         // the subscription's name
	ID      uint64             `json:"id,omitempty"` // an id that the store never reuses, even for the same name
	Config  SubscriptionConfig `json:"config"`       // the subscription's settings
	Created time.Time          `json:"created"`      // when the subscription was created
	// Cursor is the position up to which every event is acknowledged, parked, postponed or not selected.
	Cursor uint64 `json:"cursor"`
	Lag    uint64 `json:"lag"`    // positions between the cursor and the store's last position
	Parked uint64 `json:"parked"` // the number of parked events
	Acked  uint64 `json:"acked"`  // the number of events acknowledged since its creation

	Postponed uint64    `json:"postponed,omitempty"` // the number of postponed events that are not done
	NextDue   time.Time `json:"next_due,omitzero"`   // when the first postponed event is due

	// Failing counts the events whose delivery has failed, and that are neither done nor parked. Of
	// postponed events it counts only those that are due, among the first MaxFailingScan.
	Failing uint64 `json:"failing,omitempty"`

	// Erasures is FollowerDone, FollowerOwing or FollowerUnknown. It is empty for a subscription that
	// does not follow erasures.
	Erasures     string `json:"erasures,omitempty"`
	ErasuresOwed uint64 `json:"erasures_owed,omitempty"` // the number of erasures that it has not acknowledged
	// ErasuresOwedSince is the time of the oldest unacknowledged erasure, or of the subscription's creation if that is
	// later.
	ErasuresOwedSince time.Time `json:"erasures_owed_since,omitzero"`
	// Pattern is set in a list of subscriptions, for a follower of a pattern. One that has not reached the store yet
	// has no ID, and the whole store counts as its lag, unless it is known to have caught up.
	Pattern string `json:"pattern,omitempty"`
	// Registered is set with Pattern: when the first of the followers of this name was registered, or restarted.
	Registered time.Time `json:"registered,omitzero"`

	// InFlight counts the events that are delivered and not acknowledged. Only the leader knows it, so it is nil in a
	// local read at another node, or if the leader does not answer.
	InFlight *int `json:"in_flight,omitempty"`
	Waiting  *int `json:"waiting,omitempty"` // the number of waiting fetches; nil whenever InFlight is
}

// SubscriptionCreateResponse is the result of a create. If the subscription exists with the same config,
// Created is false. If it exists with another config, the request is refused.
type SubscriptionCreateResponse struct {
	Reply
	Store   string `json:"store,omitempty"` // the store's name
	Created bool   `json:"created"`         // false if the subscription already existed with the same config
	SubscriptionInfo
}

// SubscriptionFetchRequest asks for events. Concurrent fetches divide the events among them.
type SubscriptionFetchRequest struct {
	Limit  int `json:"limit,omitempty"`   // the most events to return, 1 to MaxFetch; default 10
	WaitMS int `json:"wait_ms,omitempty"` // how long to wait for an event, 0 to MaxWait ms
	// Erasures also asks for an event of the type ErasedType for each erased stream, and makes the subscription
	// a follower of erasures. Such an event comes alone, once no event of its stream is in flight.
	Erasures bool `json:"erasures,omitempty"`
}

// DeliveredEvent is an event with the number of its delivery attempt.
type DeliveredEvent struct {
	Event
	Attempt int `json:"attempt"` // the number of this delivery attempt, from 1
	// Due is the time to which the event was postponed, if it was.
	Due time.Time `json:"due,omitzero"`
	// Erasure is set for the notice of an erased stream, whose position is 0. It is the erasure's number.
	Erasure uint64 `json:"erasure,omitempty"`
	// Recoveries counts the cluster's recoveries, each of which may give the positions of lost events to others. Only a
	// fetch sets it.
	Recoveries uint64 `json:"recoveries,omitempty"`
}

// SubscriptionFetchResponse is the result of a fetch. Events may be empty.
type SubscriptionFetchResponse struct {
	Reply
	Store        string `json:"store,omitempty"`        // the store's name
	Subscription string `json:"subscription,omitempty"` // the subscription's name
	// ID identifies the subscription that delivers the events. Send it with an ack or a nack.
	ID          uint64 `json:"id,omitempty"`
	Incarnation uint64 `json:"incarnation,omitempty"` // the store's incarnation; send it with an ack or a nack
	// Revision is a checksum of the subscription's config, by which a consumer notices a change.
	Revision uint32 `json:"revision,omitempty"`
	// Unconfirmed tells the HTTP API to acknowledge the events for the client. No client gets it.
	Unconfirmed bool `json:"unconfirmed,omitempty"`
	// Lease identifies this delivery of the events to a node that makes receipts of it. No client gets it.
	Lease uint64 `json:"lease,omitempty"`
	// AckWaitMS is how many milliseconds the consumer has to acknowledge. It is set only with events that need an
	// acknowledgement.
	AckWaitMS int              `json:"ack_wait_ms,omitempty"`
	Events    []DeliveredEvent `json:"events"` // the delivered events; empty if none came in time
	Lag       uint64           `json:"lag"`    // positions between the cursor and the store's last position
}

// SubscriptionAckRequest acknowledges events by position.
type SubscriptionAckRequest struct {
	Positions []uint64 `json:"positions,omitempty"` // the positions of the processed events; at most MaxFetch
	UpTo      uint64   `json:"up_to,omitempty"`     // acknowledge every event in flight up to this position
	// ID identifies the subscription that delivered the events. If that subscription has since been deleted,
	// the request is refused, and does not affect a new subscription of the same name. 0 means the
	// subscription that currently has the name.
	ID uint64 `json:"id,omitempty"`
	// Incarnation is the incarnation of the store that delivered the events. A store that was restored or
	// recreated since uses the same ids and positions, and refuses the request. 0 means the current
	// incarnation.
	Incarnation uint64 `json:"incarnation,omitempty"`
	Erasure     uint64 `json:"erasure,omitempty"` // the number of a delivered erasure, instead of Positions
	// Attempts has one attempt number for each position, or none. An event is acknowledged whatever its attempt,
	// but erasures still wait for a later delivery of it, which another consumer may be processing.
	Attempts []int `json:"attempts,omitempty"`
	// Leases is what a node sends for receipts, instead of Attempts: one for each position, or one for the erasure.
	Leases []uint64 `json:"leases,omitempty"`
}

// SubscriptionNackRequest says that events were not processed.
type SubscriptionNackRequest struct {
	Positions   []uint64 `json:"positions"`             // the positions of the events; at most MaxFetch
	DelayMS     int      `json:"delay_ms,omitempty"`    // the minimum delay before redelivery, in ms; up to an hour
	Park        bool     `json:"park,omitempty"`        // park the events at once, so that others can proceed
	Reason      string   `json:"reason,omitempty"`      // the reason to keep with a parked event; at most 256 bytes
	ID          uint64   `json:"id,omitempty"`          // the subscription's id, as the fetch gave it; 0 is not checked
	Incarnation uint64   `json:"incarnation,omitempty"` // the store's incarnation from the fetch; 0 is not checked
	// Attempts identifies the deliveries that are meant, with one attempt number for each position. A later
	// delivery of an event, which another consumer may be processing, is not affected, so the request may be
	// sent twice. If Attempts is empty, the request applies to whichever delivery is in flight.
	Attempts []int `json:"attempts,omitempty"`
	// Leases is what a node sends for receipts, instead of Attempts: one for each position, or one for the erasure.
	Leases []uint64 `json:"leases,omitempty"`
	// Unseen reports that no consumer has looked at the events, so the delivery does not count as an attempt.
	Unseen  bool `json:"unseen,omitempty"`
	Running bool `json:"running,omitempty"` // see NackRequest; a node sends it for receipts
	// LaterMS postpones the events by up to 90 days, in milliseconds: one delay for all, or one for each. Unlike
	// DelayMS, this is durable, does not count as an attempt, and does not block other events.
	LaterMS Delays `json:"later_ms,omitempty"`
	// Erasure is the number of a delivered erasure, instead of Positions. It cannot be parked, and LaterMS only delays
	// it.
	Erasure uint64 `json:"erasure,omitempty"`
	// Hold counts the events as in flight during their delay. With a max_in_flight of 1, no other event passes them.
	Hold bool `json:"hold,omitempty"`
}

// Delays are milliseconds. In JSON a single one needs no brackets.
type Delays []int64

// UnmarshalJSON reads a number, or an array of them.
func (d *Delays) UnmarshalJSON(raw []byte) error {
	if !bytes.HasPrefix(raw, []byte("[")) && string(raw) != "null" {
		raw = slices.Concat([]byte("["), raw, []byte("]"))
	}
	if json.Unmarshal(raw, (*[]int64)(d)) != nil || *d != nil && len(*d) == 0 {
		return errors.New("later_ms needs a whole number of milliseconds, or an array with one for each position")
	}
	return nil
}

// Redelivery returns how long the notice of an erasure waits after this nack of its given attempt. The pause is
// at least a second, since such a notice is never parked.
func (r *SubscriptionNackRequest) Redelivery(c *SubscriptionConfig, attempt int) time.Duration {
	if r.Unseen {
		return 0
	}
	asked := slices.Max(append([]int64{int64(r.DelayMS)}, r.LaterMS...))
	return max(time.Duration(asked)*time.Millisecond, c.Backoff(attempt), time.Second)
}

// Repeatable reports whether the request has no other effect when it is carried out twice.
func (r *SubscriptionNackRequest) Repeatable() bool {
	return len(r.Leases) > 0 || len(r.Attempts) > 0 && !r.Unseen
}

// SubscriptionAckResponse is the reply to ack, nack, replay and drop.
type SubscriptionAckResponse struct {
	Reply
	Store        string `json:"store,omitempty"`        // the store's name
	Subscription string `json:"subscription,omitempty"` // the subscription's name
	Done         int    `json:"done"`                   // number of events whose state the request has changed
	// Cursor is the position up to which every event is acknowledged, parked, postponed or not selected.
	Cursor uint64 `json:"cursor"`
	// Orphaned is true if one of the request's Leases is that of an earlier leader.
	Orphaned bool `json:"orphaned,omitempty"`
}

// SubscriptionReplayRequest redelivers parked events, starting again at attempt 1.
type SubscriptionReplayRequest struct {
	Positions []uint64 `json:"positions,omitempty"` // the positions of parked events; if empty, all of them
	// RequestID makes a retry safe: the same request with the same id changes nothing.
	RequestID string `json:"request_id,omitempty"`
}

// SubscriptionDeleteRequest deletes a subscription.
type SubscriptionDeleteRequest struct {
	// RequestID makes a retry safe: the same request with the same id changes nothing.
	RequestID string `json:"request_id,omitempty"`
}

// SubscriptionDeleteResponse confirms that a subscription was deleted.
type SubscriptionDeleteResponse struct {
	Reply
	Store        string `json:"store,omitempty"`        // the store's name
	Subscription string `json:"subscription,omitempty"` // the subscription's name
	Deleted      bool   `json:"deleted"`                // true if the request deleted the subscription
}

// SubscriptionsResponse lists subscriptions in name order.
type SubscriptionsResponse struct {
	Reply
	Store         string             `json:"store,omitempty"` // the store's name
	Subscriptions []SubscriptionInfo `json:"subscriptions"`   // the store's subscriptions and views
	Applied       uint64             `json:"applied"`         // the Raft index that the answering node had applied
}

// SubscriptionResponse is one subscription.
type SubscriptionResponse struct {
	Reply
	Store string `json:"store,omitempty"` // the store's name
	SubscriptionInfo
	Applied uint64 `json:"applied"` // the Raft index that the answering node had applied
}

// ParkedRequest lists a subscription's parked events by position.
type ParkedRequest struct {
	ReadOptions
	After uint64 `json:"after,omitempty"` // start after this position
	Limit int    `json:"limit,omitempty"` // the most events to return, 1 to 1,000; default 100
}

// ParkedEvent is an event that a subscription has stopped trying to deliver.
type ParkedEvent struct {
	Event
	Attempts int       `json:"attempts"`         // the number of failed deliveries
	Reason   string    `json:"reason,omitempty"` // why the event was parked
	ParkedAt time.Time `json:"parked_at"`        // when the event was parked
}

// ParkedResponse is a page of parked events.
type ParkedResponse struct {
	Reply
	Store        string        `json:"store,omitempty"`        // the store's name
	Subscription string        `json:"subscription,omitempty"` // the subscription's name
	Events       []ParkedEvent `json:"events"`                 // the parked events; may be empty although End is false
	Next         uint64        `json:"next"`                   // the After of the next page
	End          bool          `json:"end"`                    // true if no parked event comes after this page
	Applied      uint64        `json:"applied"`                // the Raft index that the answering node had applied
}

// Types of the replies about subscriptions.
const (
	TypeSubscriptionCreate = "io.quorate.v1.subscription_create_response"
	TypeSubscriptionUpdate = "io.quorate.v1.subscription_update_response"
	TypeSubscriptionFetch  = "io.quorate.v1.subscription_fetch_response"
	TypeSubscriptionAck    = "io.quorate.v1.subscription_ack_response"
	TypeSubscriptionDelete = "io.quorate.v1.subscription_delete_response"
	TypeSubscription       = "io.quorate.v1.subscription_response"
	TypeSubscriptions      = "io.quorate.v1.subscriptions_response"
	TypeParked             = "io.quorate.v1.parked_response"
)

// Defaults for omitted fields.
const (
	defaultAckWait     = 30_000
	defaultMaxInFlight = 1000
	defaultMaxAttempts = 10
	defaultFetch       = 10
)

// Complete fills in the defaults and reports the first thing that is wrong with the config. prefix is the
// prefix of the cluster's own subjects.
func (c *SubscriptionConfig) Complete(prefix string) *Error {
	c.fillDefaults()
	if c.View {
		return ErrBadRequest.With("view is set by the store; leave it out, or report a view's position with write.view")
	}
	// Check must allow this, since a stored config has both FromTime and After.
	if c.FromTime != nil && (c.FromEnd || c.After != 0) {
		return ErrBadRequest.With("from_time is given with after or from_end; a subscription begins at one place")
	}
	if err := c.Check(); err != nil {
		return err
	}
	if c.DeliverSubject != "" {
		return CheckDeliverSubject(c.DeliverSubject, prefix)
	}
	return nil
}

func (c *SubscriptionConfig) fillDefaults() {
	fill := func(field *int, value int) {
		if *field == 0 {
			*field = value
		}
	}
	fill(&c.AckWaitMS, defaultAckWait)
	fill(&c.MaxInFlight, defaultMaxInFlight)
	fill(&c.MaxAttempts, defaultMaxAttempts)
	if c.Ack == "" {
		c.Ack = AckExplicit
	}
	if c.Query != nil && c.Query.All && len(c.Query.Items) == 0 {
		c.Query = nil
	}
}

// Check reports the first thing that is wrong with a completed config, except for its deliver_subject, whose
// validity depends on the cluster.
func (c *SubscriptionConfig) Check() *Error {
	switch {
	case c.FromEnd && c.After != 0:
		return ErrBadRequest.With("after and from_end are both given; a subscription begins at one place")
	case c.AckWaitMS < 1 || c.AckWaitMS > MaxAckWait:
		return ErrBadRequest.With("ack_wait_ms %d is out of range; 1 to %d, or leave it out for %d",
			c.AckWaitMS, MaxAckWait, defaultAckWait)
	case c.MaxInFlight < 1 || c.MaxInFlight > MaxInFlight:
		return ErrBadRequest.With("max_in_flight %d is out of range; 1 to %d, or leave it out for %d",
			c.MaxInFlight, MaxInFlight, defaultMaxInFlight)
	case c.MaxAttempts < -1 || c.MaxAttempts > 1<<20:
		return ErrBadRequest.With("max_attempts %d is out of range; 1 to %d, -1 for any number, or leave it out for %d",
			c.MaxAttempts, 1<<20, defaultMaxAttempts)
	case c.BackoffMS < 0 || c.BackoffMS > MaxBackoff:
		return ErrBadRequest.With("backoff_ms %d is out of range; 1 to %d, or leave it out for no pause",
			c.BackoffMS, MaxBackoff)
	case c.MaxBackoffMS != 0 && (c.MaxBackoffMS < c.BackoffMS || c.MaxBackoffMS > MaxBackoff):
		return ErrBadRequest.With("max_backoff_ms %d is out of range; "+
			"backoff_ms (%d) to %d, or leave it out for an hour", c.MaxBackoffMS, c.BackoffMS, MaxBackoff)
	case c.Ack != AckExplicit && c.Ack != AckNone:
		return ErrBadRequest.With("ack %q is not known; use %q (default) or %q", c.Ack, AckExplicit, AckNone)
	case len(c.Description) > MaxReason:
		return ErrTooLarge.With("description has %d bytes; at most %d are allowed", len(c.Description), MaxReason)
	}
	if c.Query != nil {
		return c.Query.Check("query")
	}
	return nil
}

// CheckDeliverSubject refuses subjects on which the service may publish but its caller may not: those of the
// cluster itself, those of the NATS server, and the inboxes of other clients.
func CheckDeliverSubject(subject, prefix string) *Error {
	if err := CheckStreamName(subject); err != nil {
		return ErrBadRequest.With("deliver_subject %q is not a subject to publish on: "+
			"tokens separated by single dots, no wildcards, spaces or control characters, at most %d bytes",
			subject, MaxStreamName)
	}
	first, _, _ := strings.Cut(subject, ".")
	own := Subjects{Prefix: prefix}.prefix()
	switch rest, under := strings.CutPrefix(subject, own+"."); {
	case under && isPush(rest):
	case subject == own || under:
		return ErrBadRequest.With("deliver_subject %q lies under %s., which is the cluster's own; "+
			"choose another, or one under %s.<store>.push.", subject, own, own)
	case strings.HasPrefix(first, "$"), strings.HasPrefix(first, "_"):
		return ErrBadRequest.With("deliver_subject %q begins as subjects of the NATS server and inboxes do ($ and _); "+
			"choose another", subject)
	}
	return nil
}

// isPush reports whether the subject, without the prefix, is one on which events of a store's subscriptions
// may be pushed.
func isPush(subject string) bool {
	parts := strings.SplitN(subject, ".", 3)
	return len(parts) == 3 && parts[1] == classPush && CheckStoreName(parts[0]) == nil
}

// Check fills the defaults in and reports the first thing that is wrong with the request.
func (r *SubscriptionFetchRequest) Check() *Error {
	if r.Limit == 0 {
		r.Limit = defaultFetch
	}
	switch {
	case r.Limit < 1 || r.Limit > MaxFetch:
		return ErrBadRequest.With("limit %d is out of range; 1 to %d, or leave it out for %d",
			r.Limit, MaxFetch, defaultFetch)
	case r.WaitMS < 0 || r.WaitMS > MaxWait:
		return ErrBadRequest.With("wait_ms %d is out of range; 0 to %d", r.WaitMS, MaxWait)
	}
	return nil
}

var (
	errErasureAlone = ErrBadRequest.With("erasure is given with positions or up_to; send it in a request of its own")
	errLeases       = ErrBadRequest.With("leases does not match positions; leave it out, since only nodes send it")
)

// Check reports the first thing that is wrong with the request.
func (r *SubscriptionAckRequest) Check() *Error {
	switch events := len(r.Positions) > 0 || r.UpTo > 0; {
	case events && r.Erasure > 0:
		return errErasureAlone
	case !events && r.Erasure == 0:
		return ErrBadRequest.With("positions is empty; name the events to acknowledge, or use up_to")
	case len(r.Attempts) != 0 && len(r.Attempts) != len(r.Positions):
		return errAttempts(r.Attempts, r.Positions)
	case len(r.Leases) != 0 && len(r.Leases) != max(len(r.Positions), 1):
		return errLeases
	}
	return checkPositions(r.Positions)
}

// Check reports the first thing that is wrong with the request.
func (r *SubscriptionNackRequest) Check() *Error {
	switch {
	case len(r.Positions) > 0 && r.Erasure > 0:
		return errErasureAlone
	case r.Park && r.Erasure > 0:
		return ErrBadRequest.With("an erasure cannot be parked; acknowledge it, or have it delivered again")
	case len(r.Positions) == 0 && r.Erasure == 0:
		return ErrBadRequest.With("positions is empty; name the events that were not processed")
	case r.DelayMS < 0 || r.DelayMS > MaxNackDelay:
		return ErrBadRequest.With("delay_ms %d is out of range; 0 to %d; later_ms postpones events for longer",
			r.DelayMS, MaxNackDelay)
	case r.Park && r.DelayMS != 0:
		return ErrBadRequest.With("park and delay_ms do not go together: " +
			"a parked event is not delivered again before it is replayed")
	case len(r.Attempts) != 0 && len(r.Attempts) != len(r.Positions):
		return errAttempts(r.Attempts, r.Positions)
	case len(r.Leases) != 0 && len(r.Leases) != max(len(r.Positions), 1):
		return errLeases
	case r.Unseen && (r.Park || r.DelayMS != 0 || r.Reason != ""):
		return ErrBadRequest.With("unseen cannot be combined with park, delay_ms or reason: " +
			"it means that nothing was tried")
	case len(r.Reason) > MaxReason:
		return ErrTooLarge.With("reason has %d bytes; at most %d are allowed", len(r.Reason), MaxReason)
	case len(r.LaterMS) > 0 && (r.Park || r.Unseen || r.DelayMS != 0 || r.Reason != ""):
		return ErrBadRequest.With("later_ms cannot be combined with park, unseen, delay_ms or reason: " +
			"it means that it is too early for the events")
	case len(r.LaterMS) > 1 && len(r.LaterMS) != len(r.Positions):
		return ErrBadRequest.With("later_ms has %d delays for %d positions; one for each, or one for all",
			len(r.LaterMS), len(r.Positions))
	}
	for _, ms := range r.LaterMS {
		if ms < 0 || ms > MaxLater {
			return ErrBadRequest.With("later_ms %d is out of range; 0 to %d; "+
				"an event can be postponed again when it is due", ms, int64(MaxLater))
		}
	}
	return checkPositions(r.Positions)
}

// Check reports the first thing that is wrong with the request.
func (r *SubscriptionReplayRequest) Check() *Error { return checkPositions(r.Positions) }

func checkPositions(positions []uint64) *Error {
	if len(positions) > MaxFetch {
		return ErrTooLarge.With("%d positions; at most %d go into one request; split it", len(positions), MaxFetch)
	}
	return nil
}

func errAttempts(attempts []int, positions []uint64) *Error {
	return ErrBadRequest.With("there are %d attempts for %d positions; one for each, or none",
		len(attempts), len(positions))
}
