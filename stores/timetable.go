package stores

import (
	"math/bits"
	"time"
)

// timetable determines when each replica of a node is verified, and how far the patrol has followed it. A
// replica's turn comes once in each interval, at a time that follows from its store's ID. So a few numbers
// serve for any number of stores. They are the content of patrol.json.
type timetable struct {
	Every   time.Duration `json:"every"`   // interval between verifications of a replica; 0 if the patrol is off
	Since   time.Time     `json:"since"`   // when this interval was set
	Through time.Time     `json:"through"` // all verifications scheduled from Since up to this time were attempted
	Before  time.Time     `json:"before"`  // the oldest verification at Since, or the node's first start
	// Missed has the stores whose scheduled verification failed, by ID, with the time of their last
	// verification.
	Missed map[uint64]time.Time `json:"missed,omitempty"`

	shift uint64 // differs between nodes, so that they do not read a store at the same time
}

// golden is 2⁶⁴ divided by the golden ratio. Its multiples spread any run of IDs evenly.
const golden = 0x9E3779B97F4A7C15

// lastTurn returns the store's last scheduled verification time that is not after at. Every must not be 0.
func (t *timetable) lastTurn(id uint64, at time.Time) time.Time {
	offset, _ := bits.Mul64(id*golden+t.shift, uint64(t.Every))
	past := (at.Sub(t.Since) - time.Duration(offset)) % t.Every
	if past < 0 {
		past += t.Every
	}
	return at.Add(-past)
}

// nextTurn returns the store's first scheduled verification time after t.Through.
func (t *timetable) nextTurn(id uint64) time.Time { return t.lastTurn(id, t.Through).Add(t.Every) }

// verified returns a time at or after which the store was last verified.
func (t *timetable) verified(id uint64) time.Time {
	if before, missed := t.Missed[id]; missed {
		return before
	}
	if t.Every > 0 {
		if turn := t.lastTurn(id, t.Through); turn.After(t.Since) {
			return turn
		}
	}
	return t.Before
}

// oldest returns a lower bound of t.verified for all stores that are not in Missed.
func (t *timetable) oldest() time.Time {
	if round := t.Through.Add(-t.Every); t.Every > 0 && round.After(t.Since) {
		return round
	}
	return t.Before
}

// follow restarts the timetable if the interval has changed or the clock was set back, and reports whether it
// did.
func (t *timetable) follow(every time.Duration, now time.Time) (changed bool) {
	if t.Every == every && !t.Through.IsZero() && !t.Through.After(now.Add(clockSlack)) {
		return false
	}
	t.Before = t.oldest()
	if t.Before.IsZero() || t.Before.After(now) {
		t.Before = now
	}
	t.Every, t.Since, t.Through = every, now, now
	return true
}

// clockSlack is how far the clock may be set back without restarting the timetable.
const clockSlack = time.Hour
