package dashboard

import (
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

const (
	keptMoves     = 100              // entries in the timeline
	movedTogether = 10 * time.Second // equal moves within this time of each other share one line
	namedStores   = 5                // stores named in one line; the rest are only counted
)

// move is a group of leaderships that moved between the same nodes for the same reason, in quick succession.
type move struct {
	At, last         time.Time // when the first and the last of them moved
	From, To, Reason string
	Stores           []string // the first namedStores of them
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
	*m = append(*m, move{
		At: s.Since, last: s.Since, From: s.Previous, To: s.Leader,
		Reason: s.Reason, Stores: []string{s.Store}, Count: 1,
	})
}

// newest returns up to limit of the latest moves, newest first.
func (m moves) newest(limit int) []move {
	out := slices.Clone(m[max(0, len(m)-limit):])
	for i := range out {
		out[i].Stores = slices.Clone(out[i].Stores) // add may still append to the original
	}
	slices.Reverse(out)
	return out
}
