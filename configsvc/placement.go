package configsvc

import (
	"hash/crc32"
	"iter"
	"maps"
	"slices"

	"github.com/quorate/quorate/api"
)

// usualReplicas is how many replicas a store has that does not say it, if there are as many nodes.
const usualReplicas = 3

// replicas returns how many replicas a store is to have. founders is how many nodes formed the
// cluster: each store has a replica on every one of them, unless they were manyFounders or the
// roster says otherwise.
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

// place returns the nodes that are to have a replica of a store which has them on the nodes of on,
// a pure function. What is there stays as far as it can. A store gets replicas in the zones
// where it has the fewest, and there on its preferred leaders, or the nodes that have the fewest. It
// loses them likewise, and first on nodes that are down. load counts replicas by node.
//
// Room counts before zones: a replica on a full disk takes no appends, so it would not carry the store
// through the loss of a zone either. The planner corrects the zones when there is room again.
//
// A node that is drained keeps its replicas and gets no new ones. One that leaves loses them, as
// soon as there is another node for each: a store never has fewer replicas for it. Nodes that the
// store's options name come first; for those that leave or have left there are others.
// These replicas vote, so a reader is like a node that leaves.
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
	// A new store gets a replica in a zone that is down, as long as it has a majority without that. For
	// one that exists, a copy must not wait: the planner corrects its zones later.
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
		if lacks == tight && slices.Contains(on, name) { // a replica that is there and works is worth its zone
			lacks = hasRoom
		}
		return []int{
			count(!slices.Contains(named, name)), count(n.down && (len(on) > 0 || 2*downs >= want)),
			int(lacks), together, count(n.down), int(n.short), count(!slices.Contains(leaders, name)), load[name], r.tie(store, name),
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

// tie decides between nodes that are equally good; 0 leaves it to their names. By names, many nodes
// would fall into groups that share no store, and a dead node's load would go to two others alone.
func (r *Roster) tie(store, node string) int {
	if len(r.Nodes) < manyFounders {
		return 0
	}
	return int(mix(uint64(crc32.ChecksumIEEE([]byte(store+" "+node)))) >> 33)
}

// move is a store whose replicas are to be elsewhere.
type move struct {
	store string
	on    []string
	holds func(*entry) bool // whether the record is still the one for which it was chosen
}

// moves returns those of the stores whose replicas are not where they are to be with the roster.
func (p *projection) moves(of iter.Seq[*entry], r *Roster, founders int, nodes map[string]condition) (all []move) {
	// Load and conditions decide where replicas go, not whether: a store stays if its like does.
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

// load returns how many replicas each node is to have, for the caller to change.
func (p *projection) load() map[string]int { return maps.Clone(p.replicas) }
