// Package wire decodes binary formats that consist of bytes, varints and length-prefixed byte strings.
package wire

import "encoding/binary"

// Decoder reads values from a byte slice. Its error is sticky: after the first failure every read returns a
// zero value, so a caller can read a whole message and check Err or End once.
//
// Create a Decoder with NewDecoder or NewStrictDecoder. Only Text allocates, also when a read fails.
type Decoder struct {
	rest   []byte
	err    error // what Err returns once failed is set
	failed bool
	strict bool
}

// NewDecoder returns a Decoder that reads b. It reports malformed input with the error malformed, which must
// not be nil.
func NewDecoder(b []byte, malformed error) Decoder {
	return Decoder{rest: b, err: malformed}
}

// NewStrictDecoder is like NewDecoder, but the Decoder accepts varints only in their shortest form. That
// includes counts and lengths.
func NewStrictDecoder(b []byte, malformed error) Decoder {
	return Decoder{rest: b, err: malformed, strict: true}
}

// Fail marks the input as malformed and discards the rest of it.
func (d *Decoder) Fail() { d.rest, d.failed = nil, true }

// FailWith is like Fail, but makes err, which must not be nil, the Decoder's error unless it has already failed.
func (d *Decoder) FailWith(err error) {
	if !d.failed {
		d.err = err
	}
	d.Fail()
}

// Err returns the error of the first failure, or nil.
func (d *Decoder) Err() error {
	if d.failed {
		return d.err
	}
	return nil
}

// End is like Err, but also treats unread bytes as malformed input.
func (d *Decoder) End() error {
	if d.failed || len(d.rest) > 0 {
		return d.err
	}
	return nil
}

// Rest returns the unread bytes without consuming them. It returns nil after a failure.
func (d *Decoder) Rest() []byte { return d.rest }

// Byte reads one byte.
func (d *Decoder) Byte() byte {
	if len(d.rest) == 0 {
		d.Fail()
		return 0
	}
	v := d.rest[0]
	d.rest = d.rest[1:]
	return v
}

// Uvarint reads a number that binary.AppendUvarint has written.
func (d *Decoder) Uvarint() uint64 {
	v, n := binary.Uvarint(d.rest)
	if n <= 0 || d.strict && n > 1 && d.rest[n-1] == 0 {
		d.Fail()
		return 0
	}
	d.rest = d.rest[n:]
	return v
}

// Varint reads a number that binary.AppendVarint has written.
func (d *Decoder) Varint() int64 {
	v := d.Uvarint()
	return int64(v>>1) ^ -int64(v&1)
}

// Count reads the number of items that follow, each of which takes at least size bytes. It fails if the rest
// of the input is too short for them, so a forged count cannot cause a large allocation. size must be positive.
func (d *Decoder) Count(size int) int {
	n := d.Uvarint()
	if n > uint64(len(d.rest)/size) {
		d.Fail()
		return 0
	}
	return int(n)
}

// Take reads the next n bytes. The result shares the input's memory, but appending to it leaves the input intact.
func (d *Decoder) Take(n uint64) []byte {
	if n > uint64(len(d.rest)) {
		d.Fail()
		return nil
	}
	v := d.rest[:n:n]
	d.rest = d.rest[n:]
	return v
}

// Bytes reads a uvarint length and then, like Take, that many bytes. The result is nil only after a failure.
func (d *Decoder) Bytes() []byte { return d.Take(d.Uvarint()) }

// Text is like Bytes, but returns a copy as a string.
func (d *Decoder) Text() string { return string(d.Bytes()) }
