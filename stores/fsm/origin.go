package fsm

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"time"

	"github.com/quorate/quorate/api"
)

// Events that come from elsewhere say more than others: when they happened, and from which source
// they are. CloudEvents are told from one another by source and id, so a sensor may count from 1 as
// others do. Flags of the event's encoding say so:
//
//	flagTimed    behind the flags stands when the event happened (varint, Unix µs). The record's own
//	             time is when the leader took it; retention goes by that
//	flagSourced  the source is a part of what identifies the event. It is the text ce-source of its
//	             metadata, and stands nowhere else
//
// An event without them is identified by its id alone. So are CloudEvents of members that do not
// know the flags; they are recognised all the same, see find.
//
// A member that does not know the flags cannot read such an event. So what carries one is a command
// of its own kind, which holds another:
//
//	origin  kind of the other: append, several or restore (1) · its body
const (
	flagSourced = 8
	flagTimed   = 16
)

// What metadata say of where an event comes from: CloudEvents' attributes, as natsbus keeps them.
const (
	metadataSource = "ce-source"
	metadataTime   = "ce-time"
)

// member returns the text that the JSON object has under the name; empty: there is none. Every
// replica and every version must find the same.
func member(object []byte, name string) string {
	if !bytes.Contains(object, []byte(name)) { // most have none, and are not parsed
		return ""
	}
	var members map[string]json.RawMessage
	var text string
	if json.Unmarshal(object, &members) != nil || json.Unmarshal(members[name], &text) != nil {
		return ""
	}
	return text
}

// Source returns the source that the event's metadata name; empty: none.
func (e *EventRecord) Source() string { return member(e.Metadata, metadataSource) }

// NamesOrigins reports whether the metadata of an event may say where it comes from.
func (a *Append) NamesOrigins() bool {
	for i := range a.Events {
		if m := a.Events[i].Metadata; bytes.Contains(m, []byte(metadataSource)) || bytes.Contains(m, []byte(metadataTime)) {
			return true
		}
	}
	return false
}

// SetOrigins has events identified by the source that their metadata name, and keep the time that
// these say, unless they have one already. It is for a store whose members all know KindOrigin.
// What is no time at which an event can have happened is no more than metadata.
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

// plain reports whether every member can read the event.
func (e *EventRecord) plain() bool { return !e.Sourced && !e.Timed }

// clocksDiffer is more than clocks do, in microseconds.
const clocksDiffer = 3_600_000_000

// sourceSum stands for a source where its text would take too much room.
type sourceSum [16]byte

func sumSource(source string) (s sourceSum) {
	sum := sha256.Sum256([]byte(source))
	copy(s[:], sum[:])
	return s
}

// identity is what tells an event from all others, forever.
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

// hash returns the hash that leads to the event.
func (i *identity) hash() uint64 {
	if !i.sourced {
		return hash64(i.id)
	}
	var room [len(i.source) + api.MaxEventID]byte
	b := append(append(room[:0], i.source[:]...), i.id...)
	sum := sha256.Sum256(b)
	return binary.BigEndian.Uint64(sum[:])
}

// called names the event in an error.
func (e *EventRecord) called() string {
	if e.Sourced {
		return fmt.Sprintf("event id %q of source %.200q", e.ID, e.Source())
	}
	return fmt.Sprintf("event id %q", e.ID)
}

// origin decodes a command that holds another, and returns that one's kind.
func (d *decoder) origin(body []byte) (kind byte, err error) {
	if len(body) == 0 {
		return 0, errMalformed
	}
	d.origins = true
	defer func() { d.origins = false }()
	switch kind, body = body[0], body[1:]; kind {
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
	if err == nil && d.cmds[len(d.cmds)-1].plain() { // its own kind says it
		err = errMalformed
	}
	return kind, err
}

// plain reports whether every member can read the append's events.
func (a *Append) plain() bool {
	for i := range a.Events {
		if !a.Events[i].plain() {
			return false
		}
	}
	return true
}

// plainBody reports whether every member can read an event as a backup holds it.
func plainBody(body []byte) bool {
	r := reader{rest: body, origins: true}
	if len(body) == 0 || body[0] != flagStub {
		return r.byte()&(flagSourced|flagTimed) == 0
	}
	var rec record
	rec.readStub(&r)
	return !rec.event.Sourced
}

// find returns the event that e is, if it was written before; its position is 0 when there is none.
//
// An event of a source is first looked for among those of its source, and then among those that are
// identified by their ids alone: a member that does not know sources may have written it. Of one
// that is gone, replicas may have no more than its id, the sum of its type and data, and when it
// came: then these tell, and what happened long after that is another event.
func (a *applier) find(e *EventRecord, is *identity, hash uint64) (position uint64, rec record, err error) {
	position, rec, err = a.lookup(is, hash)
	if position > 0 || err != nil || !is.sourced {
		return position, rec, err
	}
	position, rec, err = a.lookup(&identity{id: is.id}, hash64(is.id))
	if position == 0 || err != nil {
		return 0, rec, err
	}
	gone := rec.stub
	if !gone {
		stream, err := a.name(rec.stream)
		if err != nil {
			return 0, rec, err
		}
		s, err := a.streamState(stream)
		if err != nil {
			return 0, rec, err
		}
		gone = rec.version < s.first
	}
	written := rec.event.Source() == e.Source()
	if gone {
		written = rec.same(e, true) && !(e.Timed && e.Happened > rec.time+clocksDiffer)
	}
	if !written {
		return 0, record{}, nil
	}
	return position, rec, nil
}

// PositionOf returns the position of the event with the id, or 0. source is that of a CloudEvent,
// or empty. The event may be gone from its stream.
func (f *FSM) PositionOf(id, source string) (position uint64, err error) {
	want := identity{id: id}
	if source != "" {
		want.source, want.sourced = sumSource(source), true
	}
	var tables []*memtable
	err = f.viewWith(func(overlaid) { tables = []*memtable{f.active, f.frozen} }, func(v *view, _ overlaid) error {
		if err := v.whole(); err != nil {
			return err
		}
		is := func(p uint64) (more bool, err error) {
			if p > v.st.position { // not published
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
