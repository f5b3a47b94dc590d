package delivery

import (
	"maps"
	"sync"
	"time"
)

// Origin identifies a subscription of one incarnation of a store.
type Origin struct {
	Store        string `json:"store"`
	Incarnation  uint64 `json:"incarnation"`
	Subscription string `json:"subscription"`
}

// Orphans remembers the events that were in flight when this node stopped delivering them, until they time out.
// The notice that their store is erased must wait for them, and the store cannot say so any more. The zero
// value is empty, and its methods may be called concurrently.
type Orphans struct {
	mu        sync.Mutex // guards what follows
	deadlines map[Origin]map[uint64]time.Time
	swept     time.Time
}

// add records when the events at these positions time out. A nil Orphans records nothing.
func (o *Orphans) add(from Origin, deadlines map[uint64]time.Time) {
	if o == nil || len(deadlines) == 0 {
		return
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if now := time.Now(); now.Sub(o.swept) > time.Second {
		o.swept = now
		maps.DeleteFunc(o.deadlines, func(_ Origin, all map[uint64]time.Time) bool { return last(all).Before(now) })
	}
	if o.deadlines == nil {
		o.deadlines = map[Origin]map[uint64]time.Time{}
	}
	for position, at := range o.deadlines[from] {
		if at.After(deadlines[position]) {
			deadlines[position] = at
		}
	}
	o.deadlines[from] = deadlines
}

// Settle forgets the events at these positions, which their consumer has acknowledged or rejected.
func (o *Orphans) Settle(from Origin, positions []uint64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, position := range positions {
		delete(o.deadlines[from], position)
	}
}

// Left returns for how much longer a consumer may have events of this incarnation or an earlier one.
func (o *Orphans) Left(from Origin) (left time.Duration) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for other, all := range o.deadlines {
		if other.Store == from.Store && other.Subscription == from.Subscription &&
			other.Incarnation <= from.Incarnation {
			left = max(left, time.Until(last(all)))
		}
	}
	return left
}

func last(deadlines map[uint64]time.Time) (at time.Time) {
	for _, deadline := range deadlines {
		if deadline.After(at) {
			at = deadline
		}
	}
	return at
}
