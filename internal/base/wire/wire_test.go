package wire

import (
	"bytes"
	"encoding/binary"
	"errors"
	"math"
	"testing"
)

var errBad = errors.New("malformed")

// sample is what readSample reads: a byte, a uvarint, a varint, a count, two raw bytes and two byte strings.
var sample = []byte{7, 0xac, 0x02, 5, 2, 'x', 'y', 2, 'a', 'b', 1, 'c'}

func readSample(d *Decoder) bool {
	b, u, v, n := d.Byte(), d.Uvarint(), d.Varint(), d.Count(1)
	raw, s, text := d.Take(2), d.Bytes(), d.Text()
	return b == 7 && u == 300 && v == -3 && n == 2 && string(raw) == "xy" && string(s) == "ab" && text == "c"
}

func TestOnlyACompleteMessageIsAccepted(t *testing.T) {
	d := NewDecoder(sample, errBad)
	if !readSample(&d) || d.End() != nil {
		t.Errorf("complete message: wrong values, or error %v", d.End())
	}
	for cut := range len(sample) {
		d := NewDecoder(sample[:cut], errBad)
		readSample(&d)
		if d.Err() != errBad || d.End() != errBad {
			t.Errorf("first %d bytes: Err is %v, End is %v", cut, d.Err(), d.End())
		}
	}
	d = NewDecoder(append(bytes.Clone(sample), 9), errBad)
	if !readSample(&d) || d.Err() != nil || d.End() != errBad || !bytes.Equal(d.Rest(), []byte{9}) {
		t.Errorf("extra byte: Err is %v, End is %v, Rest is %v", d.Err(), d.End(), d.Rest())
	}
}

func TestTheFirstErrorSticks(t *testing.T) {
	other := errors.New("other")
	d := NewDecoder(sample, errBad)
	d.FailWith(other)
	if d.Byte() != 0 || d.Uvarint() != 0 || d.Varint() != 0 || d.Count(1) != 0 ||
		d.Take(1) != nil || d.Bytes() != nil || d.Text() != "" || d.Rest() != nil {
		t.Error("a read after a failure returned a value")
	}
	if d.Err() != other || d.End() != other {
		t.Errorf("Err is %v, End is %v, want %v", d.Err(), d.End(), other)
	}
	d = NewDecoder(sample, errBad)
	d.Fail()
	d.FailWith(other)
	if d.Err() != errBad {
		t.Errorf("Err is %v, want %v", d.Err(), errBad)
	}
}

func TestCountIsBoundedByTheInput(t *testing.T) {
	for _, c := range []struct {
		count      uint64
		size, left int
		ok         bool
	}{{0, 1, 0, true}, {1, 1, 0, false}, {2, 3, 6, true}, {2, 3, 5, false}, {1 << 63, 2, 8, false}} {
		d := NewDecoder(append(binary.AppendUvarint(nil, c.count), make([]byte, c.left)...), errBad)
		n := d.Count(c.size)
		if (d.Err() == nil) != c.ok || c.ok && uint64(n) != c.count || !c.ok && n != 0 {
			t.Errorf("%+v: got %d, %v", c, n, d.Err())
		}
	}
}

func TestBytesShareTheInput(t *testing.T) {
	in := []byte{1, 'a', 0}
	d := NewDecoder(in, errBad)
	if b := d.Bytes(); &b[0] != &in[1] || cap(b) != 1 {
		t.Errorf("got a copy, or capacity %d", cap(b))
	}
	if b := d.Bytes(); b == nil || len(b) != 0 || d.End() != nil {
		t.Errorf("empty string: got %#v, %v", b, d.End())
	}
	d = NewDecoder(binary.AppendUvarint(nil, math.MaxUint64), errBad)
	if b := d.Bytes(); b != nil || d.Err() != errBad {
		t.Errorf("huge length: got %v, %v", b, d.Err())
	}
	d = NewStrictDecoder([]byte{0x81, 0, 'a'}, errBad)
	if b := d.Bytes(); b != nil || d.Err() != errBad {
		t.Errorf("padded length: got %v, %v", b, d.Err())
	}
}

func TestDecodingDoesNotAllocate(t *testing.T) {
	for _, in := range [][]byte{sample, sample[:2]} {
		allocs := testing.AllocsPerRun(10, func() {
			d := NewDecoder(in, errBad)
			readSample(&d) // the decoder's input does not escape to the heap
			_ = d.End()
		})
		if allocs != 0 {
			t.Errorf("%v: %v allocations", in, allocs)
		}
	}
}

// A Decoder accepts the same varints as encoding/binary. A strict Decoder accepts only those that
// encoding/binary writes.
func FuzzVarints(f *testing.F) {
	for _, seed := range [][]byte{{}, {0}, {1}, {0x80}, {0x80, 0}, {0x81, 0x80, 0}, bytes.Repeat([]byte{0xff}, 11)} {
		f.Add(seed)
	}
	f.Add(binary.AppendVarint(nil, math.MinInt64))
	f.Add(binary.AppendVarint(nil, math.MaxInt64))
	f.Fuzz(func(t *testing.T, in []byte) {
		u, n := binary.Uvarint(in)
		v, _ := binary.Varint(in)
		unsigned, signed, strict := NewDecoder(in, errBad), NewDecoder(in, errBad), NewStrictDecoder(in, errBad)
		if got := unsigned.Uvarint(); got != u || (unsigned.Err() == nil) != (n > 0) {
			t.Errorf("Uvarint: got %d, %v, want %d", got, unsigned.Err(), u)
		}
		if got := signed.Varint(); got != v || (signed.Err() == nil) != (n > 0) {
			t.Errorf("Varint: got %d, %v, want %d", got, signed.Err(), v)
		}
		shortest := n == len(binary.AppendUvarint(nil, u))
		if got := strict.Uvarint(); (strict.Err() == nil) != shortest || shortest && got != u {
			t.Errorf("strict Uvarint: got %d, %v", got, strict.Err())
		}
	})
}
