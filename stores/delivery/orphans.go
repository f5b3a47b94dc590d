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

// Orphans remembers what was with consumers when this node stopped delivering it, until it is settled or times out.
// The notice of an erasure must wait for it, and its delivery cannot say so any more. The zero value is empty, and
// its methods may be called concurrently. A nil Orphans records nothing.
type Orphans struct {
	mu    sync.Mutex                            // guards what follows
	of    map[subscriptionOf]map[uint64]*legacy // by the first lease of the delivery
	swept time.Time
}

type subscriptionOf struct{ store, name string }

func (o Origin) key() subscriptionOf { return subscriptionOf{o.Store, o.Subscription} }

// legacy is what one delivery has left with consumers, or may yet leave.
type legacy struct {
	incarnation uint64
	ended       bool
	deadlines   map[Held]time.Time
	// settled has the verdicts that come before the delivery has ended, because the store could not take them.
	settled map[Held]bool
}

// isOpen reports whether a consumer may have something of the delivery.
func (l *legacy) isOpen(now time.Time) bool {
	maps.DeleteFunc(l.deadlines, func(_ Held, at time.Time) bool { return !at.After(now) })
	return !l.ended || len(l.deadlines) > 0
}

// begin records that a delivery runs. The caller must call end with what it leaves.
func (o *Orphans) begin(from Origin, firstLease uint64) (end func(deadlines map[Held]time.Time)) {
	if o == nil {
		return func(map[Held]time.Time) {}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.of == nil {
		o.of = map[subscriptionOf]map[uint64]*legacy{}
	}
	if o.of[from.key()] == nil {
		o.of[from.key()] = map[uint64]*legacy{}
	}
	l := &legacy{incarnation: from.Incarnation}
	o.of[from.key()][firstLease] = l
	return func(deadlines map[Held]time.Time) {
		o.mu.Lock()
		defer o.mu.Unlock()
		maps.DeleteFunc(deadlines, func(h Held, _ time.Time) bool { return l.settled[h] })
		l.ended, l.deadlines, l.settled = true, deadlines, nil
		now := time.Now()
		o.prune(from.key(), now)
		if now.Sub(o.swept) > time.Second {
			o.swept = now
			for key := range o.of {
				o.prune(key, now)
			}
		}
	}
}

func (o *Orphans) prune(key subscriptionOf, now time.Time) {
	maps.DeleteFunc(o.of[key], func(_ uint64, l *legacy) bool { return !l.isOpen(now) })
	if len(o.of[key]) == 0 {
		delete(o.of, key)
	}
}

// Settle forgets the deliveries, which their consumer has acknowledged or rejected.
func (o *Orphans) Settle(from Origin, settled []Held) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, l := range o.of[from.key()] {
		if !l.ended && (l.settled == nil || len(l.settled) >= mostHeld) { // forgetting only makes a notice wait longer
			l.settled = map[Held]bool{}
		}
		for _, held := range settled {
			switch {
			case held.Lease == 0: // see leases.lost
			case l.ended:
				delete(l.deadlines, held)
			default:
				l.settled[held] = true
			}
		}
	}
}

// Has reports whether a consumer may have something that this node has delivered from this incarnation or an earlier
// one. The delivery whose first lease is except does not count.
func (o *Orphans) Has(from Origin, except uint64) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for firstLease, l := range o.of[from.key()] {
		if firstLease != except && l.incarnation <= from.Incarnation && l.isOpen(time.Now()) {
			return true
		}
	}
	return false
}

// Survey is what all nodes say of their Orphans.
type Survey struct {
	Held bool // some node has one
	// Forgotten is the last time at which a node may have delivered something that it cannot report, because it is
	// silent, has restarted or has left. It is zero if there is no such node.
	Forgotten time.Time
}

// HoldsUp reports whether a notice must wait, if nothing that it concerns was delivered after last.
func (s *Survey) HoldsUp(now, last time.Time, ackWait time.Duration) bool {
	return s.Held || now.Sub(s.Forgotten) < ackWait && now.Sub(last) < ackWait
}
