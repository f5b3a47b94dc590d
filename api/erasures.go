package api

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"time"
)

// Types of replies about erasures.
const (
	TypeErase     = "io.quorate.v1.erase_response"
	TypeErased    = "io.quorate.v1.erased_response"
	TypeErasedAck = "io.quorate.v1.erased_ack_response"
)

// Erasure is the record that a stream was erased. The store has forgotten its name.
type Erasure struct {
	Number   uint64    `json:"number"` // from 1, in one incarnation of a store
	Hash     Digest    `json:"hash"`   // see StreamHash
	Time     time.Time `json:"time"`
	Position uint64    `json:"position"` // of the store then: no event of the stream lies behind it
}

// StreamHash returns what stands for the name of an erased stream: its SHA-256.
func StreamHash(stream string) Digest { return sha256.Sum256([]byte(stream)) }

// EraseRequest deletes a stream forever, and has every node take it out of its files.
type EraseRequest struct {
	ExpectedVersion *int64 `json:"expected_version,omitempty"` // the stream's last version, or ExpectExists
}

// Check reports the first thing that is wrong with the request.
func (r *EraseRequest) Check() *Error { return checkWritten(r.ExpectedVersion) }

// EraseResponse says that the stream is gone for readers. An ErasedResponse tells of the files.
type EraseResponse struct {
	Reply
	Store   string  `json:"store,omitempty"`
	Erasure Erasure `json:"erasure"`
	Changed bool    `json:"changed"` // false: it was erased before
}

// ErasedRequest lists erasures in their order, and asks every node how far it is with them.
type ErasedRequest struct {
	ReadOptions
	Stream   string `json:"stream,omitempty"`    // only the erasure of this stream
	After    uint64 `json:"after,omitempty"`     // exclusive number to go on from
	Limit    int    `json:"limit,omitempty"`     // 1 to 10,000; default 100; a page has MaxErasures at most
	ListOnly bool   `json:"list_only,omitempty"` // the nodes are not asked
	// Subscription leaves out the erasures that this subscription has acknowledged.
	Subscription string `json:"subscription,omitempty"`
	// Deleted names the incarnation of a deleted store of this name. Its erasures are listed, as far
	// as the nodes find them in removed/. No store needs to have the name.
	Deleted uint64 `json:"deleted,omitempty"`
	// PositionsUpTo asks for ErasedResponse.Positions, at or below this position. For the next page,
	// ask again with the last of them minus one. It cannot be combined with Deleted.
	PositionsUpTo uint64 `json:"positions_up_to,omitempty"`
}

// MaxErasedPositions is how many positions an ErasedResponse has at most.
const MaxErasedPositions = 1000

// MaxErasures is how many erasures a page or a step of a restore has at most.
const MaxErasures = 1000

// ErasedResponse is a page of erasures.
type ErasedResponse struct {
	Reply
	Store       string        `json:"store,omitempty"`
	Incarnation uint64        `json:"incarnation"`
	Erasures    []Erasure     `json:"erasures"`
	Last        uint64        `json:"last"`            // the number of the store's last erasure
	Gone        bool          `json:"gone"`            // every node says ErasureGone
	Nodes       []ErasureNode `json:"nodes,omitempty"` // about the page's erasures, and all before them
	// Followers says how far views, feeds and subscriptions are with the same erasures. Gone does not
	// depend on them. It is nil with ListOnly, of a deleted store, from a node of 0.3.0, and for a user
	// who may not list subscriptions.
	Followers []ErasureFollower `json:"followers,omitzero"`
	// Complete says of a deleted store that a majority of its replicas were read. Otherwise it may
	// have had erasures after Last.
	Complete bool `json:"complete,omitempty"`
	// Positions are those of the events of the first listed erasure's stream, newest first. It is nil
	// unless PositionsUpTo was set. A node of 0.3.0 refuses that field with ErrBadRequest.
	Positions []uint64 `json:"positions,omitzero"`
}

// ErasedAckRequest says that a subscription's consumers have followed erasures. From the first one
// on, the subscription is listed as a follower; UpTo 0 does only that.
type ErasedAckRequest struct {
	UpTo        uint64 `json:"up_to"`                 // the number of the last one
	Incarnation uint64 `json:"incarnation,omitempty"` // of the store that has listed it
}

// ErasedAckResponse says how far they have followed. It never moves back.
type ErasedAckResponse struct {
	Reply
	Store string `json:"store,omitempty"`
	UpTo  uint64 `json:"up_to"`
}

// States of an ErasureNode.
const (
	ErasureGone    = "gone"    // from every file of the node
	ErasurePending = "pending" // the node is at it, or has not answered
	ErasureKept    = "kept"    // a folder may have it that only an operator deletes
	ErasureDown    = "down"    // the node erases when it is back
)

// ErasureNode is how far a node is with erasures.
type ErasureNode struct {
	Name   string    `json:"name"`
	State  string    `json:"state"`
	Since  time.Time `json:"since,omitzero"`   // gone: by then at the latest; down: when it was heard last
	Reason string    `json:"reason,omitempty"` // of pending and kept
}

// In a backup an erasure is a key, and the stream's events are stubs whose stream and id are a zero
// byte and a hash:
//
//	e number (8)  hash (32) · time (varint, Unix µs) · position (uvarint)
const erasureKey = 'e'

// Key returns the erasure as a store and a backup keep it.
func (e *Erasure) Key() BackupKey {
	value := binary.AppendVarint(append([]byte(nil), e.Hash[:]...), e.Time.UnixMicro())
	return BackupKey{binary.BigEndian.AppendUint64([]byte{erasureKey}, e.Number), binary.AppendUvarint(value, e.Position)}
}

// Erasure returns the erasure that the key holds, if it is one.
func (k BackupKey) Erasure() (e Erasure, ok bool) {
	if len(k.Key) != 9 || k.Key[0] != erasureKey || len(k.Value) < len(e.Hash) {
		return e, false
	}
	r := pageReader{rest: k.Value[len(e.Hash):]}
	e = Erasure{Number: binary.BigEndian.Uint64(k.Key[1:]), Hash: Digest(k.Value), Time: time.UnixMicro(r.varint()).UTC(), Position: r.uvarint()}
	return e, r.end() == nil && e.Time.Year() >= 0 && e.Time.Year() <= 9999
}

// ErasedType is the type under which views and webhooks get an erasure.
const ErasedType = "$erased"

// Event returns the erasure as views and webhooks get it. Its stream and id are the hash in
// hexadecimal. Its position is 0, which no event of a store has.
func (e *Erasure) Event() Event {
	hash := hex.EncodeToString(e.Hash[:])
	return Event{Type: ErasedType, Stream: hash, ID: hash, Time: e.Time}
}
