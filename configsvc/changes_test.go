package configsvc

import (
	"fmt"
	"testing"

	"github.com/quorate/quorate/api"
)

// Wherever pages of events end, a page of changes holds whole transactions, and its field more counts only
// the changes that its user may see.
func TestTransactionsAreFiltered(t *testing.T) {
	var events []api.Event
	for _, txn := range [][]string{{"x"}, {"x", "a1", "x", "a2", "x"}, {"x", "x"}, {"a3"}, {"a4", "a5"}} {
		for i, store := range txn {
			events = append(events, event(uint64(len(events)+1), 0, store, eventCreated,
				change{More: len(txn) - 1 - i}))
		}
	}
	for size := 1; size <= len(events); size++ {
		for limit, want := range map[int]string{
			1: "a1+1 a2+0 until 6", 3: "a1+1 a2+0 a3+0 until 9", 4: "a1+1 a2+0 a3+0 a4+1 a5+0 until 11",
		} {
			p := changePage{limit: limit}
			for int(p.next) < len(events) && (len(p.changes) < limit || p.open > 0) {
				end := min(int(p.next)+size, len(events))
				if err := p.take(&api.ReadResponse{Events: events[p.next:end], Next: uint64(end)},
					readerOf("a*")); err != nil {
					t.Fatal(err)
				}
			}
			got := ""
			for _, c := range p.changes {
				got += fmt.Sprintf("%s+%d ", c.Store, c.More)
			}
			got += fmt.Sprint("until ", p.next)
			if got != want {
				t.Errorf("pages of %d, limit %d: got %s, want %s", size, limit, got, want)
			}
		}
	}
}

func TestAChangeWakesOnlyItsWatchers(t *testing.T) {
	var ws watchers
	all := []*watcher{
		{user: "a", after: 1, patterns: []string{"a-*", "shared"}},
		{user: "b", after: 1, patterns: []string{"b-*", "shared"}},
		{user: "c", after: 20, patterns: []string{"shared"}}, // the user has read further than this node
		{user: "d", after: 20},
		{after: 1, patterns: []string{"*"}},
	}
	for _, w := range all {
		w.woken = make(chan struct{})
		ws.add(w)
	}
	for i, stream := range []string{rosterStream, userStream + "x", authStream, "a-1", "shared", userStream + "d"} {
		ws.wake(&api.Event{Position: uint64(i + 2), Stream: stream})
	}
	for i, want := range []uint64{5, 6, 0, 21, 5} {
		ws.remove(all[i])
		if all[i].at != want {
			t.Errorf("watcher %d is woken at %d, want %d", i, all[i].at, want)
		}
	}
	if len(ws.byPattern)+len(ws.byUser)+len(ws.index.anchorOf)+len(ws.index.under) > 0 {
		t.Errorf("%+v is left", ws)
	}
}
