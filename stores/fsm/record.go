package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/wire"
	"github.com/quorate/quorate/stores/fsm/runs"
)

// ErrDamaged means that what the disk holds is not what was written. The replica must be set aside and
// recopied; it is never repaired by guessing.
var ErrDamaged = runs.ErrDamaged

// DamagedEvent is the ErrDamaged for one event's record. Another replica's copy of the record can replace
// it; see Heal.
type DamagedEvent struct {
	Position uint64
	reason   string
}

func (e *DamagedEvent) Error() string {
	return fmt.Sprintf("%v: event %d %s", ErrDamaged, e.Position, e.reason)
}

func (e *DamagedEvent) Unwrap() error { return ErrDamaged }

// checkRecord verifies a record's checksum, and returns the checksum.
func checkRecord(position uint64, value []byte) (sum uint32, err error) {
	if len(value) < 4 {
		return 0, &DamagedEvent{position, fmt.Sprintf("has %d bytes", len(value))}
	}
	want, got := binary.BigEndian.Uint32(value), checksum(position, value[4:])
	if want != got {
		return 0, &DamagedEvent{position, fmt.Sprintf("has the checksum %08x, and says %08x", got, want)}
	}
	return got, nil
}

// ErrPanic is the ErrDamaged for a panic. bbolt panics when it cannot read a page, but a panic may also be
// a bug, which the same request could trigger on every replica.
var ErrPanic = fmt.Errorf("%w: panic", ErrDamaged)

// A stored event:
//
//	CRC32C (4) over position and the rest · front · time (varint, Unix µs) · event as in command.go
//	       or, of an event that was scavenged, a stub: see below
//	front  stream number (uvarint) · version (uvarint) ·
//	       how far back each of its pointers leads, in positions (uvarint each), see backpointers.go
//
// The position is the key, and the stream's name is stored once, in the bucket names. A record is the same
// on every replica.
var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// maxPointers is the most pointers to earlier events of its stream that a record can have: 8^21 is the
// highest power of eight below 2^64.
const maxPointers = 22

// front is the beginning of a record.
type front struct {
	stream  uint64
	version uint64
	n       int
	back    [maxPointers]uint64 // positions of the earlier events that the record points to; the first n are used
}

type record struct {
	stream  uint64
	version uint64
	time    int64
	event   EventRecord
	stub    bool      // only the event's id and sum remain; see flagStub
	sum     uint64    // in a stub: the hash of the removed event
	source  sourceSum // in a stub: the hash of the event's source, if it had one
}

// appendRecord appends to b the record of the event at the position. raw is the encoded event, which is the
// next one of the stream with head h.
func appendRecord(b []byte, position uint64, h *head, time int64, raw []byte) []byte {
	start := len(b)
	b = append(b, 0, 0, 0, 0)
	b = binary.AppendUvarint(b, h.number)
	b = binary.AppendUvarint(b, h.count)
	for l := range pointers(h.count) {
		b = binary.AppendUvarint(b, position-h.path[l])
	}
	b = binary.AppendVarint(b, time)
	b = append(b, raw...)
	binary.BigEndian.PutUint32(b[start:], checksum(position, b[start+4:]))
	return b
}

// recordOverhead is the most bytes that appendRecord adds to an encoded event.
const recordOverhead = 4 + (2+maxPointers+1)*binary.MaxVarintLen64

func checksum(position uint64, body []byte) uint32 {
	sum := ^uint32(0)
	// uses the table directly, because a slice passed to package crc32 would escape to the heap
	for shift := 56; shift >= 0; shift -= 8 {
		sum = castagnoli[byte(sum)^byte(position>>shift)] ^ sum>>8
	}
	return crc32.Update(^sum, castagnoli, body)
}

// readFront decodes the front of a record.
func (r *reader) readFront(position uint64) (f front) {
	f.stream, f.version = r.Uvarint(), r.Uvarint()
	f.n = pointers(f.version)
	for l := range f.n {
		d := r.Uvarint()
		if d == 0 || d >= position {
			r.Fail()
			return f
		}
		f.back[l] = position - d
	}
	return f
}

// decodeFront decodes only the front and does not verify the checksum. The result is unconfirmed until the
// record that it points to has been decoded and checked against it.
func decodeFront(position uint64, value []byte) (front, error) {
	if len(value) < 4 {
		return front{}, fmt.Errorf("%w: event %d has %d bytes", ErrDamaged, position, len(value))
	}
	r := newReader(value[4:])
	f := r.readFront(position)
	if r.Err() != nil {
		return front{}, fmt.Errorf("%w: event %d: %w", ErrDamaged, position, r.Err())
	}
	return f, nil
}

// decodeRecord decodes a copy of value, which may be in bbolt's memory.
func decodeRecord(position uint64, value []byte) (record, error) {
	rec, _, err := decodeWithFront(position, value)
	return rec, err
}

func decodeWithFront(position uint64, value []byte) (record, front, error) {
	return decodeChecked(position, bytes.Clone(value), false)
}

// decodeChecked verifies and decodes a record. Slices in the result share value's memory, and so do strings
// if share is set.
func decodeChecked(position uint64, value []byte, share bool) (record, front, error) {
	if _, err := checkRecord(position, value); err != nil {
		return record{}, front{}, err
	}
	r := reader{Decoder: wire.NewDecoder(value[4:], errMalformed), share: share, origins: true}
	f := r.readFront(position)
	rec := record{stream: f.stream, version: f.version, time: r.Varint()}
	if len(r.Rest()) > 0 && r.Rest()[0] == flagStub {
		rec.readStub(&r)
	} else {
		rec.event = r.event()
	}
	if err := r.End(); err != nil {
		return record{}, front{}, fmt.Errorf("%w: event %d: %w", ErrDamaged, position, err)
	}
	return rec, f, nil
}

// happened returns the event's time as readers see it, in Unix microseconds.
func (rec *record) happened() int64 {
	if rec.event.Timed {
		return rec.event.Happened
	}
	return rec.time
}

func (rec *record) toAPI(position uint64, stream string) api.Event {
	e := api.Event{
		Position: position, Stream: stream, Version: rec.version, ID: rec.event.ID, Type: rec.event.Type,
		Time: time.UnixMicro(rec.happened()).UTC(), Metadata: rec.event.Metadata, Tags: rec.event.Tags,
	}
	if rec.event.Timed {
		e.Taken = time.UnixMicro(rec.time).UTC()
	}
	if rec.event.JSON {
		e.Data = rec.event.Data
	} else {
		e.DataBase64 = rec.event.Data
	}
	return e
}

func u64(v uint64) []byte { return binary.BigEndian.AppendUint64(nil, v) }

func parseU64(b []byte) uint64 {
	if len(b) != 8 {
		return 0
	}
	return binary.BigEndian.Uint64(b)
}

// Scavenging replaces the record of a deleted event with a stub. The stub keeps the pointers that lead to
// other events (front), the id that makes retries safe, and the hash of type and data that a retry is
// compared with (sum):
//
//	stub   CRC32C (4) as of a record · front · time (varint) · flagStub (1) · id (text) · sum (8) ·
//	       of an event that is identified by its source too: sum of that (16)
//
// A stub is derived from the record alone, so replicas can be compared whether they have the record or its stub.
const flagStub = 4

// sum returns a 64-bit hash of the fields that a retry of the event must match.
func (e *EventRecord) sum() uint64 {
	var flags byte
	if e.JSON {
		flags |= flagJSON
	}
	h := sha256.New()
	h.Write([]byte{flags, byte(len(e.Type)), byte(len(e.Type) >> 8)})
	h.Write([]byte(e.Type))
	h.Write(e.Data)
	return binary.BigEndian.Uint64(h.Sum(nil))
}

// appendStub appends to b the stub that replaces the record in value. The record may already be a stub.
func appendStub(b []byte, position uint64, value []byte) ([]byte, error) {
	rec, f, err := decodeChecked(position, value, true)
	if err != nil {
		return b, err
	}
	if rec.stub {
		return append(b, value...), nil
	}
	return rec.appendStub(b, position, &f, rec.identity()), nil
}

// asStub returns what a replica has of an event without a source, once it is scavenged.
func (rec *record) asStub() record {
	if rec.stub {
		return *rec
	}
	return record{
		stream: rec.stream, version: rec.version, time: rec.time, event: EventRecord{ID: rec.event.ID}, stub: true,
		sum: rec.event.sum(),
	}
}

func (rec *record) appendStub(b []byte, position uint64, f *front, is identity) []byte {
	sum := rec.sum
	if !rec.stub {
		sum = rec.event.sum()
	}
	start := len(b)
	b = append(b, 0, 0, 0, 0)
	b = binary.AppendUvarint(b, f.stream)
	b = binary.AppendUvarint(b, f.version)
	for l := range f.n {
		b = binary.AppendUvarint(b, position-f.back[l])
	}
	b = binary.AppendVarint(b, rec.time)
	b = append(b, flagStub)
	b = appendBytes(b, is.id)
	b = binary.BigEndian.AppendUint64(b, sum)
	if is.sourced {
		b = append(b, is.source[:]...)
	}
	binary.BigEndian.PutUint32(b[start:], checksum(position, b[start+4:]))
	return b
}

// looksLikeStub is a quick test for readers that expect few stubs. It does not verify the checksum, so the
// result is unconfirmed until the record is decoded.
func looksLikeStub(position uint64, value []byte) bool {
	r := newReader(value[min(4, len(value)):])
	r.readFront(position)
	r.Varint()
	return len(r.Rest()) > 0 && r.Rest()[0] == flagStub
}

// readStub decodes the part of a stub that follows the time.
func (rec *record) readStub(r *reader) {
	r.Byte()
	rec.stub = true
	rec.event.ID = r.text()
	if len(r.Rest()) < 8 {
		r.Fail()
		return
	}
	rec.sum = binary.BigEndian.Uint64(r.Take(8))
	if len(r.Rest()) == len(rec.source) {
		rec.event.Sourced = true
		copy(rec.source[:], r.Take(uint64(len(rec.source))))
	}
}

// same reports whether e could be a retry of the event. gone means that the event is deleted in the
// replicated state; every replica then compares only the sums.
func (rec *record) same(e *EventRecord, gone bool) bool {
	switch {
	case rec.stub:
		return rec.sum == e.sum()
	case gone:
		return rec.event.sum() == e.sum()
	}
	return rec.event.Type == e.Type && rec.event.JSON == e.JSON && string(rec.event.Data) == string(e.Data)
}
