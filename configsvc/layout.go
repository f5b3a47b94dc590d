package configsvc

import (
	"iter"
	"math/bits"
	"slices"

	"github.com/quorate/quorate/api"
)

// nodeSet is a set of a roster's nodes: bit i stands for Nodes[i].
type nodeSet uint32

func (s nodeSet) len() int { return bits.OnesCount32(uint32(s)) }

// all yields the indexes of the nodes.
func (s nodeSet) all(yield func(int) bool) {
	for ; s != 0 && yield(bits.TrailingZeros32(uint32(s))); s &= s - 1 {
	}
}

func (r *Roster) setWhere(is func(*RosterNode) bool) (s nodeSet) {
	for i := range r.Nodes {
		if is(&r.Nodes[i]) {
			s |= 1 << i
		}
	}
	return s
}

func (r *Roster) setOf(names []string) nodeSet {
	return r.setWhere(func(n *RosterNode) bool { return slices.Contains(names, n.Name) })
}

func (r *Roster) namesOf(s nodeSet) []string {
	names := make([]string, 0, s.len())
	for i := range s.all {
		names = append(names, r.Nodes[i].Name)
	}
	return names
}

// zoneOf returns the nodes that fail together with the i-th. A node without a zone is a zone of its own.
func (r *Roster) zoneOf(i int) nodeSet {
	zone := r.Nodes[i].Zone
	return 1<<i | r.setWhere(func(n *RosterNode) bool { return zone != "" && n.Zone == zone })
}

// namedAtRisk is the maximum number of store names in an api.ZoneRisk.
const namedAtRisk = 10

// risks returns the named zones whose loss would stop a store or the configuration, in name order.
// stores yields the name of each store, and its nodes.
func (r *Roster) risks(stores iter.Seq2[string, nodeSet]) []api.ZoneRisk {
	var names []string
	for _, n := range r.Nodes {
		if n.Zone != "" && !n.Reader {
			names = append(names, n.Zone)
		}
	}
	slices.Sort(names)
	if names == nil {
		return nil
	}
	names = slices.Compact(names)
	stops := func(on, zone nodeSet) bool { return on&zone != 0 && 2*(on&zone).len() >= on.len() }
	voters := r.setWhere(func(n *RosterNode) bool { return !n.Reader })
	risks, zones := make([]api.ZoneRisk, len(names)), make([]nodeSet, len(names))
	for i, name := range names {
		zones[i] = r.setWhere(func(n *RosterNode) bool { return n.Zone == name })
		risks[i] = api.ZoneRisk{Zone: name, Config: stops(voters, zones[i])}
	}
	for store, on := range stores {
		for i, zone := range zones {
			if risk := &risks[i]; stops(on, zone) {
				risk.Stores++
				if risk.Stores <= namedAtRisk {
					risk.First = append(risk.First, store)
				}
			}
		}
	}
	return slices.DeleteFunc(risks, func(risk api.ZoneRisk) bool { return !risk.Config && risk.Stores == 0 })
}
