package overview

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

var noon = time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)

// led returns n stores that the node leads, each with replicas on all three nodes.
func led(leader string, n int) (all []storeState) {
	for i := range n {
		all = append(all, storeState{StoreLeader: api.StoreLeader{
			Store: fmt.Sprintf("%s-%d", leader, i), Leader: leader, Members: []string{"n1", "n2", "n3"},
			Since: noon.Add(time.Duration(i) * time.Second),
		}})
	}
	return all
}

func nodes(names ...string) (all []nodeState) {
	for _, name := range names {
		all = append(all, nodeState{name: name})
	}
	return all
}

// after returns how many stores each node leads after the moves.
func after(stores []storeState, moves []api.Move) map[string]int {
	leads := map[string]int{}
	for _, s := range stores {
		leads[s.Leader]++
	}
	for _, m := range moves {
		leads[m.From]--
		leads[m.To]++
	}
	return leads
}

func TestBalance(t *testing.T) {
	three := nodes("n1", "n2", "n3")
	rows := []struct {
		name   string
		nodes  []nodeState
		stores []storeState
		want   map[string]int
		moves  int
	}{
		{"one each", three, slices.Concat(led("n1", 1), led("n2", 1), led("n3", 1)),
			map[string]int{"n1": 1, "n2": 1, "n3": 1}, 0},
		{"a node has come back", three, slices.Concat(led("n1", 2), led("n2", 1)),
			map[string]int{"n1": 1, "n2": 1, "n3": 1}, 1},
		{"five on three", three, led("n1", 5), map[string]int{"n1": 2, "n2": 1, "n3": 2}, 3},
		{"a node restarted", three, slices.Concat(led("n1", 672), led("n2", 335)),
			map[string]int{"n1": 369, "n2": 335, "n3": 303}, 303},
		{"an unfit node gets none", []nodeState{{name: "n1"}, {name: "n2", unfit: "it is drained"}, {name: "n3"}},
			led("n1", 4), map[string]int{"n1": 2, "n3": 2}, 2},
		{"nobody is fit", []nodeState{{name: "n1", unfit: "x"}, {name: "n2", unfit: "x"}},
			led("n1", 4), map[string]int{"n1": 4}, 0},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			moves := balance(r.nodes, r.stores, slack)
			got := after(r.stores, moves)
			for name, n := range r.want {
				if d := got[name] - n; d < -1 || d > 1 || len(r.stores) < 10 && d != 0 {
					t.Errorf("%s leads %d, wanted %d: %v", name, got[name], n, got)
				}
			}
			if len(r.stores) < 10 && len(moves) != r.moves {
				t.Errorf("%d moves, wanted %d: %v", len(moves), r.moves, moves)
			}
		})
	}
}

func TestPreferredLeaders(t *testing.T) {
	stores := led("n1", 2)
	stores[0].prefer = []string{"n9", "n3"} // n9 has no replica
	stores[1].prefer = []string{"n1"}
	moves := balance(nodes("n1", "n2", "n3"), stores, slack)
	if len(moves) != 1 || moves[0].Store != "n1-0" || moves[0].To != "n3" {
		t.Errorf("got %v", moves)
	}
	stores[0].rests = true
	if moves := balance(nodes("n1", "n2", "n3"), stores, slack); len(moves) > 0 {
		t.Errorf("a store that has a new leader moves: %v", moves)
	}
}

// TestBalanceIsNeverWorse: for any nodes and stores, the balancer terminates, the busiest node leads no more
// stores than before, no move goes to a node that is unfit or has no replica, and a second run moves nothing.
func TestBalanceIsNeverWorse(t *testing.T) {
	for seed := range uint64(2000) {
		r := rand.New(rand.NewPCG(seed, 2))
		var names []string
		var all []nodeState
		for i := range 2 + r.IntN(6) {
			n := nodeState{name: fmt.Sprint("n", i)}
			if r.IntN(4) == 0 {
				n.unfit = "unfit"
			}
			names, all = append(names, n.name), append(all, n)
		}
		var stores []storeState
		for i := range r.IntN(40) {
			members := make([]string, 0, 3)
			for _, k := range r.Perm(len(names))[:min(3, len(names))] {
				members = append(members, names[k])
			}
			s := storeState{
				StoreLeader: api.StoreLeader{Store: fmt.Sprint("s", i), Leader: members[0], Members: members},
				rests:       r.IntN(5) == 0,
			}
			if r.IntN(8) == 0 {
				s.Leader = ""
			}
			stores = append(stores, s)
		}
		moves := balance(all, stores, slack)
		worst := func(leads map[string]int) (n int) {
			for name, is := range leads {
				if name != "" {
					n = max(n, is)
				}
			}
			return n
		}
		if before, now := worst(after(stores, nil)), worst(after(stores, moves)); now > before {
			t.Fatalf("seed %d: the fullest node led %d and leads %d", seed, before, now)
		}
		for _, m := range moves {
			i := slices.IndexFunc(stores, func(s storeState) bool { return s.Store == m.Store })
			to := slices.IndexFunc(all, func(n nodeState) bool { return n.name == m.To })
			if stores[i].rests || stores[i].Leader != m.From ||
				!slices.Contains(stores[i].Members, m.To) || all[to].unfit != "" {
				t.Fatalf("seed %d: %+v of %+v", seed, m, stores[i])
			}
			stores[i].Leader = m.To
		}
		if again := balance(all, stores, slack); len(again) > 0 {
			t.Fatalf("seed %d: a second look moves %v", seed, again)
		}
	}
}

// With few stores, leaderships are balanced among the nodes long before they are balanced among the zones.
func TestLeadershipsSpreadOverZones(t *testing.T) {
	var all []nodeState
	for _, name := range []string{"a1", "a2", "b1", "b2", "c1", "c2"} {
		all = append(all, nodeState{name: name, zone: name[:1]})
	}
	for count := range 14 {
		stores := make([]storeState, count)
		for i := range stores {
			stores[i].Store, stores[i].Leader, stores[i].Members = fmt.Sprint(i), all[i%6].name,
				[]string{"a1", "a2", "b1", "b2", "c1", "c2"}
		}
		leads := after(stores, balance(all, stores, slack))
		zones := []int{leads["a1"] + leads["a2"], leads["b1"] + leads["b2"], leads["c1"] + leads["c2"]}
		if slices.Max(zones)-slices.Min(zones) > 1 {
			t.Errorf("%d stores are led by %v", count, leads)
		}
		if even := (&homeCount{byNode: after(stores, nil)}).isEven(all); even != (len(balance(all, stores,
			homeSlack)) == 0) {
			t.Errorf("%d homes: isEven says %v", count, even)
		}
	}
}
