package overview

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/quorate/quorate/api"
)

// TestViewKeepsCount: totals, lists and changes match a scan of all stores, and a client that follows the
// changes of the leadership table ends up with the same table.
func TestViewKeepsCount(t *testing.T) {
	for seed := range uint64(50) {
		r := rand.New(rand.NewPCG(seed, 1))
		v, copied := newLeadershipTable(), newLeadershipTable()
		nodes := []api.NodeInfo{{Name: "n1"}, {Name: "n2"}, {Name: "n3"}}
		v.begin(1)
		for step := range 2000 {
			if r.IntN(500) == 0 {
				v.begin(v.revision.Term + 1)
			}
			l := api.StoreLeader{
				Store:  fmt.Sprint("s", r.IntN(40)),
				Term:   uint64(r.IntN(5)),
				Leader: []string{"", "n1", "n2", "n3"}[r.IntN(4)],
			}
			if r.IntN(5) == 0 {
				l.Store = fmt.Sprint("gone", step) // so many that old ones are forgotten
				l.Leader, l.Dropped = "", true
			}
			v.set(l)
			if r.IntN(10) == 0 {
				copied.copyFrom(v.get(&copied.revision))
			}
		}
		copied.copyFrom(v.get(&copied.revision))
		leads, there := map[string]int{}, 0
		for _, e := range v.stores {
			if !e.Dropped {
				there++
				leads[e.Leader]++
			}
		}
		for _, s := range v.sums(nodes) {
			if s.Leads != leads[s.Node] {
				t.Fatalf("seed %d: %s leads %d stores, counted %d", seed, s.Node, s.Leads, leads[s.Node])
			}
		}
		if all := v.list(); len(all) != there || !reflect.DeepEqual(all, copied.list()) {
			t.Fatalf("seed %d: %d stores are listed and %d in the copy, want %d",
				seed, len(all), len(copied.list()), there)
		}
		if len(v.order) > 2*len(v.stores)+remembered+1 {
			t.Fatalf("seed %d: %d changes are kept of %d stores", seed, len(v.order), len(v.stores))
		}
	}
}
