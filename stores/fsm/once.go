package fsm

import (
	"bytes"
	"crypto/sha256"

	"github.com/quorate/quorate/api"
)

// A change of a stream that has a request id is carried out once. The command:
//
//	once  the body of a stream command, see stream.go · digest (bytes)
//
// The digest is a hash of the id, the stream and the operation, followed by a hash of the whole change. The store
// remembers the second under keyOnce and the first.
const keyOnce = 'o'

const hashSize = 16

// Identify gives the change a request id, unless that is empty. The change must not have its Time yet.
func (c *StreamChange) Identify(id string) {
	if id != "" {
		name := sha256.Sum256(append(appendBytes(appendBytes(nil, id), c.Stream), c.Op))
		whole := sha256.Sum256(c.encode(nil))
		c.digest = append(name[:hashSize], whole[:hashSize]...)
	}
}

func decodeOnce(r *reader) *StreamChange {
	c := decodeStreamChange(r)
	c.digest = r.Bytes()
	if len(c.digest) != 2*hashSize || c.Op == StreamErase {
		r.Fail()
	}
	return c
}

func (c *StreamChange) onceKey() string { return string(rune(keyOnce)) + string(c.digest[:hashSize]) }

// HasApplied reports whether the change has a request id with which a change was applied already.
func (f *FSM) HasApplied(c *StreamChange) (repeats bool, err error) {
	err = f.read(func(v *readTx) error {
		repeats = c.digest != nil && v.sealed(c.onceKey()) != nil
		return nil
	})
	return repeats, err
}

// applyOnce applies a change that has a digest. A repetition changes nothing, and returns the stream's current state.
// A change that is refused is not remembered.
func (c *StreamChange) applyOnce(a *applier) (any, *api.Error, error) {
	seen, err := a.key(c.onceKey())
	if err != nil {
		return nil, nil, err
	}
	if seen == nil {
		result, refused, err := c.applyChange(a)
		if refused != nil || err != nil {
			return nil, refused, err
		}
		return result, nil, a.putKey(c.onceKey(), c.digest[hashSize:])
	}
	if !bytes.Equal(seen, c.digest[hashSize:]) {
		return nil, api.ErrEventIDConflict.With("the request_id or idempotency key was used before, for another "+
			"change of stream %s; nothing was changed; give a new request a new one", c.Stream), nil
	}
	h, err := a.head(c.Stream)
	if err != nil {
		return nil, nil, err
	}
	s, err := a.streamState(c.Stream)
	return StreamResult{State: s.api(c.Stream, h.count)}, nil, err
}
