package stores

import (
	"math/bits"
	"time"
)

// timetable determines when each replica of a node is verified, and how far the patrol has followed it. A
// replica's turn comes once in each interval, at a time that follows from its store's ID. So a few numbers
// serve for any number of stores. They are the content of patrol.json.
type timetable struct {
	Every   time.Duration `json:"every"`   // 0 if there are no turns
	Since   time.Time     `json:"since"`   // when this interval was set
	Through time.Time     `json:"through"` // all turns from Since up to here were taken
	Before  time.Time     `json:"before"`  // the oldest verification at Since, or the node's first start
	// Missed has the stores whose turn failed, by ID, with their last verification.
	Missed map[uint64]time.Time `json:"missed,omitempty"`

	shift uint64 // differs between nodes, so that they do not read a store at the same time
}

// golden is 2⁶⁴ divided by the golden ratio. Its multiples spread any run of IDs evenly.
const golden = 0x9E3779B97F4A7C15

// lastTurn returns the store's last turn that is not after at. Every must not be 0.
func (t *timetable) lastTurn(id uint64, at time.Time) time.Time {
	offset, _ := bits.Mul64(id*golden+t.shift, uint64(t.Every))
	past := (at.Sub(t.Since) - time.Duration(offset)) % t.Every
	if past < 0 {
		past += t.Every
	}
	return at.Add(-past)
}

// nextTurn returns the first turn of the store that has not been taken.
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

// oldest returns a lower bound of verified for every store that has missed no turn.
func (t *timetable) oldest() time.Time {
	if round := t.Through.Add(-t.Every); t.Every > 0 && round.After(t.Since) {
		return round
	}
	return t.Before
}

// follow adapts the timetable to the setting, and to a clock that was ahead.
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

// clockSlack is how far a clock may go back without a new round.
const clockSlack = time.Hour
