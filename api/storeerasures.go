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
	Store       string    `json:"store"`
	Incarnation uint64    `json:"incarnation"` // this incarnation and all earlier ones are erased
	Position    uint64    `json:"position"`    // in the config store
	Time        time.Time `json:"time"`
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
	Deleted         bool   `json:"deleted,omitempty"`
	ExpectedVersion *int64 `json:"expected_version,omitempty"` // of the record; -1: the store must not exist
}

// StoreEraseResponse confirms that the erasure is recorded. Whether the data is gone from the nodes' files is
// reported by a StoreErasedResponse.
type StoreEraseResponse struct {
	Reply
	Erasure StoreErasure `json:"erasure"`
	Changed bool         `json:"changed"`           // false if the store was already erased
	Deleted bool         `json:"deleted,omitempty"` // the store existed until this request
}

// StoreErasedRequest asks every node for its progress with the newest erasure of a store name.
type StoreErasedRequest struct {
	ReadOptions
	ListOnly bool `json:"list_only,omitempty"` // do not ask the nodes
}

// StoreErasedResponse is the proof of a store's erasure.
type StoreErasedResponse struct {
	Reply
	Erasure StoreErasure  `json:"erasure"`
	Gone    bool          `json:"gone"` // every node reports ErasureGone
	Nodes   []ErasureNode `json:"nodes,omitempty"`
	// Later is the incarnation of the newest store of the name, if that store is not erased. Exists reports
	// that it is not deleted either.
	Later  uint64 `json:"later,omitempty"`
	Exists bool   `json:"exists,omitempty"`
	// Followers lists the followers that have acknowledged this erasure, in name order. It is nil for a user
	// who may neither erase the store nor list its subscriptions.
	Followers []string `json:"followers,omitzero"`
	// Awaited lists the followers of patterns that have not, with the state FollowerOwing or FollowerUnknown.
	Awaited []ErasureFollower `json:"awaited,omitempty"`
	// FollowersUnknown is as in ErasedResponse, for Awaited.
	FollowersUnknown string `json:"followers_unknown,omitempty"`
	// Backup is the last backup that was reported for the name, if it is of an erased incarnation.
	Backup *GoodBackup `json:"backup,omitempty"`
}

// StoreErasuresRequest lists the erasures of the stores that the user sees, in their order.
type StoreErasuresRequest struct {
	ReadOptions
	Stores   string `json:"stores,omitempty"`   // a name, or a pattern as in roles; default *
	Follower string `json:"follower,omitempty"` // omit the erasures that this follower has acknowledged
	After    uint64 `json:"after,omitempty"`    // exclusive position to continue from
	Limit    int    `json:"limit,omitempty"`    // 1 to 10,000; default 100; a page has MaxErasures at most
	WaitMS   int    `json:"wait_ms,omitempty"`  // how long to wait for a first erasure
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
	Erasures []StoreErasure `json:"erasures"`
	Next     uint64         `json:"next"` // After of the next request
	End      bool           `json:"end"`  // there are no further erasures at present
}

// StoreErasedAckRequest acknowledges that a follower has processed a store's erasures up to an incarnation.
type StoreErasedAckRequest struct {
	Follower    string `json:"follower"` // named like a subscription, but no subscription need exist
	Incarnation uint64 `json:"incarnation"`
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
	Store       string `json:"store"`
	Follower    string `json:"follower"`
	Incarnation uint64 `json:"incarnation"`
}
