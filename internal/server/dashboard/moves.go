package dashboard

import (
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

const (
	keptMoves     = 100              // of the timeline
	movedTogether = 10 * time.Second // what moves the same way so soon after another store is one line with it
	namedStores   = 5                // of one line; of the others only the number is told
)

// move is leaderships that went the same way for the same reason, one soon after the other.
type move struct {
	At, last         time.Time // when the first and the last of them did
	From, To, Reason string
	Stores           []string // the first of them
	Count            int
}

// More is how many stores are not named.
func (m move) More() int { return m.Count - len(m.Stores) }

// moves is the timeline, the oldest first.
type moves []move

func (m *moves) add(s api.StoreLeader) {
	for i := len(*m) - 1; i >= 0; i-- {
		is := &(*m)[i]
		if s.Since.Sub(is.last).Abs() > movedTogether {
			break
		}
		if is.From == s.Previous && is.To == s.Leader && is.Reason == s.Reason {
			is.Count++
			is.last = s.Since
			if len(is.Stores) < namedStores {
				is.Stores = append(is.Stores, s.Store)
			}
			return
		}
	}
	if len(*m) == keptMoves {
		*m = slices.Delete(*m, 0, 1)
	}
	*m = append(*m, move{At: s.Since, last: s.Since, From: s.Previous, To: s.Leader, Reason: s.Reason, Stores: []string{s.Store}, Count: 1})
}

// newest returns the last ones, the newest first.
func (m moves) newest(limit int) []move {
	out := slices.Clone(m[max(0, len(m)-limit):])
	for i := range out {
		out[i].Stores = slices.Clone(out[i].Stores) // add goes on with it
	}
	slices.Reverse(out)
	return out
}
