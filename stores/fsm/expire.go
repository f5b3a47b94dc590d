package fsm

import (
	"errors"
	"math"

	berrors "go.etcd.io/bbolt/errors"
)

// Events that are too old are hidden from readers by their time, and stay so only while nobody
// raises the stream's maximal age and nobody's clock is set back. So the leader proposes
// StreamExpire for what Expirable finds; then they are gone for good, and may be scavenged.

// expireKeys is how many streams a call of Expirable looks at.
const expireKeys = 10_000

// expiryPage is how many streams NextExpiry looks at in one view.
const expiryPage = 256

// Expirable returns streams whose first event is too old at now, limit of them at most. More says
// that the next call should follow: it looks at the streams behind those. When all were looked at,
// they are not looked at again before one can have such an event: a machine whose streams have none
// is not touched.
func (f *FSM) Expirable(now int64, limit int) (streams []string, more bool, err error) {
	s := &f.sweep
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.aged == "" {
		s.agedRound, s.agedNext = s.cuts.Load(), math.MaxInt64
		s.finding = f.beginExpiry()
	}
	if f.nothingGone() || s.aged == "" && s.agedDone == s.agedRound+1 && now < s.due {
		return nil, false, nil
	}
	some, next, err := f.agedStreams(s.aged, limit, now)
	s.aged = next
	if errors.Is(err, berrors.ErrDatabaseNotOpen) { // closed meanwhile
		return nil, false, nil
	}
	if err != nil {
		return nil, false, err
	}
	for _, a := range some {
		due := a.due
		s.finding.add(due)
		switch {
		case due == 0:
			due = now + (now - a.state.oldest(now)) // of an event that is appended from now on
		case due <= now:
			streams = append(streams, a.name)
		}
		s.agedNext = min(s.agedNext, due)
	}
	if s.aged == "" {
		s.agedDone, s.due = s.agedRound+1, s.agedNext
		s.found.Store(s.finding)
	}
	return streams, s.aged != "", nil
}

// NextExpiry returns when the first of the events that are there becomes too old, in Unix
// microseconds: now or earlier if one is, and 0 if none ever does. It looks at the first event of
// each stream that has a maximal age, unless what it or Expirable found last still holds.
func (f *FSM) NextExpiry(now int64) (due int64, err error) {
	f.mu.RLock()
	trimmed := f.state.trimmed
	f.mu.RUnlock()
	if trimmed == 0 {
		return 0, nil
	}
	e := f.beginExpiry()
	if last := f.sweep.found.Load(); last != nil && last.holds(e, now) {
		return last.due, nil
	}
	for from, more := "", true; more; more = from != "" {
		var some []aged
		if some, from, err = f.agedStreams(from, expiryPage, now); err != nil {
			return 0, err
		}
		for _, a := range some {
			e.add(a.due)
		}
	}
	f.sweep.found.Store(e)
	return e.due, nil
}

// expiry is what a look at all streams with a maximal age finds.
type expiry struct {
	cuts, position uint64 // when the look began
	due            int64  // as NextExpiry returns it
	empty          bool   // one has no event, so an append may make due earlier
}

func (f *FSM) beginExpiry() *expiry {
	return &expiry{cuts: f.sweep.cuts.Load(), position: f.LastPosition()}
}

// add takes note of a stream's aged.due.
func (e *expiry) add(due int64) {
	if due == 0 {
		e.empty = true
	} else if e.due == 0 || due < e.due {
		e.due = due
	}
}

// holds reports whether the next look can be spared. What is overdue is looked at again: of a
// misdated event, due is a guess.
func (e *expiry) holds(next *expiry, now int64) bool {
	return e.cuts == next.cuts && (!e.empty || e.position == next.position) && (e.due == 0 || now < e.due)
}

// setDue looks at the first events of the streams, in one view.
func (f *FSM) setDue(some []aged, now int64) error {
	return f.viewWith(func(o overlaid) {
		for _, a := range some {
			o.add(a.name, f.active, f.frozen)
		}
	}, func(v *view, o overlaid) (err error) {
		for i, a := range some {
			h, ok := o[a.name]
			if !ok {
				if h, err = v.disk.head(a.name); err != nil {
					return err
				}
			}
			if some[i].due, err = v.tooOldAt(&h, &a.state, now); err != nil {
				return err
			}
		}
		return nil
	})
}

// tooOldAt returns when the stream's first event becomes too old; 0: it has none.
func (v *view) tooOldAt(h *head, s *streamState, now int64) (int64, error) {
	if s.first >= h.count {
		return 0, nil
	}
	position, err := v.seek(h, s.first)
	if err != nil {
		return 0, err
	}
	value, err := v.record(position)
	if err != nil {
		return 0, err
	}
	rec, err := peekRecord(position, value)
	if err != nil {
		return 0, err
	}
	taken, err := v.arrivedBy(position, rec.time, now)
	return max(1, taken+(now-s.oldest(now))+1), err
}

// aged is a stream with a maximal age.
type aged struct {
	name  string
	state streamState
	due   int64 // when its first event becomes too old; 0: it has none
}

// agedStreams returns streams that have a maximal age and are not deleted, from a name on. next is
// where to go on; empty: that was all.
func (f *FSM) agedStreams(from string, limit int, now int64) (some []aged, next string, err error) {
	looked := 0
	err = f.view(func(v *view) error {
		return v.scan(streamKey(""), streamKey(from), func(key string, sealed []byte) (bool, error) {
			name := key[len(streamKey("")):]
			if looked++; looked > expireKeys || len(some) == limit {
				next = name
				return false, nil
			}
			value, err := unseal([]byte(key), sealed)
			if err != nil {
				return false, err
			}
			state, err := decodeStream(value)
			state.custom = nil // it lies in the view's memory
			if err == nil && state.maxAge > 0 && !state.deleted {
				some = append(some, aged{name: name, state: state})
			}
			return true, err
		})
	})
	if err == nil && len(some) > 0 {
		err = f.setDue(some, now)
	}
	if err != nil {
		return nil, "", err
	}
	return some, next, nil
}

const (
	misdatedBy  = 60 * 1_000_000 // microseconds in the future, from which on an event's time is taken to be wrong
	misdatedFar = 1000           // events that are looked at for a better one
)

// arrivedBy returns when the event at the position was taken, at the latest. Where its time is in the
// future, a clock was wrong, and one of the events behind it knows better: they came later.
func (v *view) arrivedBy(position uint64, time, now int64) (int64, error) {
	for end := min(position+misdatedFar, v.st.position); time > now+misdatedBy; position++ {
		if position >= end {
			return now, nil
		}
		value, err := v.record(position + 1)
		if err != nil {
			return 0, err
		}
		rec, err := peekRecord(position+1, value)
		if err != nil {
			return 0, err
		}
		time = rec.time
	}
	return time, nil
}

// Misdated returns up to which version a stream is to be truncated because of its first event: it is
// too old at now, and its own time does not say so. A StreamExpire would stop at it, forever maybe. 0:
// there is no such event.
func (f *FSM) Misdated(stream string, now int64) (before uint64, err error) {
	err = f.viewStream(stream, func(v *view, h head) error {
		s, err := v.streamState(stream)
		if err != nil || s.maxAge == 0 || s.first >= h.count {
			return err
		}
		position, err := v.seek(&h, s.first)
		if err != nil {
			return err
		}
		value, err := v.record(position)
		if err != nil {
			return err
		}
		rec, err := peekRecord(position, value)
		if err != nil || rec.time <= now+misdatedBy {
			return err
		}
		taken, err := v.arrivedBy(position, rec.time, now)
		if err == nil && taken < s.oldest(now) {
			before = s.first + 1
		}
		return err
	})
	return before, err
}
