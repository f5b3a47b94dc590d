package transport

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/quorate/quorate/internal/base/wire"
)

// The parts that messages are made of:
//
//	number   uvarint, in its shortest form
//	flag     one byte, 0 or 1
//	bytes    number n · n bytes; none are nil
//	ident    0 (none) | 1 (the sender's own server id) | 2 · bytes (any other)
//	time     seconds since 1970, zigzag, as number · nanoseconds below 10^9 as number
//
// Each value has exactly one encoding, and the decoder accepts no other, so re-encoding a decoded message
// gives the same bytes. Almost every ident in raft's messages is the sender's id, which is known from the
// handshake, so it costs one byte.
const (
	identNone = iota
	identSender
	identOther
)

var errMessage = errors.New("malformed message")

func appendBytes(b, v []byte) []byte {
	return append(binary.AppendUvarint(b, uint64(len(v))), v...)
}

func appendFlag(b []byte, v bool) []byte {
	if v {
		return append(b, 1)
	}
	return append(b, 0)
}

func appendIdent(b []byte, sender string, v []byte) []byte {
	switch {
	case len(v) == 0:
		return append(b, identNone)
	case string(v) == sender:
		return append(b, identSender)
	}
	return appendBytes(append(b, identOther), v)
}

func appendTime(b []byte, t time.Time) []byte {
	sec := t.Unix()
	b = binary.AppendUvarint(b, uint64(sec)<<1^uint64(sec>>63))
	return binary.AppendUvarint(b, uint64(t.Nanosecond()))
}

// decoder parses a message. After the first invalid value, everything reads as zero and Err returns an error
// that matches errMessage.
type decoder struct {
	wire.Decoder
	sender []byte // the sender's id; shared by all messages of a connection, and never changed
}

func newDecoder(b, sender []byte) *decoder {
	return &decoder{wire.NewStrictDecoder(b, errMessage), sender}
}

// fail is like Fail, but adds the reason and the offset to the error.
func (d *decoder) fail(what string) {
	if d.Err() == nil {
		d.FailWith(fmt.Errorf("%w: %s, %d bytes before its end", errMessage, what, len(d.Rest())))
	}
}

func (d *decoder) flag() bool {
	v := d.Byte()
	if v > 1 {
		d.fail("a flag is neither 0 nor 1")
	}
	return v == 1
}

// bytes is like Bytes, but returns nil for an empty value.
func (d *decoder) bytes() []byte {
	if v := d.Bytes(); len(v) > 0 {
		return v
	}
	return nil
}

func (d *decoder) ident() []byte {
	switch d.Byte() {
	case identNone:
		return nil
	case identSender:
		return d.sender
	case identOther:
		v := d.bytes()
		if len(v) == 0 || string(v) == string(d.sender) {
			d.fail("an ident is not in its shortest form")
		}
		return v
	}
	d.fail("an ident is of no known kind")
	return nil
}

func (d *decoder) time() time.Time {
	zz := d.Uvarint()
	nanos := d.Uvarint()
	if nanos >= uint64(time.Second) {
		d.fail("a time has too many nanoseconds")
		return time.Time{}
	}
	t := time.Unix(int64(zz>>1)^-int64(zz&1), int64(nanos))
	// Out of time.Time's range, or the zero time, which the encoder omits instead.
	if t.Unix() != int64(zz>>1)^-int64(zz&1) || t.IsZero() {
		d.fail("a time is out of range")
		return time.Time{}
	}
	return t
}

func (d *decoder) int() int {
	v := d.Uvarint()
	if v > math.MaxInt {
		d.fail("a number is too large")
		return 0
	}
	return int(v)
}
