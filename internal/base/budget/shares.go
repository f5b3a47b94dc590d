// Package budget divides a node's memory and request slots among stores, so that no store can use
// all of them.
package budget

import (
	"container/list"
	"context"
	"sync"
)

// Shares divides a number of units, slots or bytes, among stores without fixed portions: a store may hold at
// most as many as remain free. One store alone gets half of them. n busy stores get 1/(n+1) each, and as much
// stays free for a store that was idle. So a new store finds room, however many requests the others have
// waiting.
type Shares struct {
	mu     sync.Mutex // guards what follows
	total  int
	free   int
	loose  int // see NewLooseShares
	used   map[string]int
	queues map[string]*queue
	order  list.List // of *queue; the first is served next
}

// queue has the callers of Await for one store, in order of arrival.
type queue struct {
	store   string
	waiters list.List     // of *waiter
	place   *list.Element // in Shares.order
}

type waiter struct {
	n       int
	granted chan struct{}
}

// NewShares divides n units.
func NewShares(n int) *Shares {
	return &Shares{total: n, free: n, used: make(map[string]int), queues: make(map[string]*queue)}
}

// NewLooseShares is like NewShares, but a store may exceed its share, up to most units, while an eighth of all stays
// free.
func NewLooseShares(n, most int) *Shares {
	s := NewShares(n)
	s.loose = most
	return s
}

// Resize changes the number of units. It takes none away while less than half of them would be free, so the stores
// that hold many leave room for the others. It returns the new number.
func (s *Shares) Resize(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	held := s.total - s.free
	s.total = max(n, min(s.total, 2*held))
	s.free = s.total - held
	s.grantLocked()
	return s.total
}

// Acquire gives the store n more units if there is room, and returns how many it holds. It does not overtake
// a caller of Await that waits for the same store, or for a store that holds nothing.
func (s *Shares) Acquire(store string, n int) (used int, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	ok = s.queues[store] == nil && !s.starvesLocked() && s.takeLocked(store, n)
	return s.used[store], ok
}

// Await gives the store n more when there is room, or returns ctx's error. Stores that wait are served in
// rotation. n must not exceed the total.
func (s *Shares) Await(ctx context.Context, store string, n int) error {
	w := &waiter{n, make(chan struct{})}
	s.mu.Lock()
	q := s.queues[store]
	if q == nil {
		q = &queue{store: store}
		s.queues[store], q.place = q, s.order.PushBack(q)
	}
	place := q.waiters.PushBack(w)
	s.grantLocked()
	s.mu.Unlock()
	select {
	case <-w.granted:
		return nil
	case <-ctx.Done():
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	select {
	case <-w.granted:
		return nil
	default:
		s.removeLocked(q, place)
		s.grantLocked()
		return ctx.Err()
	}
}

// Release returns n of the store's units.
func (s *Shares) Release(store string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.free += n
	s.used[store] -= n
	if s.used[store] == 0 {
		delete(s.used, store)
	}
	s.grantLocked()
}

func (s *Shares) takeLocked(store string, n int) bool {
	used := s.used[store]
	if used+n > s.free && (used+n > s.loose || s.free-n <= s.total/8) {
		return false
	}
	s.free -= n
	s.used[store] = used + n
	return true
}

// starvesLocked reports whether a store that holds nothing is waiting. Freed units are reserved for it,
// because small requests could otherwise block a large one forever.
func (s *Shares) starvesLocked() bool {
	for e := s.order.Front(); e != nil; e = e.Next() {
		if s.used[e.Value.(*queue).store] == 0 {
			return true
		}
	}
	return false
}

// grantLocked serves the queues in rotation. It skips stores that already hold their share, and stops at a
// store that holds nothing and whose request does not fit yet.
func (s *Shares) grantLocked() {
	for e := s.order.Front(); e != nil; {
		q := e.Value.(*queue)
		first := q.waiters.Front()
		switch w := first.Value.(*waiter); {
		case s.takeLocked(q.store, w.n):
			close(w.granted)
			s.order.MoveToBack(e)
			s.removeLocked(q, first)
			e = s.order.Front()
		case s.used[q.store] == 0:
			return
		default:
			e = e.Next()
		}
	}
}

func (s *Shares) removeLocked(q *queue, place *list.Element) {
	q.waiters.Remove(place)
	if q.waiters.Len() == 0 {
		s.order.Remove(q.place)
		delete(s.queues, q.store)
	}
}
