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

// Erasure is the record that a stream was erased. The store does not keep the stream's name.
type Erasure struct {
	Number   uint64    `json:"number"`   // counts erasures from 1, within one incarnation of a store
	Hash     Digest    `json:"hash"`     // the SHA-256 of the stream's name, in hexadecimal
	Time     time.Time `json:"time"`     // when the stream was erased
	Position uint64    `json:"position"` // the store's position at the time; no event of the stream comes after it
}

// StreamHash returns the SHA-256 of a stream's name, which replaces the name once the stream is erased.
func StreamHash(stream string) Digest { return sha256.Sum256([]byte(stream)) }

// EraseRequest deletes a stream permanently, and makes every node remove it from its files.
type EraseRequest struct {
	// ExpectedVersion is the stream's exact last version, -2 (any, the default) or -4 (must exist).
	ExpectedVersion *int64 `json:"expected_version,omitempty"`
}

// Check reports the first thing that is wrong with the request.
func (r *EraseRequest) Check() *Error { return checkWritten(r.ExpectedVersion) }

// EraseResponse confirms that the stream cannot be read any more. Whether its data is gone from the nodes'
// files is reported by an ErasedResponse.
type EraseResponse struct {
	Reply
	Store   string  `json:"store,omitempty"` // the store's name
	Erasure Erasure `json:"erasure"`         // the record of the stream's erasure
	Changed bool    `json:"changed"`         // false if the stream was already erased
}

// ErasedRequest lists erasures in order, and asks every node for its progress with them.
type ErasedRequest struct {
	ReadOptions
	Stream string `json:"stream,omitempty"` // only the erasure of this stream
	After  uint64 `json:"after,omitempty"`  // continue after the erasure with this number
	// Limit is the most erasures to return, 1 to 10,000; default 100. A page never has more than MaxErasures.
	Limit    int  `json:"limit,omitempty"`
	ListOnly bool `json:"list_only,omitempty"` // do not ask the nodes
	// Subscription leaves out the erasures that this subscription has acknowledged.
	Subscription string `json:"subscription,omitempty"`
	// Deleted selects a deleted store of this name, by its incarnation. Its erasures are listed as far as the
	// nodes find them in their removed/ folders. No store of this name need exist.
	Deleted uint64 `json:"deleted,omitempty"`
	// PositionsUpTo asks for Positions in the reply, at or below this position. For the next page, ask again with the
	// last position returned minus one. It cannot be combined with Deleted.
	PositionsUpTo uint64 `json:"positions_up_to,omitempty"`
}

// MaxErasedPositions is how many positions an ErasedResponse has at most.
const MaxErasedPositions = 1000

// MaxErasures is how many erasures a page or a step of a restore has at most.
const MaxErasures = 1000

// ErasedResponse is a page of erasures.
type ErasedResponse struct {
	Reply
	Store       string        `json:"store,omitempty"` // the store's name
	Incarnation uint64        `json:"incarnation"`     // the store's incarnation, which grows when its name is reused
	Erasures    []Erasure     `json:"erasures"`        // up to MaxErasures erasures, in order
	Last        uint64        `json:"last"`            // the number of the store's last erasure
	Gone        bool          `json:"gone"`            // true if every node reports ErasureGone
	Nodes       []ErasureNode `json:"nodes,omitempty"` // each node's progress with these and all earlier erasures
	// Followers reports the progress of views, feeds and subscriptions with the same erasures. Gone does not
	// depend on them. It is nil with ListOnly, for a deleted store, and for a user who
	// may not list subscriptions.
	Followers []ErasureFollower `json:"followers,omitzero"`
	// FollowersUnknown is why Followers may lack followers of patterns. It is empty if the list is complete.
	FollowersUnknown string `json:"followers_unknown,omitempty"`
	// Complete reports, for a deleted store, that a majority of its replicas were read. Otherwise the store
	// may have had erasures after Last.
	Complete bool `json:"complete,omitempty"`
	// Positions lists the positions of the events that the first listed erasure removed, newest first. It is
	// nil unless PositionsUpTo was set.
	Positions []uint64 `json:"positions,omitzero"`
}

// ErasedAckRequest acknowledges that a subscription's consumers have processed erasures. From the first such request
// on, read.erased lists the subscription as a follower. With UpTo 0, the request has no other effect.
type ErasedAckRequest struct {
	UpTo        uint64 `json:"up_to"`                 // the number of the last processed erasure
	Incarnation uint64 `json:"incarnation,omitempty"` // the incarnation of the store that listed that erasure
}

// ErasedAckResponse reports up to which erasure the subscription has acknowledged. UpTo never decreases.
type ErasedAckResponse struct {
	Reply
	Store string `json:"store,omitempty"` // the store's name
	UpTo  uint64 `json:"up_to"`           // the number of the last acknowledged erasure
}

// States of an ErasureNode.
const (
	ErasureGone    = "gone"    // removed from every file of the node
	ErasurePending = "pending" // the node is still working on it, or has not answered
	ErasureKept    = "kept"    // the data may remain in a folder that only an operator deletes
	ErasureDown    = "down"    // the node is down, and will erase the data when it returns
)

// ErasureNode is a node's progress with erasures.
type ErasureNode struct {
	Name  string `json:"name"`  // the node's name
	State string `json:"state"` // ErasureGone, ErasurePending, ErasureKept or ErasureDown
	// Since is, for ErasureGone, a time by which the node had finished. For ErasureDown, it is the last
	// contact with the node.
	Since  time.Time `json:"since,omitzero"`
	Reason string    `json:"reason,omitempty"` // why the state is ErasurePending or ErasureKept
}

// In a backup an erasure is a key, and the stream's events are stubs whose stream and id are a zero
// byte and a hash:
//
//	e number (8)  hash (32) · time (varint, Unix µs) · position (uvarint)
const erasureKey = 'e'

// Key encodes the erasure as the key and value under which a store and a backup keep it.
func (e *Erasure) Key() BackupKey {
	value := binary.AppendVarint(append([]byte(nil), e.Hash[:]...), e.Time.UnixMicro())
	return BackupKey{
		binary.BigEndian.AppendUint64([]byte{erasureKey}, e.Number), binary.AppendUvarint(value, e.Position),
	}
}

// Erasure decodes the erasure that the key holds. ok is false for any other kind of key.
func (k BackupKey) Erasure() (e Erasure, ok bool) {
	if len(k.Key) != 9 || k.Key[0] != erasureKey || len(k.Value) < len(e.Hash) {
		return e, false
	}
	r := pageReader{rest: k.Value[len(e.Hash):]}
	e = Erasure{
		Number:   binary.BigEndian.Uint64(k.Key[1:]),
		Hash:     Digest(k.Value),
		Time:     time.UnixMicro(r.varint()).UTC(),
		Position: r.uvarint(),
	}
	return e, r.end() == nil && e.Time.Year() >= 0 && e.Time.Year() <= 9999
}

// ErasedType is the type under which views and webhooks receive an erasure.
const ErasedType = "$erased"

// Event returns the erasure as views and webhooks get it. Its stream and id are the hash in
// hexadecimal. Its position is 0, which no event of a store has.
func (e *Erasure) Event() Event {
	hash := hex.EncodeToString(e.Hash[:])
	return Event{Type: ErasedType, Stream: hash, ID: hash, Time: e.Time}
}
