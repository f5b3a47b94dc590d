package worklist

import (
	"cmp"
	"time"

	"github.com/tidwall/btree/v2"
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
	lanes [lanes]*btree.Table[*store]
	turn  lane
	last  uint64 // the highest number of a place
}

func newSchedule() schedule {
	s := schedule{began: time.Now()}
	for i := range s.lanes {
		s.lanes[i] = btree.NewTableOptions(btree.TableOptions[*store]{Compare: func(a, b *store) int {
			return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.number, b.number))
		}})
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
func (s *schedule) take(now time.Time, n lane, except map[string]bool) *store {
	for range n {
		s.turn = (s.turn + 1) % n
		if st := s.head(s.turn, except); st != nil && s.isDue(st, now) {
			s.remove(st)
			return st
		}
	}
	return nil
}

// head returns the first store of the lane that is not excepted, or nil.
func (s *schedule) head(l lane, except map[string]bool) *store {
	for st := range s.lanes[l].All() {
		if !except[st.name] {
			return st
		}
	}
	return nil
}

func (s *schedule) isDue(st *store, now time.Time) bool {
	return st.listed && st.at <= now.Sub(s.began)
}

// first returns the names of up to most of the stores that take would return.
func (s *schedule) first(now time.Time, n lane, except map[string]bool, most int) (names []string) {
	var due [lanes][]string
	for i, l := range s.lanes[:n] {
		for st := range l.All() {
			if !s.isDue(st, now) || len(due[i]) == most {
				break
			} else if !except[st.name] {
				due[i] = append(due[i], st.name)
			}
		}
	}
	s.turn = (s.turn + 1) % lanes
	for i := range most {
		for _, queue := range [][]string{due[s.turn], due[(s.turn+1)%lanes]} {
			if i < len(queue) && len(names) < most {
				names = append(names, queue[i])
			}
		}
	}
	return names
}

// next returns when the first store that take could return is due, and whether there is one.
func (s *schedule) next(n lane, except map[string]bool) (at time.Time, found bool) {
	var first *store
	for l := range n {
		if st := s.head(l, except); st != nil && (first == nil || st.at < first.at) {
			first = st
		}
	}
	if first == nil {
		return time.Time{}, false
	}
	return s.began.Add(first.at), true
}

// due counts the stores that are due, up to most.
func (s *schedule) due(now time.Time, most int) (n int) {
	for _, l := range s.lanes {
		for st := range l.All() {
			if n == most || !s.isDue(st, now) {
				break
			}
			n++
		}
	}
	return n
}
