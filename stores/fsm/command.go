package fsm

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"unsafe"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/wire"
)

// An entry is one or more commands. The leader may put the requests that are waiting together into one entry.
//
//	entry    formatVersion or formatUpgraded (1) · count (uvarint) · count × command
//	command  kind (1) · length (uvarint) · body (length bytes)
//	append   kind 1: time (varint, Unix µs) · expected (varint) · stream (text) · events (uvarint) · event…
//	several  kind 2: see multistream.go
//	others   kinds from 3 on: see change.go
//	origin   kinds 7 and 9: one of the others whose events carry a source or time, see origin.go
//	event    flags (1: 1 = JSON, 2 = has data; others see origin.go) · id (text) · type (text) ·
//	         data (bytes) · metadata (bytes) · tags (uvarint) · tag (text)…
//
// text and bytes are a uvarint length and that many bytes. A reader that does not know the format version
// or a kind returns api.ErrUnknownFormat and changes nothing; the length lets later versions add kinds.
const (
	formatVersion  = 1
	formatUpgraded = 2 // the same, under the rules that release 0.4.0 lacks; see Upgraded
	kindAppend     = 1
	kindSeveral    = 2

	flagJSON    = 1
	flagHasData = 2
)

// Kinds is the highest kind of command that this program can apply.
const Kinds = kindRestart

// PreviousKinds is the highest kind that the previous release can apply. A leader must not propose a higher
// one until the upgrade is finished: an older member would skip the command, and diverge from then on.
const PreviousKinds = KindExtended

// Append is the command to append events to one stream or several, atomically.
type Append struct {
	Time     int64  // Unix microseconds at the leader
	Stream   string // 1 to api.MaxStreamName bytes; with several streams, the first event's stream
	Expected int64  // api.Expect*, or the exact last version of Stream; ExpectAny when there are several streams
	Events   []EventRecord

	Others     []string        // further streams, in the order in which events first name them
	Of         []int           // with Others: the stream of each event, 0 for Stream and i for Others[i-1]
	Conditions []api.Condition // checked against the state before the append

	Confined bool // its CloudEvents are compared with no plain event of another stream; see idSearch.find
}

// Kind returns the lowest kind of command that can express the append.
func (a *Append) Kind() int {
	switch {
	case a.plain():
		return a.form()
	case a.Confined:
		return KindConfined
	}
	return KindOrigin
}

// form returns the kind of command that the append's streams and conditions require: kindSeveral or
// kindAppend.
func (a *Append) form() int {
	if len(a.Others)+len(a.Conditions) > 0 {
		return kindSeveral
	}
	return kindAppend
}

// Body is a command as it is encoded in an entry.
type Body struct {
	Kind int
	Data []byte

	prefixes bool // a condition has type prefixes
}

// EventRecord is an event as it is stored.
type EventRecord struct {
	ID       string
	Type     string
	Data     []byte // nil if the event has no data
	JSON     bool   // Data is JSON and is returned as JSON; otherwise it is returned as base64
	Metadata []byte // a JSON object, or nil
	Tags     []string

	Sourced  bool  // the source in Metadata identifies the event, with its id; see origin.go
	Timed    bool  // the event has its own timestamp, Happened
	Happened int64 // Unix microseconds; valid if Timed is set
}

var errMalformed = errors.New("malformed entry")
var errUnknownFormat = errors.New("entry of an unknown format")

// Encode encodes the commands as one entry.
func Encode(cmds ...Append) []byte {
	bodies := make([]Body, len(cmds))
	for i := range cmds {
		bodies[i] = cmds[i].Body()
	}
	return EncodeBodies(bodies)
}

// EncodeBodies builds an entry from commands that Body has already encoded. See [Upgraded] before proposing it.
func EncodeBodies(bodies []Body) []byte {
	size := 16
	for i := range bodies {
		size += len(bodies[i].Data) + 8
	}
	b := make([]byte, 0, size)
	b = append(b, formatVersion)
	b = binary.AppendUvarint(b, uint64(len(bodies)))
	for i := range bodies {
		b = append(b, byte(bodies[i].Kind))
		b = appendBytes(b, bodies[i].Data)
		if bodies[i].prefixes {
			b[0] = formatUpgraded
		}
	}
	if len(b)+recordOverhead >= packFrom {
		b[0] = formatUpgraded
	}
	return b
}

// Upgraded reports whether the entry is to be applied under rules that release 0.4.0 lacks, and so cannot be applied by
// it: large events are packed, the search for ids is bounded, and a condition's prefixes may stand for any number of
// types. An entry that these rules cannot affect is not marked.
func Upgraded(entry []byte) bool { return len(entry) > 0 && entry[0] == formatUpgraded }

// Downgrade changes an entry so that replicas apply it as release 0.4.0 does.
func Downgrade(entry []byte) { entry[0] = formatVersion }

// Body encodes the command.
func (a *Append) Body() Body {
	kind := a.Kind()
	var b []byte
	if kind != a.form() {
		b = append(make([]byte, 0, a.size()), byte(a.form()))
	}
	if a.form() != kindSeveral {
		return Body{Kind: kind, Data: a.encode(b)}
	}
	body := Body{Kind: kind, Data: a.encodeSeveral(b)}.enveloped(a)
	body.prefixes = slices.ContainsFunc(a.Conditions, func(c api.Condition) bool {
		return c.Query != nil && slices.ContainsFunc(c.Query.Items, hasTypePrefixes)
	})
	return body
}

func hasTypePrefixes(it api.QueryItem) bool { return len(it.TypePrefixes) > 0 }

// size returns the approximate size of the command in bytes.
func (a *Append) size() int {
	size := 32 + len(a.Stream) + 64*(len(a.Others)+len(a.Conditions))
	for i := range a.Events {
		e := &a.Events[i]
		size += 24 + len(e.ID) + len(e.Type) + len(e.Data) + len(e.Metadata)
		for _, tag := range e.Tags {
			size += 2 + len(tag)
		}
	}
	return size
}

func (a *Append) encode(b []byte) []byte {
	if b == nil {
		b = make([]byte, 0, a.size())
	}
	b = binary.AppendVarint(b, a.Time)
	b = binary.AppendVarint(b, a.Expected)
	b = appendBytes(b, a.Stream)
	b = binary.AppendUvarint(b, uint64(len(a.Events)))
	for i := range a.Events {
		b = a.Events[i].encode(b)
	}
	return b
}

func (e *EventRecord) encode(b []byte) []byte {
	var flags byte
	if e.JSON {
		flags |= flagJSON
	}
	if e.Data != nil {
		flags |= flagHasData
	}
	if e.Sourced {
		flags |= flagSourced
	}
	if e.Timed {
		flags |= flagTimed
	}
	b = append(b, flags)
	if e.Timed {
		b = binary.AppendVarint(b, e.Happened)
	}
	b = appendBytes(b, e.ID)
	b = appendBytes(b, e.Type)
	b = appendBytes(b, e.Data)
	b = appendBytes(b, e.Metadata)
	b = binary.AppendUvarint(b, uint64(len(e.Tags)))
	for _, t := range e.Tags {
		b = appendBytes(b, t)
	}
	return b
}

func appendBytes[T string | []byte](b []byte, v T) []byte {
	b = binary.AppendUvarint(b, uint64(len(v)))
	return append(b, v...)
}

// Decode reads an entry. Slices of the result share data's memory. Anything that Encode does not
// write is refused.
func Decode(data []byte) ([]Append, error) {
	d := decoder{cmds: []Append{}}
	err := d.entry(data)
	if err != nil {
		return nil, err
	}
	return d.cmds, nil
}

// decoder reads entries, one after the other, into the same memory.
type decoder struct {
	share  bool // strings in the result also share the entry's memory, which must not change while they are in use
	cmds   []Append
	events []EventRecord // backing array of the commands' events
	raws   [][]byte      // the encodings of all events, in the order of cmds

	kinds   []byte // each command's kind after unwrapping, in entry order; appends are in cmds, the others in changes
	highest byte   // the highest kind of command in the entry
	changes []Change
	origins bool // the current command's events may carry their own source or time
}

// reset drops the references to the last entry, and retains the buffers.
func (d *decoder) reset() {
	clear(d.cmds)
	clear(d.events)
	clear(d.raws)
	*d = decoder{share: d.share, cmds: d.cmds[:0], events: d.events[:0], raws: d.raws[:0], kinds: d.kinds[:0]}
}

func (d *decoder) entry(data []byte) error {
	r := reader{Decoder: wire.NewDecoder(data, errMalformed), share: d.share}
	if v := r.Byte(); r.Err() == nil && v != formatVersion && v != formatUpgraded {
		return fmt.Errorf("%w: version %d", errUnknownFormat, v)
	}
	n := r.Count(2)
	d.reset()
	d.cmds, d.events, d.raws = slices.Grow(d.cmds, n), slices.Grow(d.events, n), slices.Grow(d.raws, n)
	for range n {
		kind := r.Byte()
		body := r.Bytes()
		if r.Err() != nil {
			return r.Err()
		}
		d.highest = max(d.highest, kind)
		kind, body = unwrap(kind, body)
		var err error
		switch kind {
		case kindAppend:
			err = d.append(body)
		case kindSeveral:
			err = d.several(body)
		case KindOrigin, KindConfined:
			kind, err = d.origin(body, kind == KindConfined)
		default:
			err = d.change(kind, body)
		}
		d.kinds = append(d.kinds, kind)
		if err != nil {
			return err
		}
	}
	return r.End()
}

func (d *decoder) append(body []byte) error {
	r := reader{Decoder: wire.NewDecoder(body, errMalformed), share: d.share, origins: d.origins}
	a := d.next()
	a.Time, a.Expected, a.Stream = r.Varint(), r.Varint(), r.text()
	n := r.Count(6)
	d.room(a, n)
	for range n {
		d.event(&r, a)
	}
	return r.End()
}

// next returns the command to be decoded into.
func (d *decoder) next() *Append {
	d.cmds = append(d.cmds, Append{})
	return &d.cmds[len(d.cmds)-1]
}

// room allocates space for n events in the command.
func (d *decoder) room(a *Append, n int) {
	at := len(d.events)
	d.events = slices.Grow(d.events, n)[:at+n]
	a.Events = d.events[at : at : at+n]
}

func (d *decoder) event(r *reader, a *Append) {
	before := r.Rest()
	a.Events = append(a.Events, r.event())
	d.raws = append(d.raws, before[:len(before)-len(r.Rest())])
}

func (r *reader) event() EventRecord {
	flags, known := r.Byte(), byte(flagJSON|flagHasData)
	if r.origins {
		known |= flagSourced | flagTimed
	}
	if flags&^known != 0 {
		r.Fail()
	}
	e := EventRecord{JSON: flags&flagJSON != 0, Sourced: flags&flagSourced != 0, Timed: flags&flagTimed != 0}
	if e.Timed {
		e.Happened = r.Varint()
	}
	e.ID, e.Type = r.text(), r.text()
	data := r.Bytes()
	switch {
	case flags&flagHasData != 0:
		e.Data = data
	case len(data) > 0 || e.JSON:
		r.Fail()
	}
	if m := r.Bytes(); len(m) > 0 {
		e.Metadata = m
	}
	if n := r.Count(1); n > 0 {
		e.Tags = make([]string, n)
		for i := range e.Tags {
			e.Tags[i] = r.text()
		}
	}
	return e
}

// reader decodes values from a byte slice. After the first error it returns zero values, so a decoder needs
// to check for errors only once.
type reader struct {
	wire.Decoder
	share   bool // strings share the input's memory
	origins bool // events may carry their own source or time
}

func newReader(b []byte) reader { return reader{Decoder: wire.NewDecoder(b, errMalformed)} }

// text reads a string, which is a copy unless share is set.
func (r *reader) text() string {
	b := r.Bytes()
	if r.share {
		return unsafe.String(unsafe.SliceData(b), len(b))
	}
	return string(b)
}
