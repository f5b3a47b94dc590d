package fsm

import (
	"errors"
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
)

// idWork is the steps that an append may spend on stored events with its ids. A small request can name thousands of
// large events, and the store's other writes wait meanwhile. A retry of the largest append needs a tenth of it.
const idWork = 20_000

// duplicate checks whether the append was applied before: all its ids exist, in the same streams,
// consecutively, with the same types and data. If so, it returns the original result, whatever the stream's
// current version, so a retry is always safe. A partial match is refused, because writing it would lose or
// duplicate an event.
func (a *applier) duplicate(c *Append) (dup *AppendResult, refused *api.Error, err error) {
	known := 0
	var first record
	var firstPosition, lastPosition uint64
	results, ids := c.results(), idSearch{a: a, c: c, work: work{left: idWork}}
	for i := range c.Events {
		e := &c.Events[i]
		position, rec, err := ids.find(i)
		if errors.Is(err, errSpent) {
			return nil, a.tooLargeToCompare(i), nil
		} else if err != nil {
			return nil, nil, err
		}
		if position == 0 {
			continue
		}
		known++
		lastPosition = position
		if i == 0 {
			first, firstPosition = rec, position
		}
		stream, err := a.name(rec.stream)
		if err != nil {
			return nil, nil, err
		}
		s, err := a.streamState(stream)
		if err != nil {
			return nil, nil, err
		}
		want := c.streamName(c.streamOf(i))
		switch {
		case s.erasure > 0: // some replicas have already scrubbed the stream's name
			a.st.gone.NamedAt = a.index
			return nil, api.ErrEventIDConflict.With("%s is that of an erased event; nothing was written; "+
				"give new events new ids", e.called()), nil
		case known != i+1:
			return nil, conflict(e, stream, rec.version, "but others of this append are new"), nil
		case stream != want:
			return nil, conflict(e, stream, rec.version, "and not in "+want), nil
		case results == nil && rec.version != first.version+uint64(i),
			results != nil && position != firstPosition+uint64(i):
			return nil, conflict(e, stream, rec.version, "which does not follow the event before it"), nil
		case !rec.same(e, rec.version < s.first):
			return nil, conflict(e, stream, rec.version, "with another type or other data"), nil
		case rec.version >= s.first && ids.spend(&rec) != nil:
			return nil, a.tooLargeToCompare(i), nil
		}
		c.result(results, i, rec.version, position)
	}
	switch {
	case known == 0:
		return nil, nil, nil
	case known < len(c.Events):
		return nil, conflict(&c.Events[0], c.Stream, first.version, "but others of this append are new"), nil
	}
	if results != nil {
		return &AppendResult{
			FirstPosition: firstPosition, Position: lastPosition, Duplicate: true, Streams: results,
		}, nil, nil
	}
	n := uint64(len(c.Events))
	return &AppendResult{
		FirstVersion: first.version, Version: first.version + n - 1, FirstPosition: firstPosition,
		Position: lastPosition, Duplicate: true,
	}, nil, nil
}

// tooLargeToCompare refuses an append whose later events are not looked at. One of them may be an erased one.
func (a *applier) tooLargeToCompare(most int) *api.Error {
	if a.st.gone.Erasures > 0 {
		a.st.gone.NamedAt = a.index
	}
	return api.ErrTooLarge.With("the store has events with the ids of this append, and they are too large to "+
		"compare at once; nothing was written; send at most %d of these events in an append", most)
}

func conflict(e *EventRecord, stream string, version uint64, what string) *api.Error {
	return api.ErrEventIDConflict.With("%s is in stream %s already, at version %d, %s; nothing was written; "+
		"give new events new ids", e.called(), stream, version, what)
}

// idSearch finds the stored events that have the identities of an append's events.
type idSearch struct {
	a         *applier
	c         *Append
	work      work
	unsourced map[string]*unsourced // by id, since many sources may use the same one
}

// unsourced is a stored event that is identified by its id alone.
type unsourced struct {
	position uint64
	rec      record // a stub if the event is deleted, on every replica
	source   string // in its metadata
	stream   string
}

// find returns the stored event with the identity of the append's event i. The position is 0 if that was not written
// before.
//
// An event with a source is looked up first by source and id, and then by id alone, because a member that
// does not support sources may have written it. If the stored event is deleted, replicas may have only its
// id, the hash of its type and data, and its arrival time. The match is then decided by those, and an event
// that happened long after that arrival counts as a different event. In a confined append, so does an event of another
// stream, since the result would confirm a guess of the deleted data, or show the event's size.
func (s *idSearch) find(i int) (position uint64, rec record, err error) {
	e, is := &s.c.Events[i], &s.a.ids[i]
	position, rec, err = s.a.lookup(is, s.a.hashes[i], nil)
	if position > 0 || err != nil || !is.sourced {
		return position, rec, err
	}
	u, err := s.byID(is.id)
	if u == nil || err != nil {
		return 0, record{}, err
	}
	written := u.source == e.Source()
	if u.rec.stub {
		elsewhere := u.stream != s.c.streamName(s.c.streamOf(i))
		written = !(s.c.Confined && elsewhere) && u.rec.same(e, true) &&
			!(e.Timed && e.Happened > u.rec.time+clocksDiffer)
	}
	if !written {
		return 0, record{}, nil
	}
	return u.position, u.rec, nil
}

// byID returns nil if no event is identified by the id alone.
func (s *idSearch) byID(id string) (*unsourced, error) {
	if u := s.unsourced[id]; u != nil {
		return u, nil
	}
	var skips func(uint64) (bool, error)
	if s.c.Confined {
		skips = s.isElsewhere
	}
	position, rec, err := s.a.lookup(&identity{id: id}, hash64(id), skips)
	if position == 0 || err != nil {
		return nil, err
	}
	u := &unsourced{position: position, rec: rec}
	if u.stream, err = s.a.name(rec.stream); err != nil {
		return nil, err
	}
	state, err := s.a.streamState(u.stream)
	if err != nil {
		return nil, err
	}
	if rec.stub || rec.version < state.first {
		u.rec = rec.asStub()
	} else {
		u.source = rec.event.Source()
	}
	if s.unsourced == nil {
		s.unsourced = map[string]*unsourced{}
	}
	s.unsourced[id] = u
	return u, s.spend(&u.rec)
}

// spend counts the reading of an event that is not deleted. All replicas must stop at the same event, and so
// cannot count what some of them have scavenged.
func (s *idSearch) spend(rec *record) error {
	if !s.a.upgraded { // a member of 0.4.0 counts nothing
		return nil
	}
	return s.work.spend((len(rec.event.Data) + len(rec.event.Metadata)) / recordWork)
}

// isElsewhere reports whether the event is in none of the append's streams. It unpacks nothing.
func (s *idSearch) isElsewhere(position uint64) (bool, error) {
	v, err := s.a.readTx(true)
	if err != nil {
		return false, err
	}
	stored, err := v.stored(position)
	if err != nil {
		return false, err
	}
	f, isPacked := frontOfReference(position, stored)
	if !isPacked {
		if _, f, err = decodeChecked(position, stored, true); err != nil {
			return false, err
		}
	}
	stream, err := v.name(f.stream)
	return stream != s.c.Stream && !slices.Contains(s.c.Others, stream), err
}

// lookup returns the event with the identity, or position 0 when there is none. Events with the
// same hash are read, and compared by identity, unless skips reports true for their position. skips may be nil.
func (a *applier) lookup(
	want *identity, hash uint64, skips func(position uint64) (bool, error),
) (position uint64, rec record, err error) {
	is := func(p uint64) (more bool, err error) {
		if skips != nil {
			if skipped, err := skips(p); skipped || err != nil {
				return err == nil, err
			}
		}
		value, err := a.record(p)
		if err != nil {
			return false, err
		}
		found, err := decodeRecord(p, value)
		if err != nil {
			return false, err
		}
		has := found.identity()
		if has == *want || isAlias(has.id) && has == want.alias() {
			position, rec = p, found
			return false, nil
		}
		if has.hash() != hash {
			return false, fmt.Errorf("%w: ids: wanted %q at position %d, found %q",
				ErrDamaged, want.id, p, found.event.ID)
		}
		return true, nil
	}
	more, err := a.o.candidates(hash, is)
	if more && err == nil && a.frozen != nil {
		more, err = a.frozen.candidates(hash, is)
	}
	if !more || err != nil {
		return position, rec, err
	}
	d, err := a.disk()
	if err != nil {
		return 0, rec, err
	}
	return position, rec, d.candidates(hash, is)
}
