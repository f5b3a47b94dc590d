package route

// gateState determines where the writes of this node's own clients go.
type gateState int

const (
	// Straight to the write subscription; if there is none, this node carries them out from their copies.
	open     gateState = iota
	diverted           // to this node's queue, and from there to the leader
	held               // to this node, where they wait for the end of a hand-over
)

// subState describes whether this node has the store's write subscription.
type subState int

const (
	unsubscribed subState = iota
	owner                 // this node leads, and has completed the hand-over of this term
	formerLeader          // this node led, and forwards what it receives until the new leader takes over
)

// facts is all the input from which a route's next step is chosen.
type facts struct {
	gate gateState
	sub  subState

	over        bool // the route is closed, or lingers after its store was dropped
	vanished    bool // the store has no replica here, and no record
	leads       bool // this node serves as leader, and the store is not about to sleep
	quiet       bool // this node has announced its leadership, and the store has had few writes since it woke
	elsewhere   bool // another node's write subscription is in reach
	allDiverted bool // the node diverts the writes to all stores
	lapsed      bool // no leader is going to end the holding or diverting of writes in time
	seeking     bool // writes wait for a leader, and no replica here can name one
}

// step is what a route does next.
type step int

const (
	rest     step = iota // nothing, until a fact changes
	wait                 // check again after a pause
	drop                 // end the route
	handOver             // subscribe, and make other nodes unsubscribe
	release              // release held writes to the queue
	reopen               // stop diverting writes, which a leader has left diverted
	claim                // ask the leader to open this node's gate, and to take over its subscription
	seek                 // wake the store, or ask who leads
)

// needsNoSubscription reports whether writes may continue to arrive through their clients' nodes.
func (f facts) needsNoSubscription() bool {
	return f.quiet && !f.elsewhere && f.sub == unsubscribed && f.gate == open
}

// next chooses the step. The first case that applies wins.
func next(f facts) step {
	reach := f.elsewhere || f.sub != unsubscribed
	switch {
	case f.over:
		return rest
	case f.vanished:
		return drop
	case f.leads && f.sub != owner && !f.needsNoSubscription():
		return handOver
	case f.gate == held && f.lapsed:
		return release
	case f.gate == diverted && f.lapsed && !reach:
		return reopen
	case f.seeking:
		return seek
	case f.sub != formerLeader && (f.gate == open || f.gate == diverted && f.allDiverted):
		return rest
	case f.elsewhere || f.sub == owner:
		return claim
	}
	return wait
}
