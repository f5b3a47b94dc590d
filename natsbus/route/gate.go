package route

import (
	"errors"
	"math"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/peer"
)

// gate decides where the writes go that this node's own clients send to one store. Unless it is
// open, the server has a subject mapping for the store.
type gate struct {
	state gateState

	// The leader that last closed the gate, in which term, and when.
	closer string
	term   uint64
	since  time.Time

	wrote  time.Time // when the last diverted write came
	opened time.Time // when a leader last asked this node to open the gate
}

// outdates reports whether a leader of a later term has closed the gate. That can happen before the local
// replica reports the end of its own term, since Raft writes to the disk first.
func (g *gate) outdates(term uint64) bool { return term < g.term }

// heldAtMost is how long a new leader may make other nodes hold their writes: long enough for the hand-over's
// first two rounds, close and relieve.
const heldAtMost = 2 * roundWait

// anyTerm, passed to openGate, opens the gate no matter which leader has closed it.
const anyTerm = math.MaxUint64

const errLaterLeader = peer.Refusal("a later leader moves the write subscription")

// setGateLocked is the only place where a gate changes.
func (r *Route) setGateLocked(to gateState) error {
	g, srv := &r.gate, r.router.cfg.Server
	switch {
	case to != open && (r.closed.Load() || r.Dropped()):
		return errors.New("the store is closing here")
	case to == held:
		r.diverted.hold()
	default:
		r.diverted.release(r.outlet(&r.diverted))
	}
	if g.state == open && to != open {
		if err := srv.Divert(r.store.Name, api.ClassWrite); err != nil {
			r.diverted.release(r.outlet(&r.diverted))
			return err
		}
	}
	if g.state != open && to == open {
		srv.Undivert(r.store.Name, api.ClassWrite)
	}
	g.state = to
	r.lookLocked()
	return nil
}

// closeGate holds or diverts the writes of this node's clients, at the request of the leader in q.
func (r *Route) closeGate(q question, to gateState) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.gate.outdates(q.Term) {
		return errLaterLeader
	}
	r.gate.closer, r.gate.term, r.gate.since = q.Leader, q.Term, time.Now()
	return r.setGateLocked(to)
}

// releaseGate releases the held writes. Later writes still go through this node.
func (r *Route) releaseGate() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.gate.state == held {
		r.setGateLocked(diverted)
	}
}

// openGate lets later writes go straight to the leader's subscription, unless a leader of a later term has
// closed the gate. It does not wait for the writes that were diverted earlier.
func (r *Route) openGate(term uint64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.gate.outdates(term) {
		return errLaterLeader
	}
	return r.setGateLocked(open)
}

// reopenGate stops diverting the store's writes when no leader is going to ask for that, because none has
// subscribed.
func (r *Route) reopenGate() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.gate.state == diverted && time.Since(r.gate.since) > heldAtMost {
		r.setGateLocked(open)
	}
}

// divertIfBusy keeps the store's writes diverted through this node if later, direct writes could overtake
// diverted ones. It reports whether it did so.
func (r *Route) divertIfBusy() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	busy := !r.gate.wrote.IsZero() && (time.Since(r.gate.wrote) < busyFor || !r.queue.writes.Idle())
	return r.gate.state == open && busy && r.router.Reaches(r.store.Name) && r.setGateLocked(diverted) == nil
}
