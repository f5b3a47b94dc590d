package configsvc

import (
	"cmp"
	"context"
	"reflect"
	"slices"
	"strings"
	"sync"

	"github.com/quorate/quorate/api"
)

// Placer knows how replicas are spread over nodes and zones, and how they should be. It does not start
// moves on its own, because only the node that watches the cluster knows when that is safe.
type Placer struct {
	s *Service

	mu    sync.Mutex // guards what follows
	risks []api.ZoneRisk
	at    uint64 // the position of the config store at which risks was computed
}

// Risks returns the zones whose loss would stop stores, judging by the stores' records. Do not modify the
// list.
func (p *Placer) Risks() []api.ZoneRisk {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.s.mu.Lock()
	defer p.s.mu.Unlock()
	if state := p.s.state; p.at != state.position {
		p.at, p.risks = state.position, state.roster.risks(func(yield func(string, nodeSet) bool) {
			for e := range state.order.from("") {
				if !yield(e.name, e.set) {
					return
				}
			}
		})
	}
	return p.risks
}

// Wanted reports whether automatic spreading of replicas is on, and the epoch of the roster that says so.
func (p *Placer) Wanted() (wanted bool, epoch uint64) {
	r := p.s.Roster()
	return r.Spreads, r.Epoch
}

// WithRoom returns the names of the nodes that are not short of space.
func (p *Placer) WithRoom() []string {
	r := p.s.Roster()
	return r.namesOf(p.s.withRoom(&r))
}

// Plan returns the moves that would spread the replicas, in the order in which they are to happen. Only the
// nodes in takes get replicas. stays is called with a record's ID, reports whether that store must not
// move, and must not block.
func (p *Placer) Plan(takes []string, stays func(id uint64) bool) []api.ReplicaMove {
	p.s.mu.Lock()
	r := p.s.state.roster
	stores := p.s.state.layout(&r, nil, stays)
	p.s.mu.Unlock()
	return spread(&r, stores, r.setOf(takes))
}

// Outlook returns the moves that would follow if next became the roster, and the zone risks that would
// remain. Nodes that are leaving count as gone.
func (p *Placer) Outlook(next Roster) (moves []api.ReplicaMove, _ []api.ZoneRisk) {
	s := p.s
	s.mu.Lock()
	needed := s.state.moves(s.state.order.from(""), &next, len(s.cfg.Founders), s.conditions(&next))
	next.Nodes = slices.DeleteFunc(slices.Clone(next.Nodes), func(n RosterNode) bool { return n.Leaving })
	stores := s.state.layout(&next, needed, func(uint64) bool { return false })
	s.mu.Unlock()
	if next.Spreads {
		moves = spread(&next, stores, s.withRoom(&next))
	}
	slices.SortFunc(stores, func(a, b placed) int { return strings.Compare(a.store, b.store) })
	return moves, next.risks(func(yield func(string, nodeSet) bool) {
		for _, s := range stores {
			if !yield(s.store, s.on) {
				return
			}
		}
	})
}

// layout returns the placement of the stores on the roster's nodes after the moves.
func (p *projection) layout(r *Roster, after []move, stays func(id uint64) bool) []placed {
	moved, sets := make(map[string]nodeSet, len(after)), make(map[*places]nodeSet)
	for _, m := range after {
		moved[m.store] = r.setOf(m.on)
	}
	stores := make([]placed, 0, p.stores)
	for e := range p.order.from("") {
		if sets[e.places] == 0 {
			sets[e.places] = r.setOf(e.on)
		}
		// A store that has already moved is the last to move again. The others are shuffled, since age and
		// name correlate with how busy a tenant is.
		s := placed{store: e.name, turn: e.version<<40 | mix(e.id)>>24, on: cmp.Or(moved[e.name], sets[e.places])}
		if o := e.otherOptions.Value(); o.Nodes != "" || stays(e.id) {
			s.fixed = s.on
		} else if o.Leaders != "" {
			s.fixed = r.setOf(o.Leaders.List())
		}
		stores = append(stores, s)
	}
	return stores
}

// mix is the finalizer of SplitMix64.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// Move writes a planned move into its store's record. It skips a store whose replicas are not where the
// plan saw them, or whose options have pinned them since.
func (p *Placer) Move(ctx context.Context, m api.ReplicaMove) {
	leaves := func(name string) bool { return slices.Contains(m.From, name) }
	on := slices.DeleteFunc(slices.Concat(m.On, m.To), leaves)
	slices.Sort(on)
	p.s.move(ctx, move{m.Store, on, func(e *entry) bool {
		o := e.options()
		return slices.Equal(slices.Sorted(slices.Values(e.on)), m.On) && o.Nodes == "" &&
			!slices.ContainsFunc(o.Leaders.List(), leaves)
	}})
}

// Redirect assigns a replica that has found no room on the node from to another node, and reports
// whether it has. The first choice is one of the holders, which still have the store. Any other node
// must be up, have room, and not be among those that have refused the store. A replica stays on a node
// that the store's options name.
func (p *Placer) Redirect(ctx context.Context, store, from string, holders, refused []string) bool {
	s := p.s
	s.mu.Lock()
	r, load := s.state.roster, s.state.load()
	found := s.state.find(store)
	if found == nil {
		s.mu.Unlock()
		return false
	}
	e := *found
	s.mu.Unlock()
	on := redirect(&r, &e, len(s.cfg.Founders), from, holders, refused, load, s.conditions(&r))
	return on != nil && s.move(ctx, move{store, on, func(now *entry) bool { return now.version == e.version }})
}

// redirect computes the store's new list of nodes for Placer.Redirect. It returns nil if there is no better
// node.
func redirect(
	r *Roster, e *entry, founders int, from string, holders, refused []string, load map[string]int,
	nodes map[string]condition,
) []string {
	o := e.options()
	if !slices.Contains(e.on, from) || slices.Contains(o.Nodes.List(), from) {
		return nil
	}
	eligible := r.Clone()
	eligible.Nodes = slices.DeleteFunc(eligible.Nodes, func(n RosterNode) bool {
		switch {
		case slices.Contains(e.on, n.Name):
			return n.Name == from
		case n.Leaving || n.Reader:
			return true
		}
		unfit := nodes[n.Name].down || nodes[n.Name].short != hasRoom || slices.Contains(refused, n.Name)
		return unfit && !slices.Contains(holders, n.Name)
	})
	on := place(&eligible, e.name, o, founders, slices.Concat(e.on, holders), load, nodes)
	if len(on) < len(e.on) {
		return nil
	}
	return on
}

// Begin turns on the spreading of replicas.
func (p *Placer) Begin(ctx context.Context) *api.Error {
	_, err := p.s.ChangeRoster(ctx, "balance", "", func(r *Roster) *api.Error { r.Spreads = true; return nil })
	return err
}

// manyFounders is the smallest size of a new cluster that does not put each store on every node.
const manyFounders = 6

// complete adds to a roster the zones that the nodes report and, in a large new cluster, the default number
// of replicas. Every change of the roster calls it first.
func (s *Service) complete(r *Roster) {
	for i := range r.Nodes {
		n := &r.Nodes[i]
		zone, named := s.cfg.Zone(n.ServerID)
		if named && zone != n.Zone {
			n.Zone, r.Spreads = zone, r.Spreads || !n.Reader
			r.Raise()
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Epoch == 0 && len(s.state.entries) == 0 && len(r.Nodes) >= manyFounders {
		r.Replicas = usualReplicas
		r.Raise()
	}
}

// Settle writes the roster if Service.complete changes it. This node must lead the config store.
func (p *Placer) Settle(ctx context.Context) *api.Error {
	now := p.s.Roster()
	next := now.Clone()
	p.s.complete(&next)
	if reflect.DeepEqual(now, next) {
		return nil
	}
	for i, n := range next.Nodes {
		if was := now.Nodes[i].Zone; was != "" && was != n.Zone {
			p.s.cfg.Logger.Warn("a node was started in another zone, so replicas may move",
				"node", n.Name, "zone", n.Zone, "was", was)
		}
	}
	_, err := p.s.ChangeRoster(ctx, "set", "", func(*Roster) *api.Error { return nil })
	return err
}
