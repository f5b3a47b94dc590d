package feed

import (
	"slices"
	"time"
)

// mostWaiting bounds the messages that wait to be posted, over all stores.
const mostWaiting = 4096

// lanes decides which store's message is posted next, so that a store for which the receiver is slow or busy
// does not starve the others:
//
//   - Stores take turns.
//   - A store has one request until its first one is answered. Then it may have its share, but no
//     more than the number of free requests.
//   - Slow stores together have half of the requests at most.
//
// lanes has no clock and no lock, and keeps no state for a store that has no work.
type lanes[M any] struct {
	concurrency int
	slowAfter   time.Duration // a request that takes longer marks its store as slow
	patience    time.Duration // how long a message may wait, and an idle store is remembered

	byStore map[string]*lane[M]
	turns   []*lane[M] // the queues that have messages, in the order in which they are served
	waiting int
	running []*request[M]
	resume  time.Time // no store gets a request before this time
}

// lane is the queue of one store's messages, with the state of its requests.
type lane[M any] struct {
	store          string
	messages       []waiting[M]
	running        int
	inTurns        bool
	answered, slow bool
	resume         time.Time // the store gets no request before this time
	used           time.Time
}

type waiting[M any] struct {
	message M
	since   time.Time
}

// request is a message that is being posted.
type request[M any] struct {
	message M
	lane    *lane[M]
	began   time.Time
}

// shareOf returns how many concurrent requests one store may have.
func shareOf(concurrency int) int { return max(concurrency/4, 1) }

// full reports whether the limit on running requests or on waiting messages is reached.
func (q *lanes[M]) full() bool { return len(q.running) == q.concurrency || q.waiting >= mostWaiting }

func (q *lanes[M]) idle() bool { return len(q.byStore) == 0 }

func (q *lanes[M]) add(store string, m M, now time.Time) {
	l := q.byStore[store]
	if l == nil {
		l = &lane[M]{store: store}
		q.byStore[store] = l
	}
	l.messages, l.used = append(l.messages, waiting[M]{m, now}), now
	if !l.inTurns {
		q.turns, l.inTurns = append(q.turns, l), true
	}
	q.waiting++
}

// next begins a request, or returns nil if none may begin.
func (q *lanes[M]) next(now time.Time) *request[M] {
	free, slow := q.concurrency-len(q.running), 0
	if free == 0 || now.Before(q.resume) {
		return nil
	}
	for _, r := range q.running {
		if r.lane.slow {
			slow++
		}
	}
	i := slices.IndexFunc(q.turns, func(l *lane[M]) bool {
		switch {
		case len(l.messages) == 0, now.Before(l.resume), l.slow && slow >= max(q.concurrency/2, 1):
			return false
		case !l.answered:
			return l.running == 0
		}
		return l.running < min(shareOf(q.concurrency), free)
	})
	if i < 0 {
		return nil
	}
	l := q.turns[i]
	r := &request[M]{l.messages[0].message, l, now}
	l.messages, q.turns = slices.Delete(l.messages, 0, 1), slices.Delete(q.turns, i, i+1)
	l.inTurns = len(l.messages) > 0
	if l.inTurns {
		q.turns = append(q.turns, l)
	}
	q.running, q.waiting = append(q.running, r), q.waiting-1
	l.running++
	return r
}

// end finishes a request. Its store gets no further request until the pause has passed.
func (q *lanes[M]) end(r *request[M], pause time.Duration, now time.Time) {
	l := r.lane
	q.running = slices.DeleteFunc(q.running, func(other *request[M]) bool { return other == r })
	l.running, l.answered, l.slow, l.used = l.running-1, true, now.Sub(r.began) >= q.slowAfter, now
	if resume := now.Add(pause); resume.After(l.resume) {
		l.resume = resume
	}
	if l.running == 0 && !l.inTurns && !l.slow && !l.resume.After(now) {
		delete(q.byStore, l.store)
	}
}

// overdue returns the requests that have run for slowAfter or longer, and marks their stores as slow.
func (q *lanes[M]) overdue(now time.Time) (list []*request[M]) {
	for _, r := range q.running {
		if now.Sub(r.began) >= q.slowAfter {
			r.lane.slow, list = true, append(list, r)
		}
	}
	return list
}

// expire removes and returns the messages that have waited too long. Their store keeps its place in q.turns,
// for when they are redelivered.
func (q *lanes[M]) expire(now time.Time) (expired []M) {
	for store, l := range q.byStore {
		if len(l.messages) == 0 && l.running == 0 && now.Sub(l.used) >= q.patience && !l.resume.After(now) {
			delete(q.byStore, store)
			l.inTurns = false
		}
		for len(l.messages) > 0 && now.Sub(l.messages[0].since) >= q.patience {
			expired, l.used = append(expired, l.messages[0].message), now
			l.messages = slices.Delete(l.messages, 0, 1)
		}
	}
	q.turns = slices.DeleteFunc(q.turns, func(l *lane[M]) bool { return !l.inTurns })
	q.waiting -= len(expired)
	return expired
}
