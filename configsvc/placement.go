package configsvc

import (
	"hash/crc32"
	"iter"
	"maps"
	"slices"

	"github.com/quorate/quorate/api"
)

// usualReplicas is the default number of replicas of a store, if there are enough nodes.
const usualReplicas = 3

// replicas returns how many replicas a store should have. founders is how many nodes formed the cluster: each
// store has a replica on every one of them, unless there were manyFounders or more, or the roster says
// otherwise.
func (r *Roster) replicas(o api.StoreOptions, founders int) int {
	switch {
	case o.Nodes != "":
		return len(o.Nodes.List())
	case o.Replicas > 0:
		return o.Replicas
	case r.Replicas > 0:
		return r.Replicas
	}
	return min(max(usualReplicas, founders), api.MaxReplicas)
}

// place returns the nodes that should have a replica of a store whose replicas are currently on the nodes
// in on. It is a pure function. Existing replicas stay where possible. A store gets replicas in the zones
// where it has the fewest, and within those on its preferred leaders, or on the nodes that have the fewest
// replicas. It loses replicas by the same criteria, and first on nodes that are down. load counts replicas
// by node.
//
// Room counts before zones: a replica on a full disk takes no appends, so it would not carry the store
// through the loss of a zone either. The planner corrects the zones when there is room again.
//
// A drained node keeps its replicas and gets no new ones. A leaving node loses each replica as soon as
// there is another node for it, so a store never ends up with fewer replicas. Nodes that the store's
// options name come first; if they are leaving or have left, other nodes replace them. These replicas vote,
// so a reader is treated like a leaving node.
func place(
	r *Roster, store string, o api.StoreOptions, founders int, on []string, load map[string]int,
	nodes map[string]condition,
) []string {
	want := r.replicas(o, founders)
	named := slices.DeleteFunc(o.Nodes.List(), func(name string) bool {
		n := r.Find(name)
		return n == nil || n.Leaving || n.Reader
	})
	if len(named) == want && want > 0 {
		slices.Sort(named)
		return named
	}
	var stay, leaving, spare []string
	for _, n := range r.Nodes {
		switch has := slices.Contains(on, n.Name); {
		case (n.Leaving || n.Reader) && has:
			leaving = append(leaving, n.Name)
		case n.Leaving, n.Reader:
		case has, slices.Contains(named, n.Name):
			stay = append(stay, n.Name)
		case !n.Drained:
			spare = append(spare, n.Name)
		}
	}
	var to []string
	leaders := o.Leaders.List()
	// A new store gets a replica in a zone that is down, as long as it has a majority without that replica.
	// For an existing store, a copy must not wait for the zone; the planner corrects its zones later.
	rank := func(name string) []int {
		together, downs := 0, 1
		for _, other := range to {
			if zone := r.Find(name).Zone; zone != "" && zone == r.Find(other).Zone {
				together++
			}
			downs += count(nodes[other].down)
		}
		n := nodes[name]
		lacks := n.short
		if lacks == tight && slices.Contains(on, name) { // a nearly full node keeps a replica that it already has
			lacks = hasRoom
		}
		return []int{
			count(!slices.Contains(named, name)), count(n.down && (len(on) > 0 || 2*downs >= want)),
			int(lacks), together, count(n.down), int(n.short), count(!slices.Contains(leaders, name)),
			load[name], r.tie(store, name),
		}
	}
	for _, from := range [][]string{stay, spare} {
		if len(to)+len(from) <= want {
			to = append(to, from...)
			continue
		}
		for len(to) < want {
			best := slices.MinFunc(from, func(a, b string) int { return slices.Compare(rank(a), rank(b)) })
			to, from = append(to, best), slices.DeleteFunc(from, func(name string) bool { return name == best })
		}
	}
	to = append(to, leaving[:min(len(leaving), want-len(to))]...)
	slices.Sort(to)
	return to
}

func count(is bool) int {
	if is {
		return 1
	}
	return 0
}

// tie breaks ties between equally good nodes; 0 leaves the choice to their names. If names decided, a large
// cluster would fall into groups that share no store, and a dead node's load would go to only two others.
func (r *Roster) tie(store, node string) int {
	if len(r.Nodes) < manyFounders {
		return 0
	}
	return int(mix(uint64(crc32.ChecksumIEEE([]byte(store+" "+node)))) >> 33)
}

// move is a new placement for the replicas of a store.
type move struct {
	store string
	on    []string
	holds func(*entry) bool // reports whether the record is still the one for which the move was planned
}

// moves returns those of the given stores whose replicas are not where the roster requires them.
func (p *projection) moves(of iter.Seq[*entry], r *Roster, founders int, nodes map[string]condition) (all []move) {
	// Load and conditions decide where replicas go, not whether they move. So if a store stays, so does
	// every store with the same places and options.
	type like struct {
		at       *places
		replicas int
		nodes    api.NodeNames
	}
	load, stays := p.load(), make(map[like]bool)
	for e := range of {
		o := e.options()
		its := like{e.places, o.Replicas, o.Nodes}
		if stays[its] {
			continue
		}
		on := place(r, e.name, o, founders, e.on, load, nodes)
		if slices.Equal(on, slices.Sorted(slices.Values(e.on))) {
			stays[its] = true
			continue
		}
		for _, name := range e.on {
			load[name]--
		}
		for _, name := range on {
			load[name]++
		}
		version := e.version
		all = append(all, move{e.name, on, func(e *entry) bool { return e.version == version }})
	}
	return all
}

// load returns how many replicas each node should have. The caller may modify the map.
func (p *projection) load() map[string]int { return maps.Clone(p.replicas) }
