package configsvc

import (
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// FilterKept is how long a consumer's filter stays the present one after its last report, before one that it has
// replaced may return.
const FilterKept = 2 * api.FollowerReportEvery

// endedFor is how long a filter's other processes have to report, after one has ended.
const endedFor = 3 * time.Second

// filters records which version of a consumer is the newest, by the order in which their filters were first reported.
// An older version must not fetch, since its filter would skip events in stores that the newest has not reached.
type filters struct {
	Recent    [8]uint32 `json:"recent"`             // the present one first
	Seen      time.Time `json:"seen"`               // when the present one was last reported
	Since     time.Time `json:"since,omitzero"`     // when it became the present one
	Ended     time.Time `json:"ended,omitzero"`     // when one of its processes has stopped, unless it was reported since
	Contested time.Time `json:"contested,omitzero"` // about when a replaced one was last reported
}

// report returns the filters after a report. It changes nothing if the same has just been reported. Reports could be
// made since the time heard, so an outage does not count as the silence of the present filter.
func (f filters) report(filter uint32, now, heard time.Time) filters {
	isRecent := func(at time.Time) bool { return now.Sub(at).Abs() < api.FollowerReportEvery/2 }
	switch i := slices.Index(f.Recent[:], filter); {
	case filter == 0, i == 0 && isRecent(f.Seen) && f.Ended.IsZero():
		return f
	case i > 0 && min(now.Sub(f.Seen), now.Sub(heard)) < FilterKept &&
		(f.Ended.IsZero() || now.Sub(f.Ended) < endedFor):
		if f.Ended.IsZero() && !isRecent(f.Contested) {
			f.Contested = now
		}
		return f
	case i < 0:
		copy(f.Recent[1:], f.Recent[:])
	default:
		copy(f.Recent[1:], f.Recent[:i])
	}
	if f.Since.IsZero() || f.Recent[0] != filter {
		f.Since = now
	}
	f.Recent[0], f.Seen, f.Ended = filter, now, time.Time{}
	return f
}

// end returns the filters after a process has ended. A replaced filter may then return soon, unless it is waiting
// already: that version is being phased out, and the present one may only be restarting.
func (f filters) end(filter uint32, now time.Time) filters {
	if filter == f.Recent[0] && now.Sub(f.Contested) >= FilterKept {
		f.Ended = now
	}
	return f
}

// HasEnded reports whether a process of the consumer has stopped, and no other has reported since.
func (f *Follower) HasEnded() bool { return !f.filters.Ended.IsZero() }

// HasReplaced reports whether another filter than this one is that of the consumer's newest version. f may be nil.
func (f *Follower) HasReplaced(filter uint32) bool {
	return f != nil && filter != 0 && filter != f.filters.Recent[0]
}

// IsSuperseded reports whether a newer version of the consumer than that with the filter uses its subscription in the
// store. The newer version may have another user or pattern. own is the consumer's record. Without one, as for a fetch
// from one store, it counts as the older.
func (l FollowerList) IsSuperseded(name string, own *Follower, filter uint32, store string, users *Users) bool {
	return own.HasReplaced(filter) || slices.ContainsFunc(l, func(other *Follower) bool {
		return other.Name == name && other.filters.Recent[0] != 0 && other.HasReplaced(filter) &&
			time.Since(other.filters.Seen) < FilterKept &&
			(own == nil || other.filters.Since.After(own.filters.Since)) && other.mayUpdate(store, users)
	})
}

// mayUpdate reports whether the consumer can change its subscription in the store.
func (f *Follower) mayUpdate(store string, users *Users) bool {
	if u := users.Named(f.User); u != nil {
		update := api.Subject{Store: store, Class: api.ClassWrite, Verb: "subscription.update"}
		return f.Reaches(store) && (&api.Grant{Stores: allowing(u.Grants, update)}).Covers(store)
	}
	return f.Reaches(store)
}
