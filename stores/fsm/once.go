package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"github.com/quorate/quorate/api"
)

// A change that has a request id is carried out once. The command is an envelope:
//
//	once  digest (bytes) · kind (1) · the body of a command of that kind
//
// The digest is a hash of the id and the change's target, followed by a hash of the id and the whole change. A store
// remembers the last onceKept of them, since no quota bounds them:
//
//	o first hash  the second hash
//	o slot (4)    the key of the digest in that slot of a ring
//	o             the next slot (4)
const keyOnce = 'o'

const (
	hashSize = 16
	onceKept = 10_000 // part of the format: replicas with different values would diverge
)

// Repeatable is a Change that can have a request id.
type Repeatable interface {
	Change
	// target returns the operation, and the stream or subscription that it changes. An id holds for one target.
	target() (op byte, name string)
	// repeated returns the result of a repetition.
	repeated(a *applier) (value any, err error)
}

type once struct {
	change Repeatable
	digest []byte
}

// Once gives the change a request id, unless that is empty. The change must not have its Time yet.
func Once(id string, c Repeatable) Change {
	if id == "" {
		return c
	}
	op, name := c.target()
	key := sha256.Sum256(append(appendBytes(appendBytes(nil, id), name), byte(c.Kind()), op))
	whole := sha256.Sum256(c.encode(appendBytes(nil, id)))
	return &once{c, append(key[:hashSize], whole[:hashSize]...)}
}

func (o *once) Kind() int { return kindOnce }

func (o *once) encode(b []byte) []byte {
	return o.change.encode(append(appendBytes(b, o.digest), byte(o.change.Kind())))
}

func decodeOnce(r *reader) *once {
	o := &once{digest: r.Bytes()}
	if kind := r.Byte(); kind != kindOnce {
		c, _ := decodeChange(kind, r) // an unknown kind gives nil
		o.change, _ = c.(Repeatable)
	}
	if len(o.digest) != 2*hashSize || o.change == nil {
		r.Fail()
	}
	return o
}

func (o *once) key() string { return string(rune(keyOnce)) + string(o.digest[:hashSize]) }

// HasApplied reports whether the change has a request id with which a change was applied already.
func (f *FSM) HasApplied(c Change) (repeats bool, err error) {
	o, identified := c.(*once)
	err = f.read(func(v *readTx) error {
		if identified {
			repeats, err = v.has(o.key())
		}
		return err
	})
	return repeats, err
}

// apply does not remember a change that is refused.
func (o *once) apply(a *applier) (any, *api.Error, error) {
	seen, err := a.key(o.key())
	if err != nil {
		return nil, nil, err
	}
	if seen == nil {
		result, refused, err := o.change.apply(a)
		if refused != nil || err != nil {
			return nil, refused, err
		}
		return result, nil, o.remember(a)
	}
	if !bytes.Equal(seen, o.digest[hashSize:]) {
		_, name := o.change.target()
		return nil, api.ErrEventIDConflict.With("the request_id or idempotency key was used before, for another "+
			"change of %s; nothing was changed; give a new request a new one", name), nil
	}
	result, err := o.change.repeated(a)
	return result, nil, err
}

// remember stores the digest, in place of the oldest one if the ring is full.
func (o *once) remember(a *applier) error {
	const prefix = string(rune(keyOnce))
	next, err := a.key(prefix)
	if err != nil {
		return err
	}
	var n uint32
	if next != nil {
		n = binary.BigEndian.Uint32(next)
	}
	slot := string(binary.BigEndian.AppendUint32([]byte(prefix), n))
	oldest, err := a.key(slot)
	if oldest != nil {
		_, err = a.dropKey(string(oldest))
	}
	return errors.Join(err, a.putKey(o.key(), o.digest[hashSize:]), a.putKey(slot, []byte(o.key())),
		a.putKey(prefix, binary.BigEndian.AppendUint32(nil, (n+1)%onceKept)))
}

func (c *StreamChange) target() (byte, string) {
	if c.Op == StreamTombstone { // the same verb
		return StreamDelete, c.Stream
	}
	return c.Op, c.Stream
}

func (c *SnapshotChange) target() (byte, string)     { return SnapshotDrop, c.Stream }
func (c *SubscriptionDelete) target() (byte, string) { return opDelete, c.Name }

func (c *SubscriptionReplay) target() (byte, string) {
	if c.Drop {
		return opDrop, c.Name
	}
	return opReplay, c.Name
}

func (c *SnapshotChange) repeated(*applier) (any, error)     { return SnapshotResult{}, nil }
func (c *SubscriptionDelete) repeated(*applier) (any, error) { return false, nil }
func (c *SubscriptionReplay) repeated(*applier) (any, error) { return []uint64(nil), nil }

// repeated returns the stream's current state.
func (c *StreamChange) repeated(a *applier) (any, error) {
	h, err := a.head(c.Stream)
	if err != nil {
		return nil, err
	}
	s, err := a.streamState(c.Stream)
	return StreamResult{State: s.api(c.Stream, h.count)}, err
}
