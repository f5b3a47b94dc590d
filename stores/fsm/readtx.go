package fsm

import (
	"strings"

	"github.com/quorate/quorate/api"
)

// readTx is a consistent read of the state after one entry: two layers in memory on top of a bbolt read
// transaction. If a flush commits at that moment, the transaction may also hold the contents of the lower
// layer, but never anything newer: all three are taken under mu, and a layer is dropped under mu after the
// commit that wrote it. Where they overlap they agree, and everything is looked up by position, number or
// name, in the upper layer first. So nothing is missed or seen twice.
type readTx struct {
	st    state
	upper layer
	lower layer
	disk  *disk

	upperTags, lowerTags *tagIndex // nil if there is no such memtable
	upperKeys, lowerKeys *keyMap
}

// diskEnd returns the last position that is looked up on disk, and lowerEnd the last one in the lower
// memtable. Later events are in the upper memtable.
func (v *readTx) diskEnd() uint64 {
	if v.lowerTags != nil {
		return v.lower.base.position
	}
	return v.lowerEnd()
}

func (v *readTx) lowerEnd() uint64 {
	if v.upperTags != nil {
		return v.upper.base.position
	}
	return v.st.position
}

// record returns the record of the event at the position, which must not be above st.position.
func (v *readTx) record(position uint64) ([]byte, error) {
	value, err := v.stored(position)
	if isReference(value) { // v.disk may be nil otherwise
		value = v.disk.packed.recordOf(position, value)
	}
	return value, err
}

// stored returns the record, or the reference that stands for it.
func (v *readTx) stored(position uint64) ([]byte, error) {
	if rec := v.upper.record(position); rec != nil {
		return rec, nil
	}
	if rec := v.lower.record(position); rec != nil {
		return rec, nil
	}
	return v.disk.stored(position)
}

// front unpacks no record.
func (v *readTx) front(position uint64) (front, error) {
	value, err := v.stored(position)
	if err != nil {
		return front{}, err
	}
	if f, ok := frontOfReference(position, value); ok {
		return f, nil
	}
	return decodeFront(position, value)
}

// name returns the name of a stream number.
func (v *readTx) name(number uint64) (string, error) {
	if name, ok := v.upper.name(number); ok {
		return name, nil
	}
	if name, ok := v.lower.name(number); ok {
		return name, nil
	}
	return v.disk.name(number)
}

// overlaid holds copies of stream heads from the memtables, taken at one moment.
type overlaid map[string]head

func (o overlaid) add(name string, of ...*memtable) {
	for _, l := range of {
		if l != nil && l.heads[name] != nil {
			o[name] = l.heads[name].clone()
			return
		}
	}
}

// read runs fn on a consistent state that includes everything applied so far.
func (f *FSM) read(fn func(v *readTx) error) error {
	return f.readWith(nil, func(v *readTx, _ overlaid) error { return fn(v) })
}

// readWithHead runs fn on a consistent state and the stream's head in that state. The head's count is 0 if
// the stream does not exist.
func (f *FSM) readWithHead(name string, fn func(v *readTx, h head) error) error {
	return f.readWith(func(o overlaid) { o.add(name, f.active, f.frozen) }, func(v *readTx, o overlaid) error {
		h, ok := o[name]
		if !ok {
			var err error
			if h, err = v.disk.head(name); err != nil {
				return err
			}
		}
		return fn(v, h)
	})
}

// readWithHeads runs fn on a consistent state and the memtables' heads of the streams whose names begin
// with prefix and are greater than after.
func (f *FSM) readWithHeads(prefix, after string, fn func(v *readTx, o overlaid) error) error {
	return f.readWith(func(o overlaid) {
		for _, l := range []*memtable{f.active, f.frozen} {
			if l == nil {
				continue
			}
			for name := range l.heads {
				if _, known := o[name]; !known && !isAlias(name) && strings.HasPrefix(name, prefix) &&
					(after == "" || name > after) {
					o.add(name, l)
				}
			}
		}
	}, fn)
}

// readWith runs fn on a consistent state. grab is called with mu held, to copy the heads that fn needs from
// the memtables.
func (f *FSM) readWith(grab func(overlaid), fn func(*readTx, overlaid) error) error {
	release, err := f.acquire()
	if err != nil {
		return err
	}
	defer release()
	return f.readAcquired(grab, fn)
}

// readAcquired is readWith for a caller that has already acquired the file.
func (f *FSM) readAcquired(grab func(overlaid), fn func(*readTx, overlaid) error) error {
	var v readTx
	o := make(overlaid)
	f.mu.RLock()
	v.st = f.state
	if f.active != nil {
		v.upper, v.upperTags, v.upperKeys = f.active.shown, &f.active.tags, f.active.shownKeys
	}
	if f.frozen != nil {
		v.lower, v.lowerTags, v.lowerKeys = f.frozen.shown, &f.frozen.tags, f.frozen.shownKeys
	}
	if grab != nil {
		grab(o)
	}
	tx, err := begin(f.db, false)
	f.mu.RUnlock()
	if err != nil {
		return err
	}
	defer tx.Rollback()
	return guard(func() error {
		var err error
		if v.disk, err = openDisk(tx); err != nil {
			return err
		}
		if f.hookRead != nil {
			f.hookRead()
		}
		return fn(&v, o)
	})
}

// visibility decides which events a reader can see. An event is hidden if its version is below its stream's
// first version, or if it is older than its stream's maximum age. While no stream has a state, nothing is
// looked up.
//
// A read may also have a filter. Events that it does not select are skipped like deleted events.
type visibility struct {
	v     *readTx
	now   int64 // Unix microseconds; if 0, no event counts as expired
	name  func(*record) (string, error)
	known map[uint64]streamState // cached stream states by stream number, without their custom metadata
	left  int                    // hidden events that the page may still skip
	// The bytes of the records that the filter has looked at in vain. Those of other streams count apart, or a reader
	// could measure them against its own.
	skipped, foreign int

	since   *int64      // if set, only events that happened at or after this time (Unix microseconds)
	query   *api.Query  // if set, only events that it selects
	streams api.NameSet // if set, only events of these streams
}

// A page skips at most this many hidden events, and with a filter this many of their bytes. It then ends early, and
// reports how far it scanned.
const (
	passOver      = 20_000
	passOverBytes = 128 << 20
)

func (v *readTx) visibility(now int64, name func(*record) (string, error)) *visibility {
	return &visibility{v: v, now: now, name: name, left: passOver}
}

// hides reports whether the record's event is deleted or filtered out.
func (s *visibility) hides(rec *record) (bool, error) {
	if rec.stub || s.since != nil && rec.happened() < *s.since {
		return true, nil
	}
	if s.query != nil || s.streams != nil {
		stream, err := s.name(rec)
		if err != nil || s.streams != nil && !s.streams.Has(stream) ||
			s.query != nil && !s.query.Matches(rec.event.Type, rec.event.Tags, stream) {
			return true, err
		}
	}
	if s.v.st.trimmed == 0 {
		return false, nil
	}
	state, err := s.stateOf(rec)
	return err == nil && state.hides(rec.version, rec.time, s.now), err
}

func (s *visibility) stateOf(rec *record) (streamState, error) {
	if state, ok := s.known[rec.stream]; ok {
		return state, nil
	}
	name, err := s.name(rec)
	if err != nil {
		return streamState{}, err
	}
	state, err := s.v.streamState(name)
	if err != nil {
		return streamState{}, err
	}
	if s.known == nil {
		s.known = make(map[uint64]streamState)
	}
	state.custom = nil
	s.known[rec.stream] = state
	return state, nil
}

// isCutAt reports whether the event is packed, and precedes the first version of its stream. It unpacks nothing, since
// a deleted event counts as one step whatever its size.
func (s *visibility) isCutAt(position uint64) (bool, error) {
	if s.v.st.trimmed == 0 {
		return false, nil
	}
	stored, err := s.v.stored(position)
	f, isPacked := frontOfReference(position, stored)
	if err != nil || !isPacked {
		return false, err
	}
	state, err := s.stateOf(&record{stream: f.stream})
	return err == nil && f.version < state.first, err
}

// hidesAt is hides for a record that is not decoded yet. A restored store may contain stubs even if no
// stream has a state, because a backup may hold stubs without the state of their stream.
func (s *visibility) hidesAt(position uint64, value []byte) (bool, error) {
	filters := s.since != nil || s.query != nil || s.streams != nil
	if s.v.st.trimmed == 0 && !filters && !looksLikeStub(position, value) {
		return false, nil
	}
	rec, err := peekRecord(position, value)
	if err != nil {
		return false, err
	}
	hidden, err := s.hides(&rec)
	if hidden {
		s.left--
	}
	if hidden && s.isForeign(&rec) {
		s.foreign += len(value)
	} else if hidden && filters {
		s.skipped += len(value)
	}
	return hidden, err
}

// hidesPacked is hidesAt for the reference of another stream's event, and false for any other value. It unpacks
// nothing, so the end of a page does not show the event's size to a reader that may not see it.
func (s *visibility) hidesPacked(position uint64, stored []byte) bool {
	if s.streams == nil {
		return false
	}
	if f, ok := frontOfReference(position, stored); !ok || !s.isForeign(&record{stream: f.stream}) {
		return false
	}
	s.left--
	return true
}

// isForeign reports whether the record is known to be of a stream that the reader may not see.
func (s *visibility) isForeign(rec *record) bool {
	if s.streams == nil {
		return false
	}
	stream, err := s.name(rec)
	return err == nil && !s.streams.Has(stream)
}

func (s *streamState) hides(version uint64, time, now int64) bool {
	return version < s.first || s.maxAge > 0 && now > 0 && time < s.oldest(now)
}
