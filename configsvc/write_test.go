package configsvc

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
)

// A transaction takes effect as a whole, wherever a page of events ends.
func TestTransactionsAreTakenWhole(t *testing.T) {
	alone := func(n uint64) api.Event { return event(n, 0, "a", eventCreated, change{Incarnation: 1}) }
	of := func(n uint64, more int) api.Event { return event(n, 0, "b", eventCreated, change{More: more}) }
	roster := rosterEvent(9, 0, rosterChange{})
	rows := []struct {
		name   string
		events []api.Event
		now    int
	}{
		{"nothing", nil, 0},
		{"no transaction", []api.Event{alone(1), alone(2)}, 2},
		{"a whole one", []api.Event{alone(1), of(2, 1), of(3, 0)}, 3},
		{"its first event", []api.Event{alone(1), of(2, 2)}, 1},
		{"all but its last", []api.Event{alone(1), of(2, 2), of(3, 1)}, 1},
		{"one behind another", []api.Event{of(1, 1), of(2, 0), of(3, 1)}, 2},
		{"only a beginning", []api.Event{of(1, 3)}, 0},
		{"behind a change of the cluster's nodes", []api.Event{roster, of(10, 1)}, 1},
		{"what cannot be read is not kept back", []api.Event{{Stream: "a", Data: []byte("{")}}, 1},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			now, later := splitAtTransactionEnd(r.events)
			if len(now) != r.now || len(now)+len(later) != len(r.events) {
				t.Errorf("%d are taken and %d kept back, want %d of %d", len(now), len(later), r.now, len(r.events))
			}
		})
	}
}

func TestRequestsAreRemembered(t *testing.T) {
	p := newProjection(three)
	for _, e := range []api.Event{
		event(1, 0, "a", eventCreated, change{Incarnation: 1, Members: two}),
		event(2, 1, "a", eventDeleted, change{Incarnation: 1, On: []string{"n1", "n2"}, Request: "r", More: 1}),
		event(3, 0, "b", eventCreated, change{Incarnation: 1, Members: three, Request: "r"}),
		event(4, 2, "a", eventCreated, change{Incarnation: 2, Members: three, Request: "s"}),
	} {
		if err := p.apply(e); err != nil {
			t.Fatal(err)
		}
	}
	want := map[string]Result{
		"r": {
			Position: 3,
			Changes: []api.ChangedStore{
				{Store: "a", Kind: Deleted, Version: 1, Incarnation: 1},
				{Store: "b", Kind: Created, Incarnation: 1},
			},
			On: [][]string{{"n1", "n2"}, {"n1", "n2", "n3"}},
		},
		"s": {
			Position: 4,
			Changes:  []api.ChangedStore{{Store: "a", Kind: Created, Version: 2, Incarnation: 2}},
			On:       [][]string{{"n1", "n2", "n3"}},
		},
	}
	if !reflect.DeepEqual(p.requests, want) {
		t.Errorf("got  %+v\nwant %+v", p.requests, want)
	}
}

func TestDecideTogether(t *testing.T) {
	version := func(n int64) *int64 { return &n }
	put := func(store string, expected *int64) api.StoreChange {
		return api.StoreChange{Store: store, Put: &api.StorePut{}, ExpectedVersion: expected}
	}
	drop := func(store string, expected *int64) api.StoreChange {
		return api.StoreChange{Store: store, Delete: true, ExpectedVersion: expected}
	}
	rows := []struct {
		name    string
		changes []api.StoreChange
		types   []string
		refused *api.Error
		failed  []int // indexes of the changes whose version is wrong
	}{
		{"all as expected", []api.StoreChange{put("a", version(0)), drop("b", nil), put("new", version(-1))},
			[]string{eventUpdated, eventDeleted, eventCreated}, nil, nil},
		{"one alone", []api.StoreChange{put("a", version(3))}, nil, api.ErrWrongVersion, nil},
		{"one of several", []api.StoreChange{put("a", version(3)), put("b", nil)}, nil, api.ErrCondition, []int{0}},
		{"all that are wrong are named",
			[]api.StoreChange{put("a", version(3)), put("b", nil), drop("new", version(0))},
			nil, api.ErrCondition, []int{0, 2}},
		{"a store that is not there is deleted", []api.StoreChange{put("a", nil), drop("new", nil)},
			nil, api.ErrConfigNotFound, nil},
		{"wrong versions are told first", []api.StoreChange{put("a", version(3)), drop("new", nil)},
			nil, api.ErrCondition, []int{0}},
	}
	s := &Service{cfg: Config{Founders: three}, state: newProjection(three)}
	for i, store := range []string{"a", "b"} {
		if err := s.state.apply(event(uint64(i+1), 0, store, eventCreated,
			change{Incarnation: 1, Members: three})); err != nil {
			t.Fatal(err)
		}
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			var last []int64
			var old []entry
			for _, c := range r.changes {
				e, ok := s.state.entries[c.Store]
				last = append(last, 0)
				if !ok {
					last[len(last)-1], e = -1, &entry{}
				}
				old = append(old, *e)
			}
			events, err := s.decide("r", s.wishes(r.changes), last, old)
			if r.refused != nil {
				if err == nil || !errors.Is(err, r.refused) || len(err.Failed) != len(r.failed) {
					t.Fatalf("got %+v, want %s", err, r.refused.Name)
				}
				for i, f := range err.Failed {
					if f.Index != r.failed[i] || f.Stream != r.changes[f.Index].Store ||
						*f.ActualVersion != last[f.Index] {
						t.Errorf("failed[%d] is %+v", i, f)
					}
				}
				return
			}
			var types []string
			for _, e := range events {
				types = append(types, e.Type)
			}
			if err != nil || !slices.Equal(types, r.types) {
				t.Errorf("got %v, %v, want %v", types, err, r.types)
			}
		})
	}
}

// Stores that are created together are spread over the nodes, as if they had come one by one.
func TestPlacedTogether(t *testing.T) {
	founders := []string{"n1~a", "n2~b", "n3~c", "n4~d"}
	s := &Service{cfg: Config{Founders: founders}, state: newProjection(founders)}
	s.state.roster.Level = 1
	one := &api.StorePut{Options: &api.StoreOptions{Replicas: 1}}
	changes := []api.StoreChange{
		{Store: "a", Put: one}, {Store: "b", Put: one}, {Store: "c", Put: one}, {Store: "d", Put: one},
	}
	events, err := s.decide("", s.wishes(changes), []int64{-1, -1, -1, -1}, make([]entry, 4))
	if err != nil {
		t.Fatal(err)
	}
	for i, e := range events {
		if err := s.state.apply(api.Event{
			Position: uint64(i + 1), Stream: e.Stream, Type: e.Type, Data: e.Data,
		}); err != nil {
			t.Fatal(err)
		}
	}
	for node, n := range s.state.load() {
		if n != 1 {
			t.Errorf("%s has %d replicas", node, n)
		}
	}
}

// A store's options may keep naming a node that was removed, but an unknown node name is refused.
func TestNamesOfNodes(t *testing.T) {
	s := &Service{cfg: Config{Founders: three}, state: newProjection(three)}
	var old entry
	old.setOptions(api.StoreOptions{Leaders: "gone", Nodes: "gone"})
	for _, r := range []struct {
		options api.StoreOptions
		exists  bool
		refused bool
	}{
		{api.StoreOptions{Leaders: "gone", Nodes: "gone"}, true, false},
		{api.StoreOptions{Leaders: "gone"}, false, true},
		{api.StoreOptions{Leaders: "n2,n1"}, false, false},
		{api.StoreOptions{Leaders: "n2,typo"}, true, true},
		{api.StoreOptions{Nodes: "n2,typo"}, true, true},
	} {
		if err := s.checkNames(&r.options, old, r.exists); (err != nil) != r.refused {
			t.Errorf("%+v, the store exists: %v: %v", r.options, r.exists, err)
		}
	}
}
