package delivery

import (
	"maps"
	"math/rand/v2"
	"time"

	"github.com/quorate/quorate/api"
)

// Held identifies one delivery of an event or, without a position, of the notice of a stream's erasure. The attempt
// cannot do that: it is repeated by the next leader, and after a release.
type Held struct {
	Lease    uint64 `json:"lease"`
	Position uint64 `json:"position,omitempty"`
}

// HeldOf pairs the leases of an ack or a nack with its positions.
func HeldOf(leases, positions []uint64) []Held {
	all := make([]Held, len(leases))
	for i, lease := range leases {
		all[i].Lease = lease
		if len(positions) > 0 {
			all[i].Position = positions[i]
		}
	}
	return all
}

// mostHeld bounds a set of Held that consumers can make grow.
const mostHeld = 4096

// leases numbers the pages and notices that a delivery hands out. It starts at random, so that no other delivery, on
// any node, has the same numbers.
type leases struct {
	first, last uint64
	// lost has what may still be with a consumer, but is not in flight as far as the delivery is concerned. The zero
	// Held stands for all beyond mostHeld.
	lost  map[Held]loss
	swept time.Time
}

type loss struct {
	deadline time.Time
	stream   string // empty if it concerns all
}

// election is when this leader began to serve, or the delivery was renewed. The events up to position may have been
// delivered before that.
type election struct {
	at       time.Time
	position uint64
}

// reach bounds what may have been delivered. A store that has gone back in time gives the numbers of lost events and
// erasures to others, which an acknowledgement from before must not settle.
type reach struct{ position, erasure uint64 }

func (r *reach) extend(to reach) {
	r.position, r.erasure = max(r.position, to.position), max(r.erasure, to.erasure)
}

func newLeases() leases {
	first := 1 + rand.Uint64N(1<<52) // exact in any JSON parser
	return leases{first: first, last: first, lost: map[Held]loss{}}
}

func (l *leases) next() uint64 {
	l.last++
	return l.last
}

func (l *leases) lose(h Held, stream string, deadline time.Time) {
	if len(l.lost) >= mostHeld {
		h, stream = Held{}, ""
	}
	if deadline.After(l.lost[h].deadline) {
		l.lost[h] = loss{deadline, stream}
	}
}

// lostUntil returns until when a consumer may have something lost that concerns the erasure, or the zero time.
func (l *leases) lostUntil(e *api.Erasure) (last time.Time) {
	for _, one := range l.lost {
		if one.deadline.After(last) && (one.stream == "" || api.StreamHash(one.stream) == e.Hash) {
			last = one.deadline
		}
	}
	return last
}

// isForeign reports whether another delivery has handed it out.
func (l *leases) isForeign(h Held) bool { return h.Lease < l.first || h.Lease > l.last }

// settle records that no consumer has these any more.
func (l *leases) settle(settled []Held) {
	for _, h := range settled {
		if !l.isForeign(h) {
			delete(l.lost, h)
		}
	}
}

func (l *leases) expire(now time.Time) {
	if now.Sub(l.swept) >= time.Second {
		l.swept = now
		maps.DeleteFunc(l.lost, func(_ Held, one loss) bool { return !one.deadline.After(now) })
	}
}

// judge reports whether entry i of an ack or a nack may refer to the item's latest delivery, and whether it can refer
// to no other.
func (d *delivery) judge(it *item, i int, attempts []int, leases []uint64) (may, must bool) {
	if len(leases) > 0 {
		return leases[i] == it.lease, leases[i] == it.lease
	}
	may = len(attempts) == 0 || attempts[i] == it.tries+1
	inherited := it.position <= d.elected.position && it.since.Sub(d.elected.at) < d.ackWait()
	return may, may && !inherited && (len(attempts) > 0 || it.tries == 0)
}

// loseSight records that the items at these positions are about to leave flight, while a consumer may still have them.
func (d *delivery) loseSight(positions ...uint64) {
	for _, position := range positions {
		if it := d.items[position]; it != nil && it.state == itemFlies {
			d.leases.lose(Held{it.lease, position}, it.stream, it.at)
		}
	}
}

// deadlines returns when each delivery that may be with a consumer times out.
func (d *delivery) deadlines() map[Held]time.Time {
	all := map[Held]time.Time{}
	for h, one := range d.leases.lost {
		all[h] = one.deadline
	}
	for _, it := range d.timers.items {
		if it.state == itemFlies {
			all[Held{it.lease, it.position}] = it.at
		}
	}
	// A consumer that still forgets a stream would forget the one of its name in a later store.
	if n := &d.notices; n.lease != 0 {
		all[Held{Lease: n.lease}] = n.again
	}
	return all
}
