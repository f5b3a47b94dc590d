package configsvc

import (
	"cmp"
	"slices"

	"github.com/quorate/quorate/api"
)

// spreadSlack is the fraction by which a node may have more replicas than another node that could take one
// of them. It is half of the 10% that the manual promises, so that the promise also holds between the nodes
// of equal zones.
const spreadSlack = 0.05

// placed is a store as the planner sees it.
type placed struct {
	store string
	turn  uint64  // stores with a lower turn move first
	on    nodeSet // its replicas
	fixed nodeSet // the replicas that must not move
}

// spread is the planner. It returns moves that spread the stores' replicas over zones and nodes, and
// updates stores to reflect them. It depends on its arguments alone. Only the nodes in takes get replicas,
// and drained ones lose none.
//
// A replica moves if its store then has fewer replicas together in one zone; or if it has as many, and
// the replica's node is fuller than the other one. So each move lowers the sum of the squares of each
// store's replicas in each zone, or keeps that and lowers the same sum for the nodes. Hence the moves
// end, and the cluster may stop after any of them and plan again.
func spread(r *Roster, stores []placed, takes nodeSet) (moves []api.ReplicaMove) {
	p := planner{load: make([]int, len(r.Nodes))}
	p.gives = r.setWhere(func(n *RosterNode) bool { return !n.Drained && !n.Leaving && !n.Reader })
	p.takes = takes & p.gives
	for i := range r.Nodes {
		p.zones = append(p.zones, r.zoneOf(i))
	}
	for _, s := range stores {
		for i := range s.on.all {
			p.load[i]++
		}
	}
	slices.SortFunc(stores, func(a, b placed) int { return cmp.Compare(a.turn, b.turn) })
	shared := make(map[nodeSet][]string)
	names := func(s nodeSet) []string {
		if shared[s] == nil {
			shared[s] = r.namesOf(s)
		}
		return shared[s]
	}
	for _, forZones := range []bool{true, false} { // fix the spread over zones first, then the load of nodes
		for before := -1; before < len(moves); {
			before = len(moves)
			for i := range stores {
				if s, was := &stores[i], stores[i].on; p.visit(s, forZones) {
					moves = append(moves, api.ReplicaMove{
						Store: s.store, On: names(was), From: names(was &^ s.on),
						To: names(s.on &^ was), Zones: forZones,
					})
				}
			}
		}
	}
	return moves
}

type planner struct {
	zones        []nodeSet // see Roster.zoneOf
	load         []int     // the number of replicas on each node
	gives, takes nodeSet
}

// visit moves replicas of a store, and reports whether it moved any. It moves several at once, so that the
// store wakes only once. One replica stays, so that new nodes share their stores with the others.
func (p *planner) visit(s *placed, forZones bool) (moved bool) {
	for range max(1, s.on.len()-1) {
		from, to, found := p.best(s, forZones)
		if !found {
			break
		}
		s.on, moved = s.on&^(1<<from)|1<<to, true
		p.load[from]--
		p.load[to]++
	}
	return moved
}

// best returns the move of one replica that most improves the spread over zones and, among equals, the
// balance of the nodes.
func (p *planner) best(s *placed, forZones bool) (from, to int, found bool) {
	var mostApart, mostEven int
	for a := range (s.on & p.gives &^ s.fixed).all {
		others := s.on &^ (1 << a)
		for b := range (p.takes &^ s.on).all {
			apart, even := (others&p.zones[a]).len()-(others&p.zones[b]).len(), p.load[a]-p.load[b]
			fuller := even >= 2 && float64(even) > spreadSlack*float64(p.load[b])
			if worth := apart > 0 || apart == 0 && fuller && !forZones; worth &&
				(!found || cmp.Or(apart-mostApart, even-mostEven) > 0) {
				from, to, found, mostApart, mostEven = a, b, true, apart, even
			}
		}
	}
	return from, to, found
}
