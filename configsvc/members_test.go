package configsvc

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path"
	"runtime"
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
)

func readerOf(stores ...string) []api.Grant { return []api.Grant{{Role: api.Reader, Stores: stores}} }

// putUser applies a change of a user at the next position; nil deletes the user.
func putUser(t testing.TB, p *projection, name string, c *userChange) {
	e := api.Event{Position: p.position + 1, Stream: userStream + name, Type: eventUserDeleted}
	if c != nil {
		e.Type = eventUserChanged
		e.Data, _ = json.Marshal(c)
	}
	if err := p.apply(e); err != nil {
		t.Fatal(err)
	}
}

// tenant returns a user with a key, a token and two patterns of its own.
func tenant(name string) *userChange {
	return &userChange{Keys: []string{"U" + name}, Tokens: []string{name}, Grants: readerOf(name+"-*", "eu-*-"+name)}
}

func serviceOf(t testing.TB, tenants int) *Service {
	s := &Service{state: newProjection(three), cfg: Config{OnUsers: func(*Users) {}}}
	for i := range tenants {
		name := fmt.Sprint("t", i)
		putUser(t, s.state, name, tenant(name))
		next(t, s.state, name+"-orders", eventCreated, change{Members: three})
	}
	s.announceUsers()
	return s
}

// signUp does a node's work for a tenant that signs up, logs in and leaves.
func signUp(t testing.TB, s *Service) {
	putUser(t, s.state, "new", tenant("new"))
	s.announceUsers()
	before := s.Users()
	next(t, s.state, "new-orders", eventCreated, change{Members: three})
	s.announceUsers()
	u := s.Users()
	touched, ok := u.Since(before)
	if stores := u.Stores(u.WithKey("Unew").Grants); !ok || len(touched) != 1 || len(stores) != 1 {
		t.Fatalf("the store touches %v, %v, and its user hears %v", touched, ok, stores)
	}
	next(t, s.state, "new-orders", eventDeleted, change{})
	putUser(t, s.state, "new", nil)
	s.announceUsers()
}

// With 2,000 times the users, the trees are two levels deeper, and nothing else grows.
func TestOneMoreUserCostsTheSame(t *testing.T) {
	cost := func(tenants int) (bytes uint64, tried int) {
		s := serviceOf(t, tenants)
		signUp(t, s)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range 100 {
			signUp(t, s)
		}
		runtime.ReadMemStats(&after)
		return (after.TotalAlloc - before.TotalAlloc) / 100,
			len(slices.Collect(s.state.members.covered.index.candidates("eu-x-t7")))
	}
	few, _ := cost(10)
	many, tried := cost(20_000)
	t.Logf("a sign-up allocates %d bytes with 10 users, and %d with 20,000", few, many)
	if many > few+128<<10 || tried > 2 { // allocating one pointer per user would exceed this limit
		t.Errorf("a sign-up allocates %d bytes with 10 users, and %d with 20,000; a store is tried against %d patterns",
			few, many, tried)
	}
}

func BenchmarkSignUp(b *testing.B) {
	for _, tenants := range []int{10, 50_000} {
		b.Run(fmt.Sprint(tenants), func(b *testing.B) {
			s := serviceOf(b, tenants)
			for b.Loop() {
				signUp(b, s)
			}
		})
	}
}

// The tables are maintained incrementally. They must equal the result of a scan of all users and stores, and
// a Users value must never change once it is published.
func TestUsersFollowChanges(t *testing.T) {
	r, s := rand.New(rand.NewPCG(1, 1)), serviceOf(t, 0)
	word := func() string { return fmt.Sprintf("%b", 2+r.IntN(30))[1:] }
	users, stores := map[string]*userChange{}, map[string]bool{}
	describe := func(u *Users, name string) string {
		if user := u.Named(name); user != nil {
			return fmt.Sprint(user.Keys, user.Grants, u.Stores(user.Grants))
		}
		return ""
	}
	for round := range 200 {
		old, said := s.Users(), map[string]string{}
		for i := range 40 {
			said[fmt.Sprint("u", i)] = describe(old, fmt.Sprint("u", i))
		}
		for range []int{1, 3, 80}[round%3] {
			switch name, store := fmt.Sprint("u", r.IntN(40)), word(); r.IntN(5) {
			case 0:
				delete(users, name)
				putUser(t, s.state, name, nil)
			case 1, 2:
				c := &userChange{
					Keys:   []string{name + "-" + word()},
					Grants: readerOf(word()+"*", "*"+word(), word()+"*"+word(), "*"+word()+"*"),
				}
				if r.IntN(4) == 0 {
					c.Grants = []api.Grant{{Role: api.ClusterAdmin}}
				}
				users[name] = c
				putUser(t, s.state, name, c)
			default:
				stores[store] = !stores[store]
				next(t, s.state, store, map[bool]string{true: eventCreated, false: eventDeleted}[stores[store]],
					change{Members: three})
			}
		}
		s.announceUsers()
		now, admins := s.Users(), 0
		touched, known := now.Since(old)
		for name, was := range said {
			want := ""
			if c := users[name]; c != nil {
				var covered []string
				for store, exists := range stores {
					if exists && slices.ContainsFunc(c.Grants[0].Stores, func(pattern string) bool {
						ok, _ := path.Match(pattern, store)
						return ok
					}) {
						covered = append(covered, store)
					}
				}
				slices.Sort(covered)
				want = fmt.Sprint(c.Keys, c.Grants, covered)
				if c.Grants[0].Role == api.ClusterAdmin {
					admins++
				}
				if now.WithKey(c.Keys[0]) != now.Named(name) {
					t.Fatalf("round %d: the key of %s is not found", round, name)
				}
			}
			if got := describe(now, name); got != want || describe(old, name) != was {
				t.Fatalf("round %d: %s is %s, want %s; it was %s, want %s",
					round, name, got, want, describe(old, name), was)
			}
			if want != was && known && !slices.Contains(touched, name) {
				t.Fatalf("round %d: %s has changed, and is not among %v", round, name, touched)
			}
		}
		if keys := slices.Collect(now.Keys()); len(keys) != len(users) || now.admins != admins {
			t.Fatalf("round %d: %d keys and %d admins, want %d and %d",
				round, len(keys), now.admins, len(users), admins)
		}
	}
}

func TestSinceKnowsItsLimits(t *testing.T) {
	s := serviceOf(t, 1)
	first := s.Users()
	for range 2 {
		putUser(t, s.state, "a", &userChange{})
		s.announceUsers()
	}
	if _, ok := s.Users().Since(first); ok {
		t.Error("it knows what has changed in a value that was skipped")
	}
	before := s.Users()
	for i := range maxTouched + 1 {
		putUser(t, s.state, fmt.Sprint("u", i), &userChange{})
	}
	s.announceUsers()
	if _, ok := s.Users().Since(before); ok {
		t.Error("it names only some of the users that have changed")
	}
}

func TestPagesOfUsers(t *testing.T) {
	u := serviceOf(t, 100).Users()
	for _, c := range []struct{ limit, bytes, pages int }{
		{0, 1 << 20, 1}, {100, 1 << 20, 1}, {30, 1 << 20, 4}, {0, 0, 100},
	} {
		var names []string
		pages := 0
		for q := (api.UsersRequest{Limit: c.limit}); pages == 0 || q.After != ""; pages++ {
			var page []api.UserRecord
			page, q.After = u.Page(q, c.bytes)
			for _, r := range page {
				names = append(names, r.User)
			}
		}
		if pages != c.pages || !slices.IsSorted(names) || len(names) != 100 || len(slices.Compact(names)) != 100 {
			t.Errorf("%+v: %d pages have %v", c, pages, names)
		}
	}
	if raw, _ := api.Marshal(u.Named("t7").record()); u.Named("t7").leastBytes() > len(raw) {
		t.Errorf("%s is taken for %d bytes at least", raw, u.Named("t7").leastBytes())
	}
}
