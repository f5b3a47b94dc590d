package api

import (
	"fmt"
	"time"
)

// Types of replies about erased stores.
const (
	TypeStoreErase     = "io.quorate.v1.store_erase_response"
	TypeStoreErased    = "io.quorate.v1.store_erased_response"
	TypeStoreErasures  = "io.quorate.v1.store_erasures_response"
	TypeStoreErasedAck = "io.quorate.v1.store_erased_ack_response"
)

// MaxStoreErasureFollowers is how many named consumers (followers) may acknowledge the erasures of one store
// name.
const MaxStoreErasureFollowers = 100

// StoreErasure records that a store was erased, together with all earlier stores of the same name.
type StoreErasure struct {
	Store       string    `json:"store"`       // the store's name
	Incarnation uint64    `json:"incarnation"` // this incarnation and all earlier ones are erased
	Position    uint64    `json:"position"`    // the erasure's position in the config store
	Time        time.Time `json:"time"`        // when the store was erased
}

// Event returns the erasure as consumers and webhooks receive it. Its stream is the store's name.
func (e *StoreErasure) Event() Event {
	return Event{
		Type: DroppedType, Stream: e.Store,
		ID: fmt.Sprintf("%s/%s/%d", DroppedType, e.Store, e.Incarnation), Time: e.Time,
		Data: fmt.Appendf(nil, `{"incarnation":%d}`, e.Incarnation),
	}
}

// StoreEraseRequest makes every node remove a store, and earlier stores of the same name, from its files.
// With no fields set, it deletes the store if it exists, and erases it and all earlier incarnations.
type StoreEraseRequest struct {
	// Incarnation is the last incarnation to erase. A later store of the name is not touched.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// Deleted erases only stores that are deleted already. A store that exists is not touched.
	Deleted bool `json:"deleted,omitempty"`
	// ExpectedVersion is the version that the store's record must have; -1 means that the store must not exist.
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
	RequestID       string `json:"request_id,omitempty"` // makes a retry of the same request safe
}

// StoreEraseResponse confirms that the erasure is recorded. Whether the data is gone from the nodes' files is
// reported by a StoreErasedResponse.
type StoreEraseResponse struct {
	Reply
	Erasure StoreErasure `json:"erasure"`           // the record of the store's erasure
	Changed bool         `json:"changed"`           // false if the store was already erased
	Deleted bool         `json:"deleted,omitempty"` // true if the store existed until this request
}

// StoreErasedRequest asks every node for its progress with the newest erasure of a store name.
type StoreErasedRequest struct {
	ReadOptions
	ListOnly bool `json:"list_only,omitempty"` // do not ask the nodes
}

// StoreErasedResponse is the proof of a store's erasure.
type StoreErasedResponse struct {
	Reply
	Erasure StoreErasure  `json:"erasure"`         // the newest erasure of a store of this name
	Gone    bool          `json:"gone"`            // true if every node reports ErasureGone
	Nodes   []ErasureNode `json:"nodes,omitempty"` // each node's progress; left out with ListOnly
	// Later is the incarnation of the newest store of the name, if that store is not erased.
	Later  uint64 `json:"later,omitempty"`
	Exists bool   `json:"exists,omitempty"` // true if the store that Later names is not deleted either
	// Followers lists the followers that have acknowledged this erasure, in name order. It is nil for a user
	// who may neither erase the store nor list its subscriptions.
	Followers []string `json:"followers,omitzero"`
	// Awaited lists the followers of patterns whose state for this erasure is FollowerOwing or FollowerUnknown.
	Awaited []ErasureFollower `json:"awaited,omitempty"`
	// FollowersUnknown is why Awaited may lack followers. It is empty if the list is complete.
	FollowersUnknown string `json:"followers_unknown,omitempty"`
	// Backup is the last backup that was reported for the name, if it is of an erased incarnation.
	Backup *GoodBackup `json:"backup,omitempty"`
	// Continuous are the destinations of the continuous backups whose stores include the name.
	Continuous []string `json:"continuous,omitempty"`
}

// StoreErasuresRequest lists the erasures of the stores that the user sees, in their order.
type StoreErasuresRequest struct {
	ReadOptions
	Stores   string `json:"stores,omitempty"`   // a name, or a pattern as in roles; default *
	Follower string `json:"follower,omitempty"` // omit the erasures that this follower has acknowledged
	After    uint64 `json:"after,omitempty"`    // start after this position of the config store
	// Limit is the most erasures to return, 1 to 10,000; default 100. A page never has more than MaxErasures.
	Limit  int `json:"limit,omitempty"`
	WaitMS int `json:"wait_ms,omitempty"` // how long to wait for an erasure, 0 to MaxWait ms
}

// Check reports the first thing that is wrong with the pattern or the follower.
func (r *StoreErasuresRequest) Check() *Error {
	if r.Stores != "" {
		if err := (Grant{Role: Reader, Stores: []string{r.Stores}}).Check(); err != nil {
			return err
		}
	}
	if r.Follower != "" {
		return checkFollower(r.Follower)
	}
	return nil
}

// StoreErasuresResponse is a page of erasures. It may be empty although End is false.
type StoreErasuresResponse struct {
	Reply
	Erasures []StoreErasure `json:"erasures"` // up to MaxErasures erasures, in position order
	Next     uint64         `json:"next"`     // the After of the next request
	End      bool           `json:"end"`      // true if there are no further erasures at present
}

// StoreErasedAckRequest acknowledges that a follower has processed a store's erasures up to an incarnation.
type StoreErasedAckRequest struct {
	Follower    string `json:"follower"`    // the follower's name, formed like a subscription's; none need exist
	Incarnation uint64 `json:"incarnation"` // the last incarnation whose erasure it has processed
}

// Check reports the first thing that is wrong with the request.
func (r *StoreErasedAckRequest) Check() *Error {
	if err := checkFollower(r.Follower); err != nil {
		return err
	}
	if r.Incarnation == 0 {
		return ErrBadRequest.With("incarnation is missing; give that of the erasure, as config.read.erasures lists it")
	}
	return nil
}

func checkFollower(name string) *Error {
	if checkStoreToken(name) != nil {
		return ErrBadName.With("follower %.80q: needs 1 to %d of A-Z a-z 0-9 _ -", name, MaxStoreName)
	}
	return nil
}

// StoreErasedAckResponse reports up to which incarnation the follower has acknowledged. Incarnation never
// decreases.
type StoreErasedAckResponse struct {
	Reply
	Store       string `json:"store"`       // the store's name
	Follower    string `json:"follower"`    // the follower's name
	Incarnation uint64 `json:"incarnation"` // the last incarnation whose erasure it has acknowledged
}
