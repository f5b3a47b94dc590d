package overview

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
)

func TestStanding(t *testing.T) {
	one := []uint64{1}
	var (
		asRecorded = Holdings{}
		joins      = Holdings{Joining: one}
		damaged    = Holdings{Failed: one}
		suspect    = Holdings{Suspect: one}
		votes      = func(ids string) Holdings { return Holdings{Voters: map[string][]uint64{ids: one}} }
		up         = func(id string, h Holdings) disk {
			d := disk{id: id, up: true, inventory: &inventory{Holdings: h}}
			for ids, stores := range h.Voters {
				d.voters = append(d.voters, votersOf{strings.Fields(ids), stores})
			}
			return d
		}
		down = func(id string) disk { return disk{id: id, inventory: new(inventory), behind: true} }
		died = func(id string, last Holdings) disk {
			d := up(id, last)
			d.up = false
			return d
		}
		starting = func(id string) disk { return disk{id: id, up: true, inventory: new(inventory), behind: true} }
	)
	for what, row := range map[string]struct {
		members  string
		disks    []disk
		stranded bool   // the store had no majority at the last count
		want     string // "majority", "none" or "lost"
		needs    string // the disks without which the store is lost
	}{
		"healthy": {"a b c",
			[]disk{up("a", asRecorded), up("b", asRecorded), up("c", asRecorded)}, false, "majority", ""},
		"two nodes are down": {"a b c", []disk{up("a", asRecorded), down("b"), down("c")}, false, "none", ""},
		"one down, one damaged": {"a b c",
			[]disk{up("a", asRecorded), up("b", damaged), down("c")}, false, "none", "a c"},
		"one down, one joining": {"a b c",
			[]disk{up("a", votes("a c old")), up("b", joins), down("c")}, false, "none", "a c"},
		"the only node is down":     {"c", []disk{up("a", asRecorded), down("c")}, false, "none", "c"},
		"the only one is damaged":   {"c", []disk{up("a", asRecorded), up("c", damaged)}, false, "none", "c"},
		"the only disk is replaced": {"c", []disk{up("a", asRecorded), up("c", joins)}, true, "lost", ""},
		"its new disk is starting":  {"c", []disk{up("a", asRecorded), starting("c")}, true, "none", "c"},
		"one of two is replaced":    {"a c", []disk{up("a", votes("a old")), up("c", joins)}, true, "lost", "a"},
		"recovered":                 {"a b c", []disk{up("a", votes("a"))}, true, "majority", "a"},
		"moving":                    {"a", []disk{up("a", joins), up("c", votes("c"))}, false, "majority", "c"},
		"moving, source not heard":  {"a", []disk{up("a", joins), starting("c")}, false, "majority", "c"},
		"moving, source is down":    {"a", []disk{up("a", joins), down("c")}, false, "none", "c"},
		"a replica missed its leave": {"a b",
			[]disk{up("a", asRecorded), down("b"), up("c", votes("a b c"))}, false, "none", "a b"},
	} {
		r, c := api.StoreRecord{Store: "s", ID: 1, Members: strings.Fields(row.members)}, roll{disks: row.disks}
		if row.stranded {
			c.stranded = []string{"s"}
		}
		got := "none"
		if st := c.standing(&r); st.majority() {
			got = "majority"
		} else if st.lost {
			got = "lost"
		}
		var needs []string
		for _, d := range row.disks {
			if c.needs(&r, d.id) {
				needs = append(needs, d.id)
			}
		}
		if got != row.want || !slices.Equal(needs, strings.Fields(row.needs)) {
			t.Errorf("%s: %s, and needs %v; want %s, and [%s]", what, got, needs, row.want, row.needs)
		}
	}

	// Each row asks whether giving up the disk x, which is down, may lose the store.
	four := votes("a b x y")
	for what, row := range map[string]struct {
		members string
		disks   []disk
		ends    bool
	}{
		"the others are sound":        {"a b x", []disk{up("a", asRecorded), up("b", asRecorded), down("x")}, false},
		"another one is down":         {"a b x", []disk{up("a", asRecorded), died("b", asRecorded), down("x")}, true},
		"another one may be damaged":  {"a b x", []disk{up("a", asRecorded), up("b", suspect), down("x")}, true},
		"another one does not report": {"a b x", []disk{up("a", asRecorded), starting("b"), down("x")}, true},
		"it has no replica":           {"a b c", []disk{up("a", asRecorded), down("b"), down("c"), down("x")}, false},
		"it was never named": {"a b c",
			[]disk{up("a", votes("a b")), down("b"), up("c", joins), down("x")}, false},
		"it was named once": {"a b c", []disk{up("a", votes("a b")), down("b"), up("c", joins), down("x")}, true},
		"the move had four voters": {"a b y",
			[]disk{up("a", four), up("b", four), died("x", votes("a b x")), died("y", joins)}, true},
		"one replica knows of them": {"a b x",
			[]disk{up("a", four), up("b", votes("a b y")), died("x", joins), died("y", votes("a b y"))}, true},
		"the move had not got so far": {"a b x",
			[]disk{up("a", votes("a b y")), up("b", votes("a b y")), died("x", joins), down("y")}, false},
		"the others are between steps": {"a b y",
			[]disk{up("a", four), up("b", asRecorded), up("y", four), down("x")}, false},
		"a replica missed its leave": {"a b x",
			[]disk{up("a", asRecorded), up("b", asRecorded), up("c", votes("c x y")), down("x")}, false},
		"the only one was on its way":   {"x", []disk{up("a", votes("a")), died("x", joins)}, false},
		"the only one may have arrived": {"x", []disk{died("a", votes("a")), died("x", joins)}, true},
		"its source has left since":     {"x", []disk{up("a", asRecorded), died("x", joins)}, true},
	} {
		r := api.StoreRecord{Store: "s", ID: 1, Members: strings.Fields(row.members)}
		c := hearing{row.disks, func(_, node string) bool {
			return node != "x" || what != "it was never named"
		}}
		if got := c.endangers(&r, "x"); got != row.ends {
			t.Errorf("%s: it may end: %v", what, got)
		}
	}
}

// The alert about lost stores outlasts the replacement of their disk, and the stores are counted only once.
func TestAnEmptyDiskClearsNoAlert(t *testing.T) {
	const count = 500
	among(t, newShelf(count, "n3"), three, func(t *testing.T, c *company) {
		c.kill("n3", "n1")
		time.Sleep(2 * time.Hour)
		settle()
		for len(c.events) > 0 {
			<-c.events
		}
		c.with(func() {
			var empty Holdings
			c.records = slices.Clone(c.records)
			for i := range c.records {
				c.records[i].Members, empty.Joining = []string{"n3~new"}, append(empty.Joining, c.records[i].ID)
			}
			c.holdings["n3"] = empty
		})
		c.restart("n3", "n3~new", "n1")
		settle()
		var before, after int
		c.with(func() { before = c.read })
		time.Sleep(time.Minute)
		c.with(func() { after = c.read })
		if after != before {
			t.Errorf("%d records were read again", after-before)
		}
		for len(c.events) > 0 {
			if e := <-c.events; e.Kind != api.AlertNodeLost {
				t.Errorf("%s is %s", e.Kind, e.State)
			}
		}
		nodes, found := c.all["n2"].Census()
		if res := c.list(api.LeadersRequest{Awake: true}); res.Stranded != count ||
			len(found.Lost) != count || nodes[2].Lost != count {
			t.Errorf("%d stranded, %d lost, and n3 waits for %d", res.Stranded, len(found.Lost), nodes[2].Lost)
		}
	})
}

// BenchmarkCensus counts 100,000 stores whose replicas on a new disk have yet to arrive.
func BenchmarkCensus(b *testing.B) {
	stores, s := newShelf(100_000, three...), New()
	s.cfg = stores.into(Config{})
	ids := make([]uint64, len(stores.records))
	for i := range ids {
		ids[i] = uint64(i + 1)
	}
	kept := &inventory{Voters: map[string][]uint64{"n1 n2 old": ids}}
	s.census.inventories = map[string]*inventory{"n1": kept, "n2": kept, "n3": {Holdings: Holdings{Joining: ids}}}
	nodes := []api.NodeInfo{{ServerID: "n1", Up: true}, {ServerID: "n2", Up: true}, {ServerID: "n3", Up: true}}
	for b.Loop() {
		if found := s.shortage(s.newRoll(nodes, 0), nodes); len(found.Under) != len(ids) || len(found.NoMajority) > 0 {
			b.Fatalf("%d lack a replica, %d a majority", len(found.Under), len(found.NoMajority))
		}
	}
}
