package activity

import (
	"fmt"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

func TestRatesAndTimesOfSeveralNodes(t *testing.T) {
	start := time.Unix(9000, 0)
	reports := []*api.ActivityResponse{nil}
	for range 2 {
		r := NewRing(start, func(store string) int64 { return int64(len(store)) })
		r.Count(Requests{Store: "orders", Appends: 285, Took: 2 * time.Millisecond})
		r.Count(Requests{Store: "orders", Appends: 15, Errors: 30, Took: 200 * time.Millisecond})
		r.Count(Requests{Store: "orders", Reads: 15, Took: time.Minute, Waited: true})
		r.Count(Requests{Store: "hidden", Appends: 9000})
		r.Turn(start.Add(Step))
		r.Count(Requests{Store: "mail", Appends: 600})
		reports = append(reports, r.Report("n", start.Add(2*Step), api.ActivityRequest{Store: "orders"}))
	}
	res := Merge(reports, func(store string) bool { return store != "hidden" })
	if b := res.Busiest; len(b) != 2 || b[0].Store != "mail" || b[0].Appends != 40 || b[1].Appends != 20 ||
		res.Missing != 1 || res.Nodes != nil {
		t.Errorf("%+v", res)
	}
	s := res.Steps[0]
	if s.At != 9000 || s.Appends != 40 || s.Errors != 4 || s.Reads != 2 || s.ReadP99 != 0 || s.DiskBytes != 6 {
		t.Errorf("%+v", s)
	}
	if s.AppendP50 < 1 || s.AppendP50 > 2.5 || s.AppendP99 < 100 || s.AppendP99 > 250 {
		t.Errorf("%+v", s)
	}
}

func TestARingKeepsAnHourOfTheBusiest(t *testing.T) {
	now := time.Unix(9000, 0)
	r := NewRing(now, func(string) int64 { return 0 })
	for range maxSteps + 5 {
		for i := range MaxStores + 1 {
			r.Count(Requests{Store: fmt.Sprint(i), Reads: i + 1})
		}
		now = now.Add(Step)
		r.Turn(now)
	}
	for store, want := range map[string]int{"0": 0, "1": maxSteps} {
		if got := len(r.Report("n", now, api.ActivityRequest{Store: store}).Steps); got != want {
			t.Errorf("store %s has %d steps, want %d", store, got, want)
		}
	}
	if len(r.stores) != 0 {
		t.Errorf("%d stores that are not used have counters", len(r.stores))
	}
}

func TestMadeUpNamesAreBounded(t *testing.T) {
	r := NewRing(time.Now(), nil)
	for i := range 2 * maxRefused {
		r.Count(Requests{Store: fmt.Sprint(i), Errors: 1})
	}
	if len(r.stores) != maxRefused || r.node.errors != 2*maxRefused {
		t.Errorf("%d stores, %d errors", len(r.stores), r.node.errors)
	}
}

func BenchmarkCount(b *testing.B) {
	r := NewRing(time.Now(), nil)
	for b.Loop() {
		r.Count(Requests{Store: "orders", Appends: 1, Took: time.Millisecond})
	}
}
