package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// nodeState is a node as far as leaderships are concerned.
type nodeState struct {
	name  string
	unfit string // why it is to get none now; empty: it is fit
}

// storeState is a store as far as its leadership is concerned.
type storeState struct {
	api.StoreLeader
	prefer []string // nodes that are to lead it, the first one first
	rests  bool     // its leader has changed a moment ago
}

// slack is how much more than its share a node may lead before leaderships leave it.
const slack = 0.1

// balance returns the leaderships that are to move so that no node leads much more than others, in
// the order in which they are to: a pure function. Where a store's record names preferred leaders,
// one of them leads if it is fit. Counts decide, not places: five stores on three nodes are to be
// led two, two and one. It ends, and no step makes the fullest node fuller.
func balance(nodes []nodeState, stores []storeState, slack float64) (moves []api.Move) {
	leads, fit := make(map[string]int), 0
	unfit := make(map[string]bool)
	for _, n := range nodes {
		leads[n.name] = 0
		if unfit[n.name] = n.unfit != ""; !unfit[n.name] {
			fit++
		}
	}
	stores = slices.Clone(stores)
	slices.SortFunc(stores, func(a, b storeState) int { // the one that moved longest ago first
		return cmp.Or(a.Since.Compare(b.Since), strings.Compare(a.Store, b.Store))
	})
	led := 0
	for _, s := range stores {
		if s.Leader != "" {
			leads[s.Leader]++
			led++
		}
	}
	move := func(s *storeState, to, why string) {
		moves = append(moves, api.Move{Store: s.Store, From: s.Leader, To: to, Why: why})
		leads[s.Leader]--
		leads[to]++
		s.Leader, s.rests = to, true
	}
	may := func(s *storeState, to string) bool {
		_, known := leads[to]
		return known && !unfit[to] && slices.Contains(s.Members, to)
	}
	for i := range stores {
		s := &stores[i]
		if s.Leader == "" || s.rests {
			continue
		}
		if at := slices.IndexFunc(s.prefer, func(name string) bool { return name == s.Leader || may(s, name) }); at >= 0 && s.prefer[at] != s.Leader {
			move(s, s.prefer[at], "it is a preferred leader")
		}
	}
	if fit == 0 {
		return moves
	}
	most := float64(led) / float64(fit) * (1 + slack)
	looked := make(map[[2]string]int)
	for range stores {
		if !even(stores, looked, leads, most, may, move) {
			break
		}
	}
	return moves
}

// even moves one leadership from a node that leads more than most to one that leads few, if there is one.
// looked says for a pair of nodes how many stores were looked at: what cannot move from the one to
// the other cannot later.
func even(stores []storeState, looked map[[2]string]int, leads map[string]int, most float64, may func(*storeState, string) bool, move func(*storeState, string, string)) bool {
	byLeads := make([]string, 0, len(leads))
	for name := range leads {
		byLeads = append(byLeads, name)
	}
	slices.SortFunc(byLeads, func(a, b string) int { return cmp.Or(leads[b]-leads[a], strings.Compare(a, b)) })
	for _, from := range byLeads {
		if float64(leads[from]) <= most {
			return false
		}
		for _, to := range slices.Backward(byLeads) {
			if leads[from]-leads[to] < 2 {
				break
			}
			for i := looked[[2]string{from, to}]; i < len(stores); i++ {
				looked[[2]string{from, to}] = i + 1
				s := &stores[i]
				if s.Leader == from && !s.rests && may(s, to) && !slices.Contains(s.prefer, from) {
					move(s, to, fmt.Sprintf("%s leads %d stores and %s %d", from, leads[from], to, leads[to]))
					return true
				}
			}
		}
	}
	return false
}

// Times of the balancer, as multiples of how long a node must be up before it gets leaderships.
const (
	restTimes   = 2 // a store keeps a new leader so long
	startsAtOne = 2 // more starts of a node in an hour make it unfit
)

// passes reports whether a store has its first leader since it woke, and for less than so long. It
// may sleep again in a moment, so it counts for no node's share.
func passes(l api.StoreLeader, passing time.Duration, now time.Time) bool {
	return l.Previous == "" && now.Sub(l.Since).Abs() < passing
}

func rests(l api.StoreLeader, after time.Duration, now time.Time) bool {
	return now.Sub(l.Since) < restTimes*after
}
