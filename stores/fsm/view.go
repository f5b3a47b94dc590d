package fsm

import (
	"strings"

	"github.com/quorate/quorate/api"
)

// view is the state after one entry: two layers in memory over a read transaction. The transaction
// may hold what the lower layer holds, when a flush commits just then, but never what is above: all
// three are taken under mu, and a layer is dropped under mu after the commit that wrote it. Where
// they overlap they agree, and everything is looked up by position, number or name, the upper layer
// first; so nothing is missed, and nothing seen twice.
type view struct {
	st    state
	upper layer
	lower layer
	disk  *disk

	upperTags, lowerTags *tagIndex // nil: there is no such memtable
	upperKeys, lowerKeys *keyMap
}

// diskEnd returns the position up to which events are looked up on disk, and lowerEnd the one up to
// which they are in the lower memtable; behind that are the events of the upper one.
func (v *view) diskEnd() uint64 {
	if v.lowerTags != nil {
		return v.lower.base.position
	}
	return v.lowerEnd()
}

func (v *view) lowerEnd() uint64 {
	if v.upperTags != nil {
		return v.upper.base.position
	}
	return v.st.position
}

// record returns the record of the event at the position, which must not be above st.position.
func (v *view) record(position uint64) ([]byte, error) {
	if rec := v.upper.record(position); rec != nil {
		return rec, nil
	}
	if rec := v.lower.record(position); rec != nil {
		return rec, nil
	}
	return v.disk.record(position)
}

func (v *view) front(position uint64) (front, error) {
	rec, err := v.record(position)
	if err != nil {
		return front{}, err
	}
	return decodeFront(position, rec)
}

// name returns the name of a stream number.
func (v *view) name(number uint64) (string, error) {
	if name, ok := v.upper.name(number); ok {
		return name, nil
	}
	if name, ok := v.lower.name(number); ok {
		return name, nil
	}
	return v.disk.name(number)
}

// overlaid is what the memtables know of streams at one moment.
type overlaid map[string]head

func (o overlaid) add(name string, of ...*memtable) {
	for _, l := range of {
		if l != nil && l.heads[name] != nil {
			o[name] = l.heads[name].clone()
			return
		}
	}
}

// view runs fn on one consistent state: all that is applied. heads is what the memtables hold of
// the stream with the name, or of those that begin with it and lie behind after.
func (f *FSM) view(fn func(v *view) error) error {
	return f.viewWith(nil, func(v *view, _ overlaid) error { return fn(v) })
}

// viewStream runs fn on one consistent state and the stream's head in it; its count is 0 when the
// stream does not exist.
func (f *FSM) viewStream(name string, fn func(v *view, h head) error) error {
	return f.viewWith(func(o overlaid) { o.add(name, f.active, f.frozen) }, func(v *view, o overlaid) error {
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

// viewStreams runs fn on one consistent state and what the memtables hold in it of streams that
// begin with prefix and lie behind after.
func (f *FSM) viewStreams(prefix, after string, fn func(v *view, o overlaid) error) error {
	return f.viewWith(func(o overlaid) {
		for _, l := range []*memtable{f.active, f.frozen} {
			if l == nil {
				continue
			}
			for name := range l.heads {
				if _, known := o[name]; !known && !isAlias(name) && strings.HasPrefix(name, prefix) && (after == "" || name > after) {
					o.add(name, l)
				}
			}
		}
	}, fn)
}

// viewWith takes a consistent state; grab is called with mu held, to copy what fn needs of the
// memtables' heads.
func (f *FSM) viewWith(grab func(overlaid), fn func(*view, overlaid) error) error {
	release, err := f.acquire()
	if err != nil {
		return err
	}
	defer release()
	return f.viewOpen(grab, fn)
}

// viewOpen is viewWith of a file that is open and held.
func (f *FSM) viewOpen(grab func(overlaid), fn func(*view, overlaid) error) error {
	var v view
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
		if f.hookView != nil {
			f.hookView()
		}
		return fn(&v, o)
	})
}

// visibility is what a reader can see: an event is there for it unless its version is below the
// first one that its stream keeps, or its stream has a maximal age and the event is older. While no
// stream has a state of its own, nothing is asked.
//
// A read may also want less than that: what is not selected is passed over as what is gone.
type visibility struct {
	v     *view
	now   int64 // Unix microseconds; 0: no event is too old
	name  func(*record) (string, error)
	known map[uint64]streamState // by stream number; of the states only what visibility asks
	left  int                    // events that a page may still pass over without giving any
	since *int64                 // only events that happened then or later, Unix microseconds; nil: all
	query *api.Query             // only what it selects; nil: all
}

// passOver is how many events that are gone a page passes over at most; then it ends early and says
// how far it came.
const passOver = 20_000

func (v *view) visibility(now int64, name func(*record) (string, error)) *visibility {
	return &visibility{v: v, now: now, name: name, left: passOver}
}

// hides reports whether the event of the record is gone.
func (s *visibility) hides(rec *record) (bool, error) {
	if rec.stub || s.since != nil && rec.happened() < *s.since {
		return true, nil
	}
	if s.query != nil {
		stream, err := s.name(rec)
		if err != nil || !s.query.Matches(rec.event.Type, rec.event.Tags, stream) {
			return true, err
		}
	}
	if s.v.st.trimmed == 0 {
		return false, nil
	}
	state, ok := s.known[rec.stream]
	if !ok {
		name, err := s.name(rec)
		if err != nil {
			return false, err
		}
		if state, err = s.v.streamState(name); err != nil {
			return false, err
		}
		if s.known == nil {
			s.known = make(map[uint64]streamState)
		}
		state.custom = nil
		s.known[rec.stream] = state
	}
	return state.hides(rec.version, rec.time, s.now), nil
}

// hidesAt is hides, of a record that was not decoded yet. Also where no stream has a state there
// may be stubs, in a store that was restored: a backup may hold some whose stream's state it does
// not.
func (s *visibility) hidesAt(position uint64, value []byte) (bool, error) {
	if s.v.st.trimmed == 0 && s.since == nil && s.query == nil && !looksLikeStub(position, value) {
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
	return hidden, err
}

func (s *streamState) hides(version uint64, time, now int64) bool {
	return version < s.first || s.maxAge > 0 && now > 0 && time < s.oldest(now)
}
