package fsm

import (
	"crypto/sha256"

	"github.com/quorate/quorate/api"
)

// A change of a stream that has a request id is carried out once. The command:
//
//	once  the body of a stream command, see stream.go · digest (bytes)
//
// The store remembers it under keyOnce and the digest, with the value 1.
const keyOnce = 'o'

const digestSize = 16

// Identify gives the change a request id, unless that is empty. The digest covers the change too, so an id that is
// reused for another change does not suppress that one. The change must not have its Time yet.
func (c *StreamChange) Identify(id string) {
	if id == "" {
		return
	}
	digest := sha256.Sum256(c.encode(appendBytes(nil, id)))
	c.digest = digest[:digestSize]
}

func decodeOnce(r *reader) *StreamChange {
	c := decodeStreamChange(r)
	c.digest = r.Bytes()
	if len(c.digest) != digestSize || c.Op == StreamErase {
		r.Fail()
	}
	return c
}

func (c *StreamChange) onceKey() string { return string(rune(keyOnce)) + string(c.digest) }

// HasApplied reports whether the change has a request id with which it was applied already.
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
		return result, nil, a.putKey(c.onceKey(), []byte{1})
	}
	h, err := a.head(c.Stream)
	if err != nil {
		return nil, nil, err
	}
	s, err := a.streamState(c.Stream)
	return StreamResult{State: s.api(c.Stream, h.count)}, nil, err
}
