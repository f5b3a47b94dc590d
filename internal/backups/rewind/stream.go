package rewind

import (
	"bytes"
	"maps"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// stream holds what is known about a stream from the files.
type stream struct {
	before, after api.StreamState // the stream's state in the files before and after the restore point
	then          api.StreamState // the stream's state at the restore point; see settle

	countBefore, count, countAfter uint64  // number of events in the earlier file, at the point, in the later file
	stubs                          []stubs // the ranges of stubs up to the restore point
	lastGone                       int64   // time of the last event that is deleted in the later file
	lost                           uint64  // events that belong to the state at the point but are in no file
}

// stubs is a range of versions [from, to) whose contents are in no file.
type stubs struct {
	from, to uint64
	time     int64 // of the last event in the range
}

func (s *stream) add(e *api.BackupEvent, inEarlier, upToPoint bool) {
	s.countAfter = e.Version + 1
	if s.countAfter == s.after.FirstVersion {
		s.lastGone = e.Time
	}
	if inEarlier {
		s.countBefore = s.countAfter
	}
	if !upToPoint {
		return
	}
	s.count = s.countAfter
	if !e.Scavenged() {
		return
	}
	if n := len(s.stubs); n > 0 && s.stubs[n-1].to == e.Version {
		s.stubs[n-1].to, s.stubs[n-1].time = s.count, e.Time
	} else {
		s.stubs = append(s.stubs, stubs{e.Version, s.count, e.Time})
	}
}

// settleStreams decides the state of each stream. It reports whether any differs from the later file.
func (r *rewinder) settleStreams() (differs bool) {
	for _, name := range slices.Sorted(maps.Keys(r.streams)) {
		s := r.streams[name]
		if len(r.before) == 0 {
			s.guessBefore()
		}
		undone := s.settle(r.after.Last().Moment.UnixMicro())
		s.lost = s.cutStubs(r.time)
		s.then.Stream = name
		if s.lost > 0 {
			r.report.Lost = append(r.report.Lost, Loss{name, s.lost})
		}
		for _, kind := range undone {
			if !same(s.then, s.after) {
				r.report.Undone = append(r.report.Undone, Change{name, kind})
			}
		}
		if s.then.MaxAge > 0 && s.then.FirstVersion < s.count {
			r.report.Aging = append(r.report.Aging, name)
		}
		differs = differs || !same(s.then, s.after)
	}
	return differs
}

// guessBefore estimates the earlier state when there is no earlier file. Most metadata is as old as its
// stream, so the later file's metadata is kept.
func (s *stream) guessBefore() {
	if s.count > 0 || s.countAfter == 0 {
		s.before = withMetadata(s.before, s.after)
	}
}

// settle sets the state at the point. It returns the changes that it has undone without proof that they came
// after the point. later is the time of the later file.
func (s *stream) settle(later int64) (undone []string) {
	s.then = s.appended(s.count)
	if s.then.FirstVersion > s.after.FirstVersion { // FirstVersion never decreases, so max_count must have been raised
		s.then = withMetadata(s.then, s.after)
		s.then.FirstVersion = s.after.FirstVersion
		return nil
	}
	expected, a := s.appended(s.countAfter), s.after
	switch {
	case (a.Tombstoned && !expected.Tombstoned || a.Deleted && !expected.Deleted) && s.count == s.countAfter:
		undone = append(undone, Deleted)
	case a.FirstVersion > s.count: // the truncation removed an event from after the point, so it came later
	case a.FirstVersion > expected.FirstVersion && !tooOld(a, s.lastGone, later):
		undone = append(undone, Truncated)
	}
	if !a.Tombstoned && !same(withMetadata(a, expected), a) && (s.count > 0 || s.countAfter == 0) {
		undone = append(undone, Metadata)
	}
	return undone
}

// appended returns the state that appends alone produce from the earlier state, once the stream has count events.
func (s *stream) appended(count uint64) api.StreamState {
	state := s.before
	if count > s.countBefore {
		state.Deleted = false
	}
	if state.MaxCount > 0 && count > state.MaxCount {
		state.FirstVersion = max(state.FirstVersion, count-state.MaxCount)
	}
	return state
}

// cutStubs advances the stream's first version to an event that the files contain, and returns the number of
// missing events. Stubs after that event remain as a gap, because cutting them off would also drop events
// that the earlier file has saved.
func (s *stream) cutStubs(now int64) (lost uint64) {
	first := &s.then.FirstVersion
	for _, run := range s.stubs {
		if run.to <= *first {
			continue
		}
		if !tooOld(s.then, run.time, now) {
			lost += run.to - max(run.from, *first)
		}
		if run.from <= *first {
			*first = run.to
		}
	}
	if lost > 0 && *first == s.countAfter && (s.after.Deleted || s.after.Tombstoned) {
		// Undoing the delete would restore no event.
		s.then = s.after
	}
	return lost
}

func tooOld(s api.StreamState, taken, now int64) bool {
	return s.MaxAge > 0 && now-taken > int64(min(s.MaxAge, api.MaxMaxAge))*time.Second.Microseconds()
}

func withMetadata(s, of api.StreamState) api.StreamState {
	s.MaxAge, s.MaxCount, s.Custom = of.MaxAge, of.MaxCount, of.Custom
	return s
}

func same(a, b api.StreamState) bool {
	return a.FirstVersion == b.FirstVersion && a.Deleted == b.Deleted && a.Tombstoned == b.Tombstoned &&
		a.MaxAge == b.MaxAge && a.MaxCount == b.MaxCount && bytes.Equal(a.Custom, b.Custom)
}
