package worklist

import (
	"cmp"
	"time"

	"github.com/tidwall/btree"
)

// lane is a queue of stores, in the order in which they are due.
type lane int

const (
	fresh lane = iota // stores that have changed
	slow              // stores that are catching up, or being retried
	lanes
)

// place is a store's place in the schedule.
type place struct {
	at     time.Duration // since schedule.began
	number uint64        // orders the stores that are due at the same time
	lane   lane
	listed bool
}

// schedule decides which store is visited next. The lanes take turns, so neither a long catch-up nor failing
// stores delay those that have changed.
type schedule struct {
	began time.Time
	lanes [lanes]*btree.BTreeG[*store]
	turn  lane
	last  uint64 // the highest number of a place
}

func newSchedule() schedule {
	s := schedule{began: time.Now()}
	for i := range s.lanes {
		s.lanes[i] = btree.NewBTreeGOptions(func(a, b *store) bool {
			return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.number, b.number)) < 0
		}, btree.Options{NoLocks: true})
	}
	return s
}

// put schedules a visit to the store at a time, or none for the zero time. A store that is already due keeps
// its place.
func (s *schedule) put(st *store, at, now time.Time) {
	// Measure from now: a time from another node has no monotonic reading.
	present := now.Sub(s.began)
	s.last++
	to := place{at: present + max(at.Sub(now), 0), number: s.last, listed: !at.IsZero()}
	if st.behind || !st.failing.IsZero() {
		to.lane = slow
	}
	if st.listed && to.listed && to.at == present && st.at <= present {
		to.at, to.number = st.at, st.number
	}
	s.remove(st)
	st.place = to
	if to.listed {
		s.lanes[to.lane].Set(st)
	}
}

func (s *schedule) remove(st *store) {
	if st.listed {
		s.lanes[st.lane].Delete(st)
		st.listed = false
	}
}

// take removes and returns the next store that is due in one of the first n lanes, and is not excepted.
func (s *schedule) take(now time.Time, n lane, except map[string]bool) (next *store) {
	for range n {
		s.turn = (s.turn + 1) % n
		s.lanes[s.turn].Scan(func(st *store) bool {
			if st.at <= now.Sub(s.began) && !except[st.name] {
				next = st
			}
			return next == nil && except[st.name]
		})
		if next != nil {
			s.remove(next)
			return next
		}
	}
	return nil
}

// next returns when the first store that take could return is due, and whether there is one.
func (s *schedule) next(n lane, except map[string]bool) (at time.Time, found bool) {
	for _, l := range s.lanes[:n] {
		l.Scan(func(st *store) bool {
			if due := s.began.Add(st.at); !except[st.name] && (!found || due.Before(at)) {
				at, found = due, true
			}
			return except[st.name]
		})
	}
	return at, found
}

// due counts the stores that are due, up to most.
func (s *schedule) due(now time.Time, most int) (n int) {
	for _, l := range s.lanes {
		l.Scan(func(st *store) bool {
			if n == most || st.at > now.Sub(s.began) {
				return false
			}
			n++
			return true
		})
	}
	return n
}
