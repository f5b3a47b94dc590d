package fsm

import (
	"errors"
	"math"

	berrors "go.etcd.io/bbolt/errors"
)

// Readers hide expired events by comparing timestamps, so raising the stream's maximum age or setting a
// clock back would make the events visible again. The leader therefore proposes StreamExpire for the
// streams that Expirable finds. The events are then permanently deleted, and may be scavenged.

// expireKeys is how many streams a call of Expirable looks at.
const expireKeys = 10_000

// expiryPage is how many streams NextExpiry looks at in one readTx.
const expiryPage = 256

// Expirable returns up to limit streams whose first event has expired at now. If more is true, the caller
// should call again to check the following streams. After a complete round, the streams are not checked
// again until one of them can have an expired event, so an FSM with nothing to expire does not touch its
// file.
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
			due = now + (now - a.state.oldest(now)) // when an event appended at this moment would expire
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

// NextExpiry returns when the next remaining event expires, in Unix microseconds. The result is now or
// earlier if an event has already expired, and 0 if no event will expire. It checks the first event of each
// stream that has a maximum age, unless the last result of NextExpiry or Expirable is still valid.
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

// expiry is the result of a scan of all streams that have a maximum age.
type expiry struct {
	cuts, position uint64 // the FSM's values when the scan began
	due            int64  // as NextExpiry returns it
	empty          bool   // some stream has no events, so an append may make due earlier
}

func (f *FSM) beginExpiry() *expiry {
	return &expiry{cuts: f.sweep.cuts.Load(), position: f.LastPosition()}
}

// add includes a stream's aged.due in the result.
func (e *expiry) add(due int64) {
	if due == 0 {
		e.empty = true
	} else if e.due == 0 || due < e.due {
		e.due = due
	}
}

// holds reports whether e is still valid, so that the next scan can be skipped. An overdue result is not
// valid, because due is only a guess for a misdated event.
func (e *expiry) holds(next *expiry, now int64) bool {
	return e.cuts == next.cuts && (!e.empty || e.position == next.position) && (e.due == 0 || now < e.due)
}

// setDue sets each stream's due time from its first event, in one readTx.
func (f *FSM) setDue(some []aged, now int64) error {
	return f.readWith(func(o overlaid) {
		for _, a := range some {
			o.add(a.name, f.active, f.frozen)
		}
	}, func(v *readTx, o overlaid) (err error) {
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

// tooOldAt returns when the stream's first event expires, or 0 if the stream has no events.
func (v *readTx) tooOldAt(h *head, s *streamState, now int64) (int64, error) {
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

// aged is a stream with a maximum age.
type aged struct {
	name  string
	state streamState
	due   int64 // when its first event expires; 0 if it has no events
}

// agedStreams returns streams that have a maximum age and are not deleted, starting at the name from. next
// is the name to resume at, or "" if no streams are left.
func (f *FSM) agedStreams(from string, limit int, now int64) (some []aged, next string, err error) {
	looked := 0
	err = f.read(func(v *readTx) error {
		return v.scan(streamKey(""), streamKey(from), func(key string, sealed []byte) (bool, error) {
			name := key[len(streamKey("")):]
			looked++
			if looked > expireKeys || len(some) == limit {
				next = name
				return false, nil
			}
			value, err := unseal([]byte(key), sealed)
			if err != nil {
				return false, err
			}
			state, err := decodeStream(value)
			state.custom = nil // it shares the readTx's memory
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
	misdatedBy  = 60 * 1_000_000 // an event's time counts as wrong if it is this many microseconds in the future
	misdatedFar = 1000           // how many later events are searched for a plausible time
)

// arrivedBy returns the latest time at which the leader can have accepted the event at the position. If the
// event's time is in the future, a clock was wrong, and the time of a following event is used as an upper
// bound.
func (v *readTx) arrivedBy(position uint64, time, now int64) (int64, error) {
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

// Misdated handles a stream whose first event has expired at now although its timestamp is in the future.
// StreamExpire would stop at that event, possibly forever. Misdated returns the version before which the
// stream should be truncated, or 0 if there is no such event.
func (f *FSM) Misdated(stream string, now int64) (before uint64, err error) {
	err = f.readWithHead(stream, func(v *readTx, h head) error {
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
