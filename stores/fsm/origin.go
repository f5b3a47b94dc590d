package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/wire"
)

// Events from other systems can carry two more attributes: when they happened, and their source.
// CloudEvents are identified by source and id together, so every sensor may count from 1. Flags in the
// event's encoding mark the attributes:
//
//	flagTimed    the flags are followed by the time of the event (varint, Unix µs). The record's own
//	             time is when the leader accepted it; retention uses that time
//	flagSourced  the source is part of the event's identity. It is the string ce-source in the
//	             metadata, and is stored nowhere else
//
// An event without flagSourced is identified by its id alone. So are CloudEvents written by members that do
// not know the flags; their retries are still recognised, see idSearch.find.
//
// A member that does not know the flags cannot decode such an event. So a command that carries one is
// wrapped in a command of a separate kind:
//
//	origin  kind of the other: append, several or restore (1) · its body
const (
	flagSourced = 8
	flagTimed   = 16
)

// Metadata keys for an event's source and time. They are CloudEvents attributes, as natsbus stores them.
const (
	metadataSource = "ce-source"
	metadataTime   = "ce-time"
)

// member returns the string that the JSON object has under the name, or "" if there is none. The result
// must be identical on every replica and in every release.
func member(object []byte, name string) string {
	if !bytes.Contains(object, []byte(name)) { // most objects lack the name, and need not be parsed
		return ""
	}
	var members map[string]json.RawMessage
	var text string
	if json.Unmarshal(object, &members) != nil || json.Unmarshal(members[name], &text) != nil {
		return ""
	}
	return text
}

// Source returns the source in the event's metadata, or "" if there is none.
func (e *EventRecord) Source() string { return member(e.Metadata, metadataSource) }

// NamesOrigins reports whether the metadata of any event may contain a source or a time.
func (a *Append) NamesOrigins() bool {
	for i := range a.Events {
		if m := a.Events[i].Metadata; bytes.Contains(m, []byte(metadataSource)) ||
			bytes.Contains(m, []byte(metadataTime)) {
			return true
		}
	}
	return false
}

// SetOrigins makes the source in each event's metadata part of its identity, and takes the event's time
// from the metadata unless the event already has one. All members of the store must support KindOrigin. A
// value that is not a valid event time remains ordinary metadata.
func (a *Append) SetOrigins() {
	for i := range a.Events {
		e := &a.Events[i]
		e.Sourced = e.Source() != ""
		text := member(e.Metadata, metadataTime)
		if text == "" || e.Timed {
			continue
		}
		if t, ok := api.ParseTime(text, nil); ok && api.CheckEventTime(t, time.UnixMicro(a.Time)) == nil {
			e.Timed, e.Happened = true, t.UnixMicro()
		}
	}
}

// plain reports whether the event has no source or time of its own, so that members without KindOrigin can
// read it.
func (e *EventRecord) plain() bool { return !e.Sourced && !e.Timed }

// clocksDiffer is an upper bound on clock skew, in microseconds.
const clocksDiffer = 3_600_000_000

// sourceSum is a hash of an event's source, used where the source itself would take too much space.
type sourceSum [16]byte

func sumSource(source string) (s sourceSum) {
	sum := sha256.Sum256([]byte(source))
	copy(s[:], sum[:])
	return s
}

// identity uniquely identifies an event, forever.
type identity struct {
	id      string
	source  sourceSum
	sourced bool
}

func (e *EventRecord) identity() identity {
	if !e.Sourced {
		return identity{id: e.ID}
	}
	return identity{e.ID, sumSource(e.Source()), true}
}

func (rec *record) identity() identity {
	if rec.stub {
		return identity{rec.event.ID, rec.source, rec.event.Sourced}
	}
	return rec.event.identity()
}

// hash returns the hash under which the event is indexed.
func (i *identity) hash() uint64 {
	if !i.sourced {
		return hash64(i.id)
	}
	var room [len(i.source) + api.MaxEventID]byte
	b := append(append(room[:0], i.source[:]...), i.id...)
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:])
}

// called describes the event for an error message.
func (e *EventRecord) called() string {
	if e.Sourced {
		return fmt.Sprintf("event id %q of source %.200q", e.ID, e.Source())
	}
	return fmt.Sprintf("event id %q", e.ID)
}

// origin decodes a KindOrigin or KindConfined command, and returns the kind of the command inside it.
func (d *decoder) origin(body []byte, confined bool) (kind byte, err error) {
	if len(body) == 0 || confined && body[0] == kindRestore {
		return 0, errMalformed
	}
	d.origins = true
	defer func() { d.origins = false }()
	kind, body = body[0], body[1:]
	switch kind {
	case kindAppend:
		err = d.append(body)
	case kindSeveral:
		err = d.several(body)
	case kindRestore:
		if err = d.change(kind, body); err == nil {
			d.changes[len(d.changes)-1].(*RestoreChange).Origins = true
		}
		return kind, err
	default:
		return kind, errMalformed
	}
	if err != nil {
		return kind, err
	}
	a := &d.cmds[len(d.cmds)-1]
	if a.Confined = confined; a.plain() { // a plain append must be encoded without the wrapper
		return kind, errMalformed
	}
	return kind, nil
}

// plain reports whether no event of the append has a source or time of its own.
func (a *Append) plain() bool {
	for i := range a.Events {
		if !a.Events[i].plain() {
			return false
		}
	}
	return true
}

// plainBody reports whether an event in backup format has no source or time of its own.
func plainBody(body []byte) bool {
	r := reader{Decoder: wire.NewDecoder(body, errMalformed), origins: true}
	if len(body) == 0 || body[0] != flagStub {
		return r.Byte()&(flagSourced|flagTimed) == 0
	}
	var rec record
	rec.readStub(&r)
	return !rec.event.Sourced
}

// HasSources reports whether an event of the append has a source.
func (a *Append) HasSources() bool {
	return slices.ContainsFunc(a.Events, func(e EventRecord) bool { return e.Sourced })
}

// PositionOf returns the position of the event with the id, or 0. source is that of a CloudEvent, or empty.
// The event may have been deleted from its stream.
func (f *FSM) PositionOf(id, source string) (position uint64, err error) {
	want := identity{id: id}
	if source != "" {
		want.source, want.sourced = sumSource(source), true
	}
	var tables []*memtable
	err = f.readWith(func(overlaid) { tables = []*memtable{f.active, f.frozen} }, func(v *readTx, _ overlaid) error {
		if err := v.checkNotRestoring(); err != nil {
			return err
		}
		is := func(p uint64) (more bool, err error) {
			if p > v.st.position { // the event is not visible to readers yet
				return true, nil
			}
			value, err := v.record(p)
			if err != nil {
				return false, err
			}
			rec, err := peekRecord(p, value)
			if err == nil && rec.identity() == want {
				position = p
			}
			return position == 0, err
		}
		for _, m := range tables {
			if more, err := m.sharedCandidates(want.hash(), is); !more || err != nil {
				return err
			}
		}
		return v.disk.candidates(want.hash(), is)
	})
	return position, err
}

// StreamAt returns the stream of the event at a position that PositionOf has returned, even if the event is deleted.
func (f *FSM) StreamAt(position uint64) (stream string, err error) {
	err = f.read(func(v *readTx) error {
		at, err := v.front(position)
		if err == nil {
			stream, err = v.name(at.stream)
		}
		return err
	})
	return stream, err
}
