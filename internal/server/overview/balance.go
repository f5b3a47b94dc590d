package overview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/quorate/quorate/api"
)

// nodeState is what the balancer needs to know about a node.
type nodeState struct {
	name  string
	zone  string
	unfit string // why it must not get leaderships at present; empty if it is fit
}

// storeState is what the balancer needs to know about a store.
type storeState struct {
	api.StoreLeader
	prefer []string // its preferred leaders, best first
	rests  bool     // its leader changed recently, so it must not move
}

// slack is how much more than its share a node may lead before leaderships leave it.
const slack = 0.1

// balance returns, in order, the leadership moves after which no node leads many more stores than others. It
// is a pure function. If a store's record names preferred leaders, one of them leads if it is fit. Only the
// counts matter, not which node leads which store: five stores on three nodes are led two, two and one.
// balance terminates, and no move adds to the node that leads most.
func balance(nodes []nodeState, stores []storeState, slack float64) (moves []api.Move) {
	leads, fit := make(map[string]int), 0
	unfit := make(map[string]bool)
	for _, n := range nodes {
		leads[n.name] = 0
		unfit[n.name] = n.unfit != ""
		if !unfit[n.name] {
			fit++
		}
	}
	stores = slices.Clone(stores)
	slices.SortFunc(stores, func(a, b storeState) int { // the store that moved longest ago comes first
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
		if at := slices.IndexFunc(s.prefer, func(name string) bool {
			return name == s.Leader || may(s, name)
		}); at >= 0 && s.prefer[at] != s.Leader {
			move(s, s.prefer[at], "it is a preferred leader")
		}
	}
	if fit == 0 {
		return moves
	}
	share := float64(led) / float64(fit) * (1 + slack)
	for _, reason := range []reason{byNodes(leads, share), byZones(nodes, leads, share)} {
		looked := make(map[[2]string]int)
		for even(stores, looked, leads, reason, may, move) {
		}
	}
	return moves
}

// reason returns why a leadership should move from one node to another, or "" if none should.
type reason func(from, to string) string

// byNodes returns the rule that a node gives leaderships away while it leads more than share.
func byNodes(leads map[string]int, share float64) reason {
	return func(from, to string) string {
		if float64(leads[from]) <= share || leads[from]-leads[to] < 2 {
			return ""
		}
		return fmt.Sprintf("%s leads %d stores and %s %d", from, leads[from], to, leads[to])
	}
}

// byZones is like byNodes for a zone, whose share is the sum of its fit nodes' shares. It matters when there
// are few stores: two nodes that differ by one are balanced, but two zones of such nodes are not.
func byZones(nodes []nodeState, leads map[string]int, share float64) reason {
	zones := make(map[string]string)
	for _, n := range nodes {
		zones[n.name] = n.zone
	}
	sum := func(zone string) (led, fit int) {
		for _, n := range nodes {
			if n.zone == zone && n.unfit == "" {
				led, fit = led+leads[n.name], fit+1
			}
		}
		return led, fit
	}
	return func(from, to string) string {
		a, b := zones[from], zones[to]
		if a == "" || b == "" || a == b || leads[from] <= leads[to] {
			return ""
		}
		ledA, fitA := sum(a)
		ledB, fitB := sum(b)
		// The second condition holds if a move would not bring the zones closer.
		if float64(ledA) <= share*float64(fitA) || (2*ledA-1)*fitB <= (2*ledB+1)*fitA {
			return ""
		}
		return fmt.Sprintf("zone %s leads %d stores and zone %s %d", a, ledA, b, ledB)
	}
}

// even moves one leadership for the reason, from a node that leads many to one that leads few, and reports
// whether it found one. looked counts the stores already examined for each pair of nodes: a store that cannot
// move between the two will not be able to later.
func even(
	stores []storeState, looked map[[2]string]int, leads map[string]int, reason reason,
	may func(*storeState, string) bool, move func(*storeState, string, string),
) bool {
	byLeads := slices.SortedFunc(maps.Keys(leads), func(a, b string) int {
		return cmp.Or(leads[b]-leads[a], strings.Compare(a, b))
	})
	for _, from := range byLeads {
		for _, to := range slices.Backward(byLeads) {
			pair := [2]string{from, to}
			if looked[pair] == len(stores) {
				continue
			}
			why := reason(from, to)
			for i := looked[pair]; why != "" && i < len(stores); i++ {
				looked[pair] = i + 1
				if s := &stores[i]; s.Leader == from && !s.rests && may(s, to) && !slices.Contains(s.prefer, from) {
					move(s, to, why)
					return true
				}
			}
		}
	}
	return false
}

// Times of the balancer, as multiples of how long a node must be up before it gets leaderships.
const (
	restTimes   = 2 // a store keeps a new leader for this long
	startsAtOne = 2 // a node that has started more often than this in an hour gets no leaderships
)

// passes reports whether a store woke less than the duration passing ago, and still has its first leader.
// Such a store may sleep again in a moment, so it counts for no node's share.
func passes(l api.StoreLeader, passing time.Duration, now time.Time) bool {
	return l.Previous == "" && now.Sub(l.Since).Abs() < passing
}

func rests(l api.StoreLeader, after time.Duration, now time.Time) bool {
	return now.Sub(l.Since) < restTimes*after
}
