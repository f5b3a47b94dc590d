package configsvc

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
)

// next applies a change at the next position.
func next(t testing.TB, p *projection, store, typ string, c change) {
	if err := p.apply(event(p.position+1, 0, store, typ, c)); err != nil {
		t.Fatal(err)
	}
}

// Pages, the count, changes and pattern coverage are maintained incrementally. They must equal the result of
// a scan of all stores.
func TestListsFollowChanges(t *testing.T) {
	r, p, exist := rand.New(rand.NewPCG(1, 1)), newProjection(three), make(map[string]bool)
	s := &Service{state: p, cfg: Config{OnUsers: func(*Users) {}}}
	grants := readerOf("s*", "*7", "*", "s9998")
	putUser(t, p, "u", &userChange{Grants: grants})
	for round := range 20 {
		before, touched := p.position, make(map[string]bool)
		for range 1000 {
			name, typ := fmt.Sprint("s", r.IntN(10000)), eventCreated
			touched[name] = true
			if exist[name] {
				typ = eventDeleted
				delete(exist, name)
			} else {
				exist[name] = true
			}
			next(t, p, name, typ, change{Members: three})
		}
		if got, position, ok := s.Changed(before); !ok || position != p.position ||
			!slices.Equal(got, slices.Sorted(maps.Keys(touched))) {
			t.Fatalf("round %d: %d have changed, %v; want %d", round, len(got), ok, len(touched))
		}
		shows := func(store string) bool { return !strings.HasSuffix(store, "7") }
		var shown, covered, listed []string
		for i, name := range slices.Sorted(maps.Keys(exist)) {
			if shows(name) {
				shown = append(shown, name)
			}
			if i < MaxCovered || !shows(name) {
				covered = append(covered, name)
			}
		}
		for after, more := "", true; more; more = after != "" {
			var page []api.StoreRecord
			page, after = p.page(after, 1+r.IntN(500), shows)
			for _, record := range page {
				listed = append(listed, record.Store)
			}
		}
		if !slices.Equal(listed, shown) || s.Count() != len(exist) {
			t.Fatalf("round %d: %d of %d are listed, want %d of %d",
				round, len(listed), s.Count(), len(shown), len(exist))
		}
		s.announceUsers()
		if !slices.Equal(s.Users().Stores(grants), covered) {
			t.Fatalf("round %d: %d are covered, want %d", round, len(s.Users().Stores(grants)), len(covered))
		}
	}
	users := s.Users()
	next(t, p, "sz", eventCreated, change{Members: three})
	s.announceUsers()
	if s.Users() != users {
		t.Error("users are announced for a store that is written out for none")
	}
	if _, _, ok := s.Changed(0); ok {
		t.Error("all changes are remembered")
	}
	if err := p.apply(rosterEvent(p.position+1, 0, rosterChange{Roster: p.roster})); err != nil {
		t.Fatal(err)
	}
	if _, _, ok := s.Changed(p.position - 1); ok {
		t.Error("a change of the roster is not told")
	}
}

// BenchmarkChange measures the work of a node and the driver for a change of one record.
func BenchmarkChange(b *testing.B) {
	for _, stores := range []int{10, 100000} {
		b.Run(fmt.Sprint(stores), func(b *testing.B) {
			p := newProjection(three)
			s := &Service{state: p, cfg: Config{OnUsers: func(*Users) {}}}
			putUser(b, p, "u", &userChange{Grants: readerOf("s*")})
			for i := range stores {
				next(b, p, fmt.Sprint("s", i), eventCreated, change{Members: three})
			}
			s.announceUsers()
			for b.Loop() {
				next(b, p, "sz", []string{eventCreated, eventDeleted}[p.position%2], change{Members: three})
				s.announceUsers()
				p.moves(p.changedAfter(p.position-1), &p.roster, 3, nil)
			}
		})
	}
}
