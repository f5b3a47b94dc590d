package api

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"strconv"
)

// A backup is logical. It has every event with its position, and the rest of the store's state as keys and
// values that only the store interprets. Both come in pages, which a backup file holds and a restore sends
// back:
//
//	events  1 · first position (uvarint) · streams (uvarint) · name (text)… · events (uvarint) · event…
//	event   flags (1, all 0) · stream (uvarint: its place in the list) · version (uvarint) ·
//	        time (varint, Unix µs) · body (bytes)
//	keys    1 · place of the first (uvarint) · keys (uvarint) · key (bytes) value (bytes)…
//
// text and bytes are a uvarint length followed by that many bytes. A body is id, type, data, metadata and
// tags as the store encodes them. It begins with a byte of flags, which is backupScavenged when only the id
// and a checksum are left of the event. Later releases may add flags. A node that does not know a flag
// refuses the page with ErrRestoreRefused and writes none of it. The first release does so for events that
// have their own source or time. The field time is when the store accepted the event.
const (
	backupPageFormat = 1
	backupScavenged  = 4
)

// BackupEvent is an event as a page of a backup stores it.
type BackupEvent struct {
	Position uint64
	Stream   string
	Version  uint64
	Time     int64 // Unix µs
	Body     []byte
}

// Scavenged reports whether the event had been deleted and its space freed when the page was created. Backup
// keys that were read earlier may still show the event as present.
func (e *BackupEvent) Scavenged() bool { return len(e.Body) > 0 && e.Body[0] == backupScavenged }

// Erased returns the StreamHash of the event's stream, if the stream had been erased when the page was
// created. Stream is then a zero byte followed by the hash.
func (e *BackupEvent) Erased() (hash Digest, ok bool) {
	if len(e.Stream) != 1+len(hash) || e.Stream[0] != 0 {
		return hash, false
	}
	return Digest([]byte(e.Stream[1:])), true
}

// BackupKey is a key and its value. A backup holds a store's state other than events in this form.
type BackupKey struct{ Key, Value []byte }

// KeyChange returns the value that a list of changed keys has for a key that was put. That of a deleted key is empty.
func KeyChange(value []byte) []byte { return append([]byte{1}, value...) }

// streamStateKey is the first byte of the key of a stream's state. The value begins with a byte of flags and
// the first version that is not deleted (uvarint).
const streamStateKey = 's'

// FirstVersion decodes a key that holds a stream's state: it returns the stream, and the version below which
// its events are deleted. ok is false for any other key. Within one History that version never decreases,
// until the stream is erased.
func (k BackupKey) FirstVersion() (stream string, first uint64, ok bool) {
	if len(k.Key) < 2 || k.Key[0] != streamStateKey {
		return "", 0, false
	}
	r := pageReader{rest: k.Value}
	r.byte()
	first = r.uvarint()
	return string(k.Key[1:]), first, r.err == nil
}

// Digest is a chain of SHA-256 sums, one for each event or key in order, so it does not depend on page
// boundaries. The zero value is the digest of an empty sequence.
type Digest [sha256.Size]byte

// MarshalText implements encoding.TextMarshaler, as lower-case hexadecimal.
func (d Digest) MarshalText() ([]byte, error) { return []byte(fmt.Sprintf("%x", d[:])), nil }

// UnmarshalText implements encoding.TextUnmarshaler.
func (d *Digest) UnmarshalText(text []byte) error {
	if len(text) != 2*len(d) {
		return fmt.Errorf("a digest has %d hexadecimal digits, this has %d", 2*len(d), len(text))
	}
	for i := range d {
		b, err := strconv.ParseUint(string(text[2*i:2*i+2]), 16, 8)
		if err != nil {
			return fmt.Errorf("a digest has hexadecimal digits only, this has %q", text[2*i:2*i+2])
		}
		d[i] = byte(b)
	}
	return nil
}

// A Digester computes Digests. It reuses its buffer between calls.
type Digester struct{ buf []byte }

// Event returns d extended by an event.
func (h *Digester) Event(d Digest, e *BackupEvent) Digest {
	b := append(h.buf[:0], d[:]...)
	b = binary.BigEndian.AppendUint64(b, e.Position)
	b = appendBytes(b, e.Stream)
	b = binary.AppendUvarint(b, e.Version)
	b = binary.AppendVarint(b, e.Time)
	h.buf = append(b, e.Body...)
	return sha256.Sum256(h.buf)
}

// Key returns d extended by a key.
func (h *Digester) Key(d Digest, k *BackupKey) Digest {
	b := append(h.buf[:0], d[:]...)
	b = appendBytes(b, k.Key)
	h.buf = append(b, k.Value...)
	return sha256.Sum256(h.buf)
}

func appendBytes[T string | []byte](b []byte, v T) []byte {
	b = binary.AppendUvarint(b, uint64(len(v)))
	return append(b, v...)
}

// BackupEvents builds a page of consecutive events.
type BackupEvents struct {
	first, n uint64
	names    []byte
	places   map[string]uint64
	events   []byte
}

// Add adds an event; its position must follow the last one's.
func (p *BackupEvents) Add(e *BackupEvent) {
	if p.n == 0 {
		p.first, p.places = e.Position, make(map[string]uint64)
	}
	place, known := p.places[e.Stream]
	if !known {
		place = uint64(len(p.places))
		p.places[e.Stream] = place
		p.names = appendBytes(p.names, e.Stream)
	}
	p.n++
	p.events = append(p.events, 0)
	p.events = binary.AppendUvarint(p.events, place)
	p.events = binary.AppendUvarint(p.events, e.Version)
	p.events = binary.AppendVarint(p.events, e.Time)
	p.events = appendBytes(p.events, e.Body)
}

// Len returns the approximate size of the page in bytes.
func (p *BackupEvents) Len() int { return len(p.names) + len(p.events) }

// Count returns how many events the page has.
func (p *BackupEvents) Count() int { return int(p.n) }

// Encode returns the page; nil when it is empty.
func (p *BackupEvents) Encode() []byte {
	if p.n == 0 {
		return nil
	}
	b := make([]byte, 0, 32+p.Len())
	b = append(b, backupPageFormat)
	b = binary.AppendUvarint(b, p.first)
	b = binary.AppendUvarint(b, uint64(len(p.places)))
	b = append(b, p.names...)
	b = binary.AppendUvarint(b, p.n)
	return append(b, p.events...)
}

// BackupKeys builds a page of keys.
type BackupKeys struct {
	First uint64 // number of keys on the preceding pages
	n     uint64
	keys  []byte
}

// Add adds a key. It copies both key and value.
func (p *BackupKeys) Add(key, value []byte) {
	p.n++
	p.keys = appendBytes(appendBytes(p.keys, key), value)
}

// Len returns the approximate size of the page in bytes.
func (p *BackupKeys) Len() int { return len(p.keys) }

// Count returns how many keys the page has.
func (p *BackupKeys) Count() int { return int(p.n) }

// Encode returns the page; nil when it is empty.
func (p *BackupKeys) Encode() []byte {
	if p.n == 0 {
		return nil
	}
	b := append(make([]byte, 0, 32+len(p.keys)), backupPageFormat)
	b = binary.AppendUvarint(b, p.First)
	b = binary.AppendUvarint(b, p.n)
	return append(b, p.keys...)
}

// DecodeBackupEvents decodes a page of events. Their bodies share the page's memory.
func DecodeBackupEvents(page []byte) ([]BackupEvent, error) {
	r := pageReader{rest: page}
	r.format()
	first := r.uvarint()
	streams := make([]string, r.count(1))
	for i := range streams {
		streams[i] = string(r.bytes())
	}
	events := make([]BackupEvent, r.count(5))
	for i := range events {
		e := &events[i]
		if r.byte() != 0 {
			r.fail("an event has flags that this version does not know")
		}
		if place := r.uvarint(); place < uint64(len(streams)) {
			e.Stream = streams[place]
		} else {
			r.fail("an event names no stream of the page")
		}
		e.Position, e.Version, e.Time, e.Body = first+uint64(i), r.uvarint(), r.varint(), r.bytes()
	}
	if first == 0 || len(events) == 0 {
		r.fail("there are no events on it")
	}
	return events, r.end()
}

// DecodeBackupKeys decodes a page of keys. first is the number of keys on the preceding pages. Keys and
// values share the page's memory.
func DecodeBackupKeys(page []byte) (first uint64, keys []BackupKey, err error) {
	r := pageReader{rest: page}
	r.format()
	first = r.uvarint()
	keys = make([]BackupKey, r.count(2))
	for i := range keys {
		keys[i] = BackupKey{r.bytes(), r.bytes()}
	}
	if len(keys) == 0 {
		r.fail("there are no keys on it")
	}
	return first, keys, r.end()
}

// pageReader reads values from a page. After the first error it returns zero values.
type pageReader struct {
	rest []byte
	err  error
}

func (r *pageReader) fail(why string) {
	if r.err == nil {
		r.err = errors.New("the page cannot be read: " + why)
	}
	r.rest = nil
}

func (r *pageReader) format() {
	if v := r.byte(); r.err == nil && v != backupPageFormat {
		r.fail(fmt.Sprintf("it has format %d, this version knows %d", v, backupPageFormat))
	}
}

func (r *pageReader) byte() byte {
	if len(r.rest) == 0 {
		r.fail("it ends too early")
		return 0
	}
	v := r.rest[0]
	r.rest = r.rest[1:]
	return v
}

func (r *pageReader) uvarint() uint64 {
	v, n := binary.Uvarint(r.rest)
	if n <= 0 {
		r.fail("it ends too early")
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

func (r *pageReader) varint() int64 {
	v, n := binary.Varint(r.rest)
	if n <= 0 {
		r.fail("it ends too early")
		return 0
	}
	r.rest = r.rest[n:]
	return v
}

// count reads how many items follow, each of at least size bytes, so that a forged count cannot
// make us allocate much.
func (r *pageReader) count(size int) int {
	n := r.uvarint()
	if n > uint64(len(r.rest)/size) {
		r.fail("it ends too early")
		return 0
	}
	return int(n)
}

func (r *pageReader) bytes() []byte {
	n := r.uvarint()
	if n > uint64(len(r.rest)) {
		r.fail("it ends too early")
		return nil
	}
	v := r.rest[:n:n]
	r.rest = r.rest[n:]
	return v
}

func (r *pageReader) end() error {
	if r.err == nil && len(r.rest) > 0 {
		r.fail("there are bytes after its end")
	}
	return r.err
}
