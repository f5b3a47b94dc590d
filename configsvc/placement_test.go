package configsvc

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// rosterOf parses node names. The suffix - marks a drained node, and ! a leaving node.
func rosterOf(names string) *Roster {
	r := &Roster{Level: 1}
	for name := range strings.FieldsSeq(names) {
		n := RosterNode{Name: strings.TrimRight(name, "-!")}
		n.ServerID = n.Name + "~0"
		n.Drained, n.Leaving = strings.HasSuffix(name, "-"), strings.HasSuffix(name, "!")
		r.Nodes = append(r.Nodes, n)
	}
	return r
}

func TestPlace(t *testing.T) {
	load := map[string]int{"n1": 5, "n2": 4, "n3": 3, "n4": 2, "n5": 1}
	rows := []struct {
		name, nodes, on string
		options         api.StoreOptions
		founders        int
		want            string
	}{
		{"a new store goes to the emptiest nodes", "n1 n2 n3 n4 n5", "", api.StoreOptions{}, 3, "n3 n4 n5"},
		{"and to its preferred leaders", "n1 n2 n3 n4 n5", "", api.StoreOptions{Leaders: "n1"}, 3, "n1 n4 n5"},
		{"what is there stays", "n1 n2 n3 n4 n5", "n1 n2 n3", api.StoreOptions{}, 3, "n1 n2 n3"},
		{"five founders have five replicas", "n1 n2 n3 n4 n5",
			"n1 n2 n3 n4 n5", api.StoreOptions{}, 5, "n1 n2 n3 n4 n5"},
		{"one node grows to three", "n1 n2 n3", "n1", api.StoreOptions{}, 1, "n1 n2 n3"},
		{"more replicas than nodes", "n1 n2", "n1 n2", api.StoreOptions{}, 3, "n1 n2"},
		{"fewer are wanted: the fullest node goes", "n1 n2 n3", "n1 n2 n3", api.StoreOptions{Replicas: 2}, 3, "n2 n3"},
		{"a node leaves", "n1! n2 n3 n4", "n1 n2 n3", api.StoreOptions{}, 3, "n2 n3 n4"},
		{"a node leaves, and there is no other", "n1! n2 n3", "n1 n2 n3", api.StoreOptions{}, 3, "n1 n2 n3"},
		{"a drained node keeps what it has", "n1- n2 n3 n4", "n1 n2 n3", api.StoreOptions{}, 3, "n1 n2 n3"},
		{"a drained node gets nothing", "n1 n2 n3 n5- n4", "n1 n2", api.StoreOptions{}, 3, "n1 n2 n4"},
		{"a lost node is replaced", "n1 n2 n4", "n1 n2 n3", api.StoreOptions{}, 3, "n1 n2 n4"},
		{"nodes that were named", "n1 n2 n3 n4 n5", "n1 n2 n3", api.StoreOptions{Nodes: "n5,n4"}, 3, "n4 n5"},
		{"of those that were named one is gone", "n1 n2 n3", "n3 n4", api.StoreOptions{Nodes: "n3,n4"}, 3, "n2 n3"},
		{"of those that were named one leaves", "n1 n2 n3 n4!", "n3 n4", api.StoreOptions{Nodes: "n3,n4"}, 3, "n2 n3"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			got := place(rosterOf(r.nodes), "s", r.options, r.founders, strings.Fields(r.on), load, nil)
			if strings.Join(got, " ") != r.want {
				t.Errorf("got %v, want %s", got, r.want)
			}
		})
	}
}

// TestPlacementEnds: whatever happens to the nodes, one pass over all stores is enough, no store ever has
// fewer replicas than it could have, and leaving nodes become empty.
func TestPlacementEnds(t *testing.T) {
	for seed := range uint64(300) {
		r := rand.New(rand.NewPCG(seed, 1))
		p := newProjection(nil)
		p.roster = *rosterOf("n1 n2 n3")
		for i := range 20 {
			next(t, p, fmt.Sprint("s", i), eventCreated, change{Members: three})
		}
		for range 10 {
			switch n := &p.roster.Nodes[r.IntN(len(p.roster.Nodes))]; {
			case r.IntN(2) == 0 && len(p.roster.Nodes) < api.MaxNodes:
				if name := fmt.Sprint("n", r.IntN(20)); p.roster.Find(name) == nil {
					p.roster.Add(name, name+"~0")
				}
			case r.IntN(3) == 0:
				n.Leaving = !n.Leaving
			case r.IntN(3) == 0 && len(p.roster.Nodes) > 3:
				p.roster.Remove(n.Name)
			default:
				p.roster.Replicas = r.IntN(6)
			}
			for _, m := range p.moves(p.order.from(""), &p.roster, 3, nil) {
				next(t, p, m.store, eventUpdated, change{On: m.on})
			}
			if left := p.moves(p.order.from(""), &p.roster, 3, nil); len(left) > 0 {
				t.Fatalf("seed %d: a second look moves %v", seed, left)
			}
			stay := 0
			for _, n := range p.roster.Nodes {
				if !n.Leaving {
					stay++
				}
			}
			want := p.roster.replicas(api.StoreOptions{}, 3)
			for name, e := range p.entries {
				if len(e.on) > want || len(e.on) < min(want, stay) {
					t.Fatalf("seed %d: %s has its replicas on %v, wanted %d of %v",
						seed, name, e.on, want, p.roster.Nodes)
				}
				for _, n := range p.roster.Nodes {
					if n.Leaving && stay >= want && slices.Contains(e.on, n.Name) {
						t.Fatalf("seed %d: %s stays on %s, which leaves: %v", seed, name, n.Name, p.roster.Nodes)
					}
				}
			}
		}
	}
}

// TestRosterEvents: when a node's disk is replaced, one event gives the new disk all of the node's replicas,
// and no store's record changes.
func TestRosterEvents(t *testing.T) {
	p := newProjection(three)
	r := p.roster.Clone()
	r.Remove("n3")
	r.Add("n3", "n3~new")
	for _, e := range []api.Event{
		event(1, 0, "orders", eventCreated, change{Incarnation: 1, Members: three}),
		rosterEvent(2, 0, rosterChange{Change: "replaced", Node: "n3", Roster: r}),
	} {
		if err := p.apply(e); err != nil {
			t.Fatal(err)
		}
	}
	s := p.specs()[0]
	if want := []string{"n1~a", "n2~b", "n3~new"}; !slices.Equal(s.Wanted, want) || s.Moved ||
		!slices.Equal(s.Members, three) {
		t.Errorf("got %+v, want %v", s, want)
	}
	if p.roster.Epoch != 1 || !slices.Contains(p.roster.Gone, "n3~c") {
		t.Errorf("the roster is %+v", p.roster)
	}
	if err := p.apply(event(3, 1, rosterStream, "ClusterRenamed", change{})); err == nil ||
		!strings.Contains(err.Error(), "newer version") {
		t.Errorf("an unknown event: %v", err)
	}
}
