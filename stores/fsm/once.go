package fsm

import (
	"bytes"
	"crypto/sha256"

	"github.com/quorate/quorate/api"
)

// A change that has a request id is carried out once. The command is an envelope:
//
//	once  digest (bytes) · kind (1) · the body of a command of that kind
//
// The digest is a hash of the id and the change's target, followed by a hash of the whole change. The store
// remembers the second under keyOnce and the first.
const keyOnce = 'o'

const hashSize = 16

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
	whole := sha256.Sum256(c.encode(nil))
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
		repeats = identified && v.sealed(o.key()) != nil
		return nil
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
		return result, nil, a.putKey(o.key(), o.digest[hashSize:])
	}
	if !bytes.Equal(seen, o.digest[hashSize:]) {
		_, name := o.change.target()
		return nil, api.ErrEventIDConflict.With("the request_id or idempotency key was used before, for another "+
			"change of %s; nothing was changed; give a new request a new one", name), nil
	}
	result, err := o.change.repeated(a)
	return result, nil, err
}

func (c *StreamChange) target() (byte, string)       { return c.Op, c.Stream }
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
