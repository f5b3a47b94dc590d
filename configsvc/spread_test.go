package configsvc

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// zonedRoster is like rosterOf, but uses the first letter of each name as its zone, unless that letter is n.
func zonedRoster(names string) *Roster {
	r := rosterOf(names)
	for i, n := range r.Nodes {
		r.Nodes[i].Zone = strings.TrimPrefix(n.Name[:1], "n")
	}
	r.sort()
	return r
}

// filled returns stores as they are placed at their creation.
func filled(r *Roster, stores int, replicas func() int) (all []placed) {
	load := make(map[string]int)
	for i := range stores {
		name := fmt.Sprint("s", i)
		on := place(r, name, api.StoreOptions{Replicas: replicas()}, 3, nil, load, nil)
		for _, node := range on {
			load[node]++
		}
		all = append(all, placed{store: name, turn: mix(uint64(i)), on: r.setOf(on)})
	}
	return all
}

func threeReplicas() int { return 3 }

func loadOf(r *Roster, stores []placed) []int {
	load := make([]int, len(r.Nodes))
	for _, s := range stores {
		for i := range s.on.all {
			load[i]++
		}
	}
	return load
}

// mostTogether returns the largest number of the nodes that share a zone.
func mostTogether(r *Roster, on nodeSet) (most int) {
	for i := range on.all {
		most = max(most, (on & r.zoneOf(i)).len())
	}
	return most
}

// fewestTogether returns the lowest mostTogether that is possible for this many replicas on the roster's nodes.
func fewestTogether(r *Roster, replicas int) int {
	for most := 1; ; most++ {
		room := 0
		for i := range r.Nodes {
			if (r.zoneOf(i) & (1<<i - 1)).len() < most {
				room++
			}
		}
		if room >= replicas {
			return most
		}
	}
}

func TestPlaceInZones(t *testing.T) {
	load := map[string]int{"a1": 1, "a2": 2, "a3": 3, "b1": 5, "b2": 4, "c1": 9, "c2": 8}
	for _, r := range []struct {
		name, nodes, on, down string
		replicas              int
		want                  string
	}{
		{"one in each zone, on its emptiest node", "a1 a2 b1 b2 c1 c2", "", "", 3, "a1 b2 c2"},
		{"five in three zones", "a1 a2 a3 b1 b2 c1 c2", "", "", 5, "a1 a2 b1 b2 c2"},
		{"a zone is down", "a1 a2 b1 b2 c1 c2", "", "c1 c2", 3, "a1 b2 c2"},
		{"one of its nodes is", "a1 a2 b1 b2 c1 c2", "", "c2", 3, "a1 b2 c1"},
		{"two zones are down: the store needs a majority", "a1 a2 a3 b1 c1", "", "b1 c1", 3, "a1 a2 b1"},
		{"a node leaves: its zone keeps the replica", "a1 a2 b1 c1 c2!", "a1 b1 c2", "", 3, "a1 b1 c1"},
		{"unless that is down", "a1 a2 b1 c1 c2!", "a1 b1 c2", "c1", 3, "a1 a2 b1"},
		{"fewer are wanted: each zone keeps one", "a1 a2 b1 b2 c1", "a1 a2 b1 b2 c1", "", 3, "a1 b2 c1"},
		{"what is there stays, until it is spread", "a1 a2 a3 b1 c1", "a1 a2 a3", "", 3, "a1 a2 a3"},
		{"nodes without a zone do not share one", "a1 a2 n1 n2", "", "", 3, "a1 n1 n2"},
	} {
		down := conditionsOf(r.down, "", "")
		if got := place(zonedRoster(r.nodes), "s", api.StoreOptions{Replicas: r.replicas}, 3,
			strings.Fields(r.on), load, down); strings.Join(got, " ") != r.want {
			t.Errorf("%s: got %v, want %s", r.name, got, r.want)
		}
	}
}

func TestNewStoresMixManyNodes(t *testing.T) {
	r, groups := zonedRoster("a1 a2 b1 b2 c1 c2"), make(map[nodeSet]bool)
	for _, s := range filled(r, 200, threeReplicas) {
		groups[s.on] = true
	}
	if len(groups) != 8 {
		t.Errorf("the stores are on %d of the 8 possible groups of nodes", len(groups))
	}
}

// A cluster that grows is balanced afterwards, and has moved hardly more replicas than its new nodes hold.
func TestSpreadMovesLittle(t *testing.T) {
	for _, row := range []struct{ before, added string }{
		{"n1 n2 n3", "n4"}, {"n1 n2 n3", "n4 n5 n6"}, {"n1 n2 n3 n4 n5 n6", "n7"},
		{"a1 b1 c1", "a2 b2 c2"}, {"a1 a2 b1 b2 c1 c2", "a3 b3 c3"}, {"a1 a2 b1 b2 c1 c2", "d1 d2"},
		{"a1 b1 c1", "a2 a3 a4 a5 b2 b3 b4 b5 c2 c3 c4 c5"},
	} {
		for _, count := range []int{200, 20_000} {
			before, r := zonedRoster(row.before), zonedRoster(row.before+" "+row.added)
			stores := filled(before, count, threeReplicas)
			for i := range stores {
				stores[i].on = r.setOf(before.namesOf(stores[i].on))
			}
			moved, needed := 0, 0
			for _, m := range spread(r, stores, ^nodeSet(0)) {
				moved += len(m.To)
			}
			load := loadOf(r, stores)
			for i := range r.setOf(strings.Fields(row.added)).all {
				needed += load[i]
			}
			if 10*slices.Max(load) > 11*slices.Min(load) || 10*moved > 11*needed {
				t.Errorf("%+v: %d replicas move, and the nodes have %v", row, moved, load)
			}
		}
	}
}

// TestSpreadEnds: for any roster and any placement, no move breaks the zone rule or touches a replica that
// must stay. The moves come to an end, even if the plan is recomputed after each batch.
func TestSpreadEnds(t *testing.T) {
	for seed := range uint64(400) {
		random, free := rand.New(rand.NewPCG(seed, 2)), seed%2 == 0 // free: everything may move everywhere
		var names []string
		for i, zones := range slices.Repeat([]int{1 + random.IntN(6)}, 1+random.IntN(api.MaxNodes)) {
			names = append(names, fmt.Sprint(string("anbcde"[random.IntN(zones)]), i))
			if !free && random.IntN(8) == 0 {
				names[i] += "-"
			}
		}
		r, takes := zonedRoster(strings.Join(names, " ")), ^nodeSet(0)
		if !free {
			takes = nodeSet(random.Uint32() | random.Uint32())
		}
		stores := make([]placed, random.IntN(150))
		for i := range stores {
			s, among := &stores[i], 1+random.IntN(len(r.Nodes))
			*s = placed{store: fmt.Sprint(i), turn: uint64(i)}
			for _, node := range random.Perm(among)[:min(among, 1+random.IntN(api.MaxReplicas))] {
				s.on |= 1 << node
			}
			if !free && random.IntN(4) == 0 {
				s.fixed = s.on & nodeSet(random.Uint32())
			}
		}
		drained := r.setWhere(func(n *RosterNode) bool { return n.Drained })
		for round := 0; ; round++ {
			moves := spread(r, slices.Clone(stores), takes)
			if round == 0 && !reflect.DeepEqual(moves, spread(r, slices.Clone(stores), takes)) {
				t.Fatalf("seed %d: two plans differ", seed)
			}
			if len(moves) == 0 {
				break
			} else if round > api.MaxReplicas*len(stores) {
				t.Fatalf("seed %d: the moves do not end: %+v", seed, moves)
			}
			for _, m := range moves[:min(len(moves), 1+random.IntN(32))] {
				s := &stores[slices.IndexFunc(stores, func(s placed) bool { return s.store == m.Store })]
				from, to := r.setOf(m.From), r.setOf(m.To)
				next := s.on&^from | to
				switch {
				case r.setOf(m.On) != s.on, next.len() != s.on.len(), next == s.on:
					t.Fatalf("seed %d: %+v does not fit %v", seed, m, r.namesOf(s.on))
				case from&(s.fixed|drained) != 0, to&(^takes|drained) != 0:
					t.Fatalf("seed %d: %+v touches what must stay", seed, m)
				case mostTogether(r, next) > mostTogether(r, s.on):
					t.Fatalf("seed %d: %+v puts more replicas into one zone", seed, m)
				}
				s.on = next
			}
		}
		if free {
			checkSpread(t, seed, r, stores)
		}
	}
}

func checkSpread(t *testing.T, seed uint64, r *Roster, stores []placed) {
	for _, s := range stores {
		if got, want := mostTogether(r, s.on), fewestTogether(r, s.on.len()); got != want {
			t.Fatalf("seed %d: store %s is on %v, and could have %d in a zone", seed, s.store, r.namesOf(s.on), want)
		}
	}
	load := loadOf(r, stores)
	for a := range load {
		for b := range load {
			if alike := r.Nodes[a].Zone == r.Nodes[b].Zone; alike && load[a] > load[b]+1 && 10*load[a] > 11*load[b] {
				t.Fatalf("seed %d: %v have %v", seed, r.Names(), load)
			}
		}
	}
}

func TestRisks(t *testing.T) {
	for _, row := range []struct{ nodes, stores, want string }{
		{"n1 n2 n3", "n1", ""},
		{"a1 a2 b1 b2 c1 c2", "a1 b1 c2,a1 a2 b1 b2 c1", ""},
		{"a1 a2 b1 b2 c1 c2", "a1 b1 c2,a1 a2 b1,c1,a1 a2 b1 c1",
			"a would stop 2 stores (s1, s3); c would stop 1 store (s2)"},
		{"a1 a2 a3 b1 b2 c1", "a1 b1 c1", "a would stop all changes of the configuration"},
		{"a1 a2 b1", "a1 a2 b1", "a would stop 1 store (s0) and all changes of the configuration"},
	} {
		r := zonedRoster(row.nodes)
		var got []string
		for _, risk := range r.risks(func(yield func(string, nodeSet) bool) {
			for i, on := range strings.Split(row.stores, ",") {
				yield(fmt.Sprint("s", i), r.setOf(strings.Fields(on)))
			}
		}) {
			got = append(got, strings.TrimPrefix(risk.Text(), "the loss of zone "))
		}
		if strings.Join(got, "; ") != row.want {
			t.Errorf("%+v: got %q", row, got)
		}
	}
}

func BenchmarkSpread(b *testing.B) {
	before, r := zonedRoster("a1 b1 c1"), zonedRoster("a1 b1 c1 a2 b2 c2 a3 b3 c3")
	stores := filled(before, 100_000, threeReplicas)
	for i := range stores {
		stores[i].on = r.setOf(before.Names())
	}
	for b.Loop() {
		spread(r, slices.Clone(stores), ^nodeSet(0))
	}
}
