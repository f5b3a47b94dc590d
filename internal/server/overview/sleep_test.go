package overview

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/api"
)

// shelf holds the stores of a simulated cluster (see company).
type shelf struct {
	lock    sync.Mutex        // guards what follows
	records []api.StoreRecord // in name order
	log     []string          // the records that have changed
	read    int               // number of records listed
	told    []api.StoreLeader
	// These maps are keyed by node.
	asleep, waiting, closed map[string][]string
	holdings                map[string]Holdings
}

func nameOf(i int) string { return fmt.Sprintf("s%05d", i) }

func newShelf(stores int, members ...string) *shelf {
	s := &shelf{
		asleep:   map[string][]string{},
		waiting:  map[string][]string{},
		closed:   map[string][]string{},
		holdings: map[string]Holdings{},
	}
	for range stores {
		s.create(members...)
	}
	return s
}

func (s *shelf) with(f func()) {
	s.lock.Lock()
	defer s.lock.Unlock()
	f()
}

func (s *shelf) create(members ...string) (name string) {
	s.with(func() {
		name = nameOf(len(s.log))
		s.log = append(s.log, name)
		s.records = append(s.records, api.StoreRecord{Store: name, ID: uint64(len(s.log)), Members: members})
	})
	return name
}

func (s *shelf) listed() (list []api.StoreRecord) {
	s.with(func() { list = s.records })
	return list
}

// unplaced is a Placer that moves nothing.
type unplaced struct{}

func (unplaced) Wanted() (bool, uint64)                                            { return false, 0 }
func (unplaced) Plan([]string, func(uint64) bool) []api.ReplicaMove                { return nil }
func (unplaced) Move(context.Context, api.ReplicaMove)                             {}
func (unplaced) WithRoom() []string                                                { return nil }
func (unplaced) Redirect(context.Context, string, string, []string, []string) bool { return false }
func (unplaced) Risks() []api.ZoneRisk                                             { return nil }

func (s *shelf) into(c Config) Config {
	c.Placer = unplaced{}
	c.Records = func(after string) iter.Seq[api.StoreRecord] {
		return func(yield func(api.StoreRecord) bool) {
			for _, r := range s.listed() {
				s.with(func() { s.read++ })
				if r.Store > after && !yield(r) {
					return
				}
			}
		}
	}
	c.Record = func(store string) (r api.StoreRecord, ok bool) {
		all := s.listed()
		i, ok := slices.BinarySearchFunc(all, store, func(r api.StoreRecord, name string) int {
			return strings.Compare(r.Store, name)
		})
		if ok {
			r = all[i]
		}
		return r, ok
	}
	c.Count = func() int { return len(s.listed()) }
	c.Changed = func(after uint64) (stores []string, version uint64, _ bool) {
		s.with(func() { stores, version = s.log[after:], uint64(len(s.log)) })
		return stores, version, true
	}
	c.Version = func() uint64 { _, version, _ := c.Changed(0); return version }
	c.Holdings = func() (h Holdings, version uint64) {
		s.with(func() { h, version = s.holdings[c.Self], uint64(len(s.log)) })
		return h, version
	}
	c.Turns = func(members []string, id uint64) []string {
		first := int(id) % max(len(members), 1)
		return slices.Concat(members[first:], members[:first])
	}
	c.Lost = func(string) bool { return false }
	c.Own = func() Own { return Own{} }
	here := func(by map[string][]string) (stores []string) {
		s.with(func() { stores = by[c.Self] })
		return stores
	}
	c.Asleep = func(store string) (time.Time, bool) { return noon, slices.Contains(here(s.asleep), store) }
	c.Closed = func() []string { return here(s.closed) }
	c.Awake = func(bool) (list []api.StoreLeader) {
		for _, store := range here(s.waiting) {
			list = append(list, api.StoreLeader{Store: store})
		}
		return list
	}
	return c
}

var three = []string{"n1", "n2", "n3"}

// among runs a test in virtual time, with nodes that have settled.
func among(t *testing.T, stores *shelf, nodes []string, test func(*testing.T, *company)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCompanyOf(t, stores, nodes...)
		for _, s := range c.all {
			s.Leads(Claim{Store: api.ConfigStore, Term: 1 + uint64(slices.Index(nodes, s.cfg.Self))})
		}
		settle()
		test(t, c)
	})
}

func settle() {
	time.Sleep(10 * time.Second)
	synctest.Wait()
}

func (c *company) list(r api.LeadersRequest) *api.LeadersResponse {
	res, _ := c.all["n2"].Leaders(c.t.Context(), r)
	c.all["n2"].Complete(res, r)
	return res
}

func (c *company) wake(node, store string, term uint64) {
	c.all[node].Leads(Claim{Store: store, Term: term, Since: time.Now()})
	synctest.Wait()
}

func (c *company) sleep(node, store string, term uint64) {
	c.all[node].Leads(Claim{Store: store, Term: term, Since: time.Now(), Over: true, Reason: api.ReasonAsleep})
	synctest.Wait()
}

func (c *company) is(store, want string) {
	c.t.Helper()
	settle()
	l := c.list(api.LeadersRequest{Store: store}).Stores[0]
	got := l.Leader
	if l.Asleep && slices.Contains(l.Members, l.Leader) && c.isUp(l.Leader) {
		got = "asleep"
	}
	if got != want {
		c.t.Fatalf("got %+v, want %q", l, want)
	}
}

func TestAsleepIsNoAlertAndNoMigration(t *testing.T) {
	among(t, newShelf(3, three...), three, func(t *testing.T, c *company) {
		for term := range uint64(8) {
			node := three[term%3]
			c.wake(node, "s00001", term+1)
			c.is("s00001", node)
			c.sleep(node, "s00001", term+1)
			c.is("s00001", "asleep")
		}
		c.wake("n1", "s00001", 9)
		c.is("s00001", "n1")
		if len(c.events) > 0 || len(c.told) != 17 || c.told[16].Previous != "" {
			t.Errorf("%d alerts; told %+v", len(c.events), c.told)
		}
	})
}

func TestNoLeaderIsNotTakenForAsleep(t *testing.T) {
	stores := newShelf(4, "n2", "n3", "n4") // n1 watches, and has no replica
	among(t, stores, []string{"n1", "n2", "n3", "n4"}, func(t *testing.T, c *company) {
		c.with(func() { c.waiting["n2"], c.closed["n3"] = []string{"s00000"}, []string{"s00001"} })
		c.is("s00000", "")
		c.is("s00001", "asleep")
		c.is(c.create("n2"), "")
		c.wake("n4", "s00002", 1)
		c.kill("n4", "n1")
		c.is("s00001", "") // one replica is down, and one cannot be opened
		c.is("s00002", "")
		c.is("s00003", "asleep")
		c.with(func() { c.asleep["n3"] = []string{"s00000", "s00002"} })
		c.is("s00002", "asleep") // its leader died before reporting the sleep
		c.is("s00000", "")
		c.with(func() { c.waiting["n2"] = nil })
		c.is("s00000", "asleep")
	})
}

func TestStoresThatCannotWake(t *testing.T) {
	stores := newShelf(30, "n2", "n3")
	other := stores.create(three...)
	among(t, stores, three, func(t *testing.T, c *company) {
		c.with(func() { c.waiting["n2"] = []string{"s00007"} }) // the store is counted once
		c.kill("n3", "n1")
		c.is("s00000", "")
		c.is(other, "asleep")
		read := c.read
		if res := c.list(api.LeadersRequest{Awake: true}); res.Asleep != 1 ||
			res.Stranded != 29 || len(res.Stores) != 2 {
			t.Errorf("got %+v", res)
		}
		for node, want := range map[string]int{"n1": 0, "n2": 30} {
			if at := c.all[node].Situation(); at.Health().Problems["no_leader"] != want {
				t.Errorf("%s says %+v", node, at.Health())
			}
		}
		time.Sleep(time.Hour)
		synctest.Wait()
		got := map[string]float64{}
		for _, a := range c.all["n1"].Alerts().Alerts {
			got[a.Kind] = a.Value
			if a.Kind == api.AlertNoLeader && a.Subject != "30 stores" {
				t.Errorf("it is about %s", a.Subject)
			}
		}
		if got[api.AlertNoLeader] != 30 || got[api.AlertUnderReplicated] != 31 || c.read != read {
			t.Errorf("alerts are %v, and %d records were read again", got, c.read-read)
		}
	})
}

func TestStoresThatSleepCostNothing(t *testing.T) {
	among(t, newShelf(1000, three...), three, func(t *testing.T, c *company) {
		read, first := c.read, c.all["n3"].ledger.report(t.Context(), reportQuestion{})
		for range 2*remembered + 100 {
			store := c.create(three...)
			c.wake("n3", store, 1)
			c.sleep("n3", store, 1)
			time.Sleep(5 * time.Millisecond)
		}
		settle()
		for name, s := range c.all {
			if len(s.table.stores) > 2*remembered+1 || len(s.ledger.leads) > 1 || len(s.ledger.last) > 2*remembered {
				t.Errorf("%s keeps %d stores, %d claims and %d changes",
					name, len(s.table.stores), len(s.ledger.leads), len(s.ledger.last))
			}
		}
		if r := c.all["n3"].ledger.report(t.Context(),
			reportQuestion{Process: first.Process, Seq: first.Seq}); !r.Whole || c.read != read {
			t.Errorf("whole: %v; %d records were listed", r.Whole, c.read-read)
		}
		told := len(c.told)
		c.kill("n1", "n2")
		settle()
		if res := c.list(api.LeadersRequest{Awake: true}); len(c.told) != told || res.Asleep != len(c.records) {
			t.Errorf("the next one that watches tells of %d stores, and %d sleep", len(c.told)-told, res.Asleep)
		}
	})
}

func TestPagesHaveEveryStore(t *testing.T) {
	among(t, newShelf(5, three...), three, func(t *testing.T, c *company) {
		c.wake("n1", "s00002", 1)
		c.wake("n1", "s00004", 1)
		for limit := range 8 {
			var got []string
			for next := ""; got == nil || next != ""; {
				res := c.list(api.LeadersRequest{AfterStore: next, Limit: limit})
				for _, l := range res.Stores {
					got = append(got, l.Store)
					if l.Leader == "" {
						t.Errorf("a store must have a leader or a home: %+v", l)
					}
				}
				next = res.Next
			}
			if !slices.Equal(got, append([]string{api.ConfigStore}, c.log...)) {
				t.Errorf("pages of %d have %v", limit, got)
			}
		}
		before := c.list(api.LeadersRequest{}).Revision
		c.with(func() { c.records, c.log = c.records[1:], append(c.log, "s00000", "s00001") })
		settle()
		if res := c.list(api.LeadersRequest{After: &before}); len(res.Stores) != 1 || !res.Stores[0].Dropped {
			t.Errorf("one is dropped and one changed, and the changes are %+v", res.Stores)
		}
	})
}

func TestStoresThatJustWokeMoveNoOthers(t *testing.T) {
	among(t, newShelf(30, three...), three, func(t *testing.T, c *company) {
		for i := range 6 {
			c.wake(three[i%3], nameOf(i), 1)
		}
		time.Sleep(11 * time.Minute)
		for i := range 20 {
			c.wake("n1", nameOf(6+i), 1)
		}
		s := c.all["n1"]
		if moves, _ := (&balancer{s: s, w: s.watch}).plan(false); len(moves) > 0 {
			t.Errorf("moves: %+v", moves)
		}
		time.Sleep(11 * time.Minute)
		if moves, _ := (&balancer{s: s, w: s.watch}).plan(false); len(moves) == 0 {
			t.Error("those that stay awake are not spread")
		}
	})
}

func TestMigrationOutlastsSleep(t *testing.T) {
	among(t, newShelf(1, three...), three, func(t *testing.T, c *company) {
		for term := range uint64(6) {
			c.wake(three[term%3], "s00000", term+1)
		}
		c.await("raised", api.AlertMigration)
		c.sleep("n3", "s00000", 6)
		time.Sleep(migrationWithin / 2)
		if len(c.events) > 0 {
			t.Errorf("got %+v", <-c.events)
		}
	})
}

// If creating a tenant takes three positions of the config store, all store IDs are multiples of three, and
// all stores have the same first member.
func TestHomesAreSpreadWhateverTheIDs(t *testing.T) {
	stores := newShelf(60_000, three...)
	stores.records = slices.DeleteFunc(stores.records, func(r api.StoreRecord) bool { return r.ID%3 != 0 })
	among(t, stores, three, func(t *testing.T, c *company) {
		res := c.list(api.LeadersRequest{Awake: true})
		for _, n := range res.Nodes {
			if n.Leads < 6300 || n.Leads > 6900 {
				t.Errorf("of 20,000 stores: %+v", res.Nodes)
			}
		}
		time.Sleep(2 * seldomLook) // the balancer counts once more
		c.with(func() { c.read = 0 })
		time.Sleep(10 * time.Minute)
		c.with(func() {
			if c.read > 0 {
				t.Errorf("%d records were listed while nothing changed", c.read)
			}
		})
		c.kill("n3", "n1")
		settle()
		res = c.list(api.LeadersRequest{After: &res.Revision, Awake: true})
		if res.Changes || res.Nodes[2].Leads > 1 {
			t.Errorf("a client that follows is not told that homes have changed: %+v", res)
		}
	})
}
