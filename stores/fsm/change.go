package fsm

import (
	"fmt"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/wire"
)

// Kinds of commands other than appends. Each was introduced by some release; see Kinds.
const (
	kindSnapshot     = 3 // aggregatesnapshot.go
	kindStream       = 4 // stream.go
	kindSubscription = 5 // subscription.go
	kindRestore      = 6 // restore.go

	// KindOrigin is the kind of commands whose events carry their own source or time; see origin.go.
	KindOrigin = 7

	// KindExtended is an envelope for a command of another kind that uses features unknown to 0.2.0:
	//
	//	extended  kind (1) · body
	KindExtended = 8

	// KindConfined is KindOrigin for an append with Append.Confined, which 0.4.0 does not know.
	KindConfined = 9

	kindOnce    = 10 // once.go
	kindRestart = 11 // restart.go
)

// Change is a command that is not an append: it changes a store's data other than events. Like an append,
// it is checked when it is applied, and its result is the same on every replica.
type Change interface {
	Kind() int
	// encode appends the body of the command.
	encode(b []byte) []byte
	// apply executes the change. A refusal changes nothing and is the same on every replica; an error means
	// that the disk failed. value must not share the entry's memory.
	apply(a *applier) (value any, refused *api.Error, err error)
}

// decodeChange reads the body of a command of the kind. What it returns may share the reader's
// memory.
func decodeChange(kind byte, r *reader) (Change, error) {
	switch kind {
	case kindSnapshot:
		return decodeSnapshotChange(r), nil
	case kindStream:
		return decodeStreamChange(r), nil
	case kindOnce:
		return decodeOnce(r), nil
	case kindRestore:
		return decodeRestoreChange(r), nil
	case kindRestart:
		return decodeRestart(r), nil
	case kindSubscription:
		return decodeSubscriptionChange(r), nil
	}
	return nil, fmt.Errorf("%w: command kind %d", errUnknownFormat, kind)
}

// ChangeBody encodes a change.
func ChangeBody(c Change) Body { return Body{Kind: c.Kind(), Data: c.encode(nil)}.enveloped(c) }

// extension is a command that may need the envelope KindExtended.
type extension interface{ extended() bool }

// enveloped wraps the command's body in a KindExtended envelope, if the command needs one.
func (b Body) enveloped(command any) Body {
	if e, ok := command.(extension); ok && e.extended() && b.Kind < KindExtended {
		return Body{Kind: KindExtended, Data: append([]byte{byte(b.Kind)}, b.Data...)}
	}
	return b
}

// unwrap takes a command out of its envelope, if it has one.
func unwrap(kind byte, body []byte) (byte, []byte) {
	if kind == KindExtended && len(body) > 0 {
		return body[0], body[1:]
	}
	return kind, body
}

func (d *decoder) change(kind byte, body []byte) error {
	r := reader{Decoder: wire.NewDecoder(body, errMalformed), share: d.share}
	c, err := decodeChange(kind, &r)
	if err != nil {
		return err
	}
	if err := r.End(); err != nil {
		return err
	}
	d.changes = append(d.changes, c)
	return nil
}

func (a *applier) change(c Change) (AppendResult, error) {
	if refused, err := a.refuseErased(c); refused != nil || err != nil {
		return AppendResult{Err: refused}, err
	}
	if _, restore := c.(*RestoreChange); !restore {
		if refused, err := a.refuseRestoring(); refused != nil || err != nil {
			return AppendResult{Err: refused}, err
		}
	}
	value, refused, err := c.apply(a)
	return AppendResult{Value: value, Err: refused}, err
}

// fewBytes is the size up to which a change does not count as growth. Deletes, truncations and
// acknowledgements are smaller.
const fewBytes = 4 << 10

// Grows reports whether an entry makes a store larger, by adding events or other large data. Commands that
// free space or record a subscription's progress do not count. Grows returns false for an unreadable entry;
// applying the entry reports the error.
func Grows(entry []byte) bool {
	r := reader{Decoder: wire.NewDecoder(entry, errMalformed), share: true}
	if v := r.Byte(); v != formatVersion && v != formatUpgraded {
		return false
	}
	for range r.Count(2) {
		kind, body := unwrap(r.Byte(), r.Bytes())
		if r.Err() != nil {
			return false
		}
		switch kind {
		case kindAppend, kindSeveral, KindOrigin, KindConfined, kindRestore:
			return true
		}
		if len(body) > fewBytes {
			return true
		}
	}
	return false
}
