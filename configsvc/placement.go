package configsvc

import (
	"cmp"
	"iter"
	"maps"
	"slices"

	"github.com/quorate/quorate/api"
)

// usualReplicas is how many replicas a store has that does not say it, if there are as many nodes.
const usualReplicas = 3

// replicas returns how many replicas a store is to have. founders is how many nodes formed the
// cluster: each store has a replica on every one of them, unless somebody says otherwise.
func (r *Roster) replicas(o api.StoreOptions, founders int) int {
	switch {
	case o.Nodes != "":
		return len(o.Nodes.List())
	case o.Replicas > 0:
		return o.Replicas
	case r.Replicas > 0:
		return r.Replicas
	}
	return max(usualReplicas, founders)
}

// place returns the nodes that are to have a replica of a store which has them on the nodes of on,
// a pure function. What is there stays as far as it can. A store gets replicas on the nodes that
// have the fewest, and loses them on those that have the most, or are down. load counts replicas by
// node.
//
// A node that is drained keeps its replicas and gets no new ones. One that leaves loses them, as
// soon as there is another node for each: a store never has fewer replicas for it. Nodes that the
// store's options name come first; for those that leave or have left there are others.
// These replicas vote, so a reader is like a node that leaves.
func place(r *Roster, o api.StoreOptions, founders int, on []string, load map[string]int, down func(name string) bool) []string {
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
	asNamed := func(name string) int {
		if slices.Contains(named, name) {
			return 0
		}
		return 1
	}
	isDown := func(name string) int {
		if down(name) {
			return 1
		}
		return 0
	}
	fewestFirst := func(a, b string) int {
		return cmp.Or(cmp.Compare(asNamed(a), asNamed(b)), cmp.Compare(isDown(a), isDown(b)), cmp.Compare(load[a], load[b]), cmp.Compare(a, b))
	}
	slices.SortFunc(stay, fewestFirst)
	slices.SortFunc(spare, fewestFirst)
	to := stay[:min(len(stay), want)]
	to = append(to, spare[:min(len(spare), want-len(to))]...)
	to = append(to, leaving[:min(len(leaving), want-len(to))]...)
	slices.Sort(to)
	return to
}

// move is a store whose replicas are to be elsewhere.
type move struct {
	store string
	on    []string
}

// moves returns those of the stores whose replicas are not where they are to be with the roster.
func (p *projection) moves(of iter.Seq[*entry], r *Roster, founders int, down func(name string) bool) (all []move) {
	// Load and who is down decide where replicas go, not whether: a store stays if its like does.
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
		on := place(r, o, founders, e.on, load, down)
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
		all = append(all, move{e.name, on})
	}
	return all
}

// load returns how many replicas each node is to have, for the caller to change.
func (p *projection) load() map[string]int { return maps.Clone(p.replicas) }
