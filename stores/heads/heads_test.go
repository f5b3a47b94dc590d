package heads

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// replica is a source whose row a test sets.
type replica struct {
	row   Row
	asked int
}

func (r *replica) Row() (Row, bool) {
	r.asked++
	return r.row, true
}

func TestOnlyLaterRowsCount(t *testing.T) {
	rising := []Row{
		{Incarnation: 1}, {Incarnation: 1, Applied: 3},
		{Incarnation: 1, Applied: 3, Written: 9}, {Incarnation: 1, Applied: 4},
		{Incarnation: 1, Dropped: true}, {Incarnation: 2}, {Incarnation: 2, Applied: 1},
	}
	for i, first := range rising {
		for j, second := range rising {
			table := NewTable()
			table.Raise(first)
			mark := table.Since(Query{Limit: 1}).Next
			table.Raise(second)
			if changed := table.Since(Query{After: mark, Limit: 1}).Rows; (len(changed) == 1) != (j > i) {
				t.Errorf("%+v after %+v gives %v", second, first, changed)
			}
		}
	}
}

func TestASourceIsAskedOnlyWhenTheTableIsRead(t *testing.T) {
	table, open, closed := NewTable(), &replica{row: Row{Store: "a", Incarnation: 1}},
		&replica{row: Row{Store: "b", Incarnation: 1}}
	for open.row.Applied < 5 {
		open.row.Applied++
		table.Touch(open)
	}
	table.Touch(closed)
	table.Forget(closed)
	if table.Find("a").Applied != 5 || table.Find("b") != nil || open.asked != 1 {
		t.Errorf("the table has %+v and %+v, and has asked %d times", table.Find("a"), table.Find("b"), open.asked)
	}
}

func TestAChangeWakesOnlyTheWatchersThatWantIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := NewTable()
		var mine, other atomic.Int32
		defer table.Watch(func(r *Row) bool { return r.Store == "a" }, func() { mine.Add(1) })()
		defer table.Watch(func(r *Row) bool { return r.Store == "b" }, func() { other.Add(1) })()
		for applied := range uint64(3) {
			table.Raise(Row{Store: "a", Incarnation: 1, Applied: applied})
			time.Sleep(lookAgain) // virtual time
			synctest.Wait()
		}
		if mine.Load() != 3 || other.Load() != 0 {
			t.Errorf("3 changes of a have woken its watcher %d times, and another %d times", mine.Load(), other.Load())
		}
	})
}

// TestPagesMissNoChange: a reader with small pages ends with the table's rows, whatever changes
// between its requests.
func TestPagesMissNoChange(t *testing.T) {
	random, table := rand.New(rand.NewPCG(1, 2)), NewTable()
	read, q := map[string]uint64{}, Query{Limit: 3, Wanted: func(r *Row) bool { return r.Store < "5" }}
	for applied, end := uint64(1), false; applied < 2000 || !end; {
		for range random.IntN(8) * int(1-applied/2000) {
			applied++
			table.Raise(Row{Store: fmt.Sprint(random.IntN(100)), Incarnation: 1, Applied: applied})
		}
		page := table.Since(q)
		q.After, end = page.Next, page.End
		if len(page.Rows) > q.Limit {
			t.Fatalf("a page has %d rows", len(page.Rows))
		}
		for _, r := range page.Rows {
			read[r.Store] = r.Applied
		}
	}
	for r := range table.All() {
		if got, has := read[r.Store]; has != q.Wanted(r) || has && got != r.Applied {
			t.Errorf("of %+v the reader has %d", r, got)
		}
	}
}

func TestIdleStoresShareTheirBacklogs(t *testing.T) {
	table := NewTable()
	for store, b := range map[string]Backlog{
		"a": {Name: "x"}, "b": {Name: "x"}, "follows": {Name: "x", Follows: true}, "lags": {Name: "x", Lag: 1},
	} {
		table.Raise(Row{Store: store, Incarnation: 1, Backlogs: []Backlog{b}})
	}
	of := func(store string) *Backlog { return &table.Find(store).Backlogs[0] }
	if of("a") != of("b") || !of("follows").Follows || of("a").Follows || of("lags").Lag != 1 {
		t.Errorf("the backlogs are %+v, %+v, %+v and %+v", of("a"), of("b"), of("follows"), of("lags"))
	}
}

func TestGather(t *testing.T) {
	nodes := map[string]*Gatherer{}
	for id, standing := range map[string]Standing{
		"n1": {Other: []uint64{1, 2}},
		"n2": {Led: []uint64{1}, Other: []uint64{3}},
	} {
		nodes[id] = NewGatherer(t.Context(), Config{
			Table: NewTable(), Standing: func() Standing { return standing },
			Voters: func() (up, down []string) { return []string{"n2", "silent"}, []string{"down"} },
			Ask: func(ctx context.Context, id string, q Question) (*Answer, error) {
				if nodes[id] == nil {
					return nil, errors.New("no answer")
				}
				return nodes[id].Answer(ctx, q), nil
			},
		})
	}
	here, there := nodes["n1"], nodes["n2"].cfg.Table
	for i := range 2*pageWeight + 1 {
		there.Raise(Row{Store: fmt.Sprint(i), Incarnation: 1})
	}
	got, err := here.Gather(t.Context(), true)
	if rows := len(slices.Collect(here.cfg.Table.All())); err != nil ||
		fmt.Sprint(got) != "{[down silent] map[2:true 3:true]}" || rows != 2*pageWeight+1 {
		t.Fatalf("%v with %d rows, %v", got, rows, err)
	}

	defer here.Follow()()
	mark := here.cfg.Table.Since(Query{Limit: 3 * pageWeight}).Next
	there.Touch(&replica{row: Row{Store: "7", Incarnation: 1, Applied: 2}})
	if page := here.cfg.Table.Await(t.Context(), Query{After: mark, Limit: 5}); len(page.Rows) != 1 ||
		page.Rows[0].Applied != 2 {
		t.Errorf("a waiting reader gets %+v", page)
	}
}
