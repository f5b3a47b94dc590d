package dashboard

import (
	"fmt"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

// TestMoves: the timeline lists leaderships that moved to another node, groups those that moved
// together, and is bounded.
func TestMoves(t *testing.T) {
	at := func(s int) time.Time { return began.Add(time.Duration(s) * time.Second) }
	l := &leaderships{}
	take := func(pageData bool, stores ...api.StoreLeader) {
		t.Helper()
		if err := l.update(&api.LeadersResponse{Stores: stores, Changes: !pageData}); err != nil {
			t.Fatal(err)
		}
	}
	want := func(lines ...string) {
		t.Helper()
		got := l.moves.newest(shownMoves)
		if len(got) != len(lines) {
			t.Fatalf("%+v, want %q", got, lines)
		}
		for i, m := range got {
			if is := fmt.Sprintf("%s>%s %s %v %d", m.From, m.To, m.Reason, m.Stores, m.Count); is != lines[i] {
				t.Errorf("%q, want %q", is, lines[i])
			}
		}
	}
	take(true,
		api.StoreLeader{Store: "new", Leader: "n1", Since: at(0)},
		api.StoreLeader{Store: "c", Leader: "n1", Previous: "n2", Reason: "x", Since: at(3)},
		api.StoreLeader{Store: "b", Leader: "n1", Previous: "n2", Reason: "x", Since: at(2)},
		api.StoreLeader{Store: "a", Leader: "n3", Previous: "n2", Reason: "x", Since: at(1)})
	want("n2>n1 x [b c] 2", "n2>n3 x [a] 1")

	take(false, api.StoreLeader{Store: "new", Since: at(100)})                          // lost its leader
	take(false, api.StoreLeader{Store: "new", Leader: "n1", Since: at(101)})            // regains the same leader
	take(false, api.StoreLeader{Store: "b", Since: at(110)})                            // lost its leader
	take(false, api.StoreLeader{Store: "b", Leader: "n2", Reason: "y", Since: at(111)}) // gets another leader
	// a store that is later created as "a" is a different store.
	take(false, api.StoreLeader{Store: "a", Dropped: true})
	take(false, api.StoreLeader{Store: "a", Leader: "n1", Since: at(112)})
	want("n1>n2 y [b] 1", "n2>n1 x [b c] 2", "n2>n3 x [a] 1")

	// The whole leadership table is sent again.
	take(true, api.StoreLeader{Store: "b", Leader: "n2", Previous: "n1", Reason: "y", Since: at(111)})
	want("n1>n2 y [b] 1", "n2>n1 x [b c] 2", "n2>n3 x [a] 1")
	if len(l.stores) != 1 {
		t.Errorf("stores that are gone are there: %v", l.stores)
	}

	for i := range 2 * keptMoves {
		take(false, api.StoreLeader{
			Store: "b", Leader: fmt.Sprint("n", i%2), Reason: fmt.Sprint(i), Since: at(200 + i),
		})
	}
	if len(l.moves) != keptMoves || l.moves[keptMoves-1].Reason != fmt.Sprint(2*keptMoves-1) {
		t.Errorf("%d moves are kept, the last is %+v", len(l.moves), l.moves[len(l.moves)-1])
	}
	before := l.changed()
	refused := &api.LeadersResponse{Error: api.ErrNotReady.With("wait")}
	for range 2 {
		if l.update(refused) == nil {
			t.Error("a refusal is no error")
		}
	}
	if l.refusal != "wait" || l.changed() != before+1 || len(l.stores) != 1 {
		t.Errorf("a refusal leaves %+v", l)
	}
}
