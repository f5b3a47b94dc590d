package dashboard

import (
	"cmp"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/english"
	"github.com/quorate/quorate/internal/server/overview"
)

const (
	shownStores  = 240 // stores on the map; if there are more, it shows only those that moved last
	latestStores = 12  // stores per node in that case
)

// column is a node on the map, with the stores that it leads.
type column struct {
	Name, State, Version string
	Zone                 string
	Up                   bool
	Lag                  string   // a reader's lag; empty for other nodes
	Notes                []string // its problems; empty if it has none
	Leads, Of            int      // it leads Leads out of Of stores
	Asleep               int      // how many of the Leads stores are asleep
	Replicas             int
	Stores               []api.StoreLeader
	Latest               bool // Stores has only the stores that moved last
}

// Share is the width of the node's bar, in per cent.
func (c column) Share() int {
	return 100 * c.Leads / max(c.Of, 1)
}

// columns assigns the stores to the nodes that lead them. A store that is electing a leader stays with its
// previous leader; the other stores without a leader get their own column.
func columns(
	members []api.NodeInfo, problems []overview.Problem, stores map[string]api.StoreLeader, now time.Time,
) (nodes []column, lost column) {
	at := map[string]int{}
	add := func(name string) int {
		at[name] = len(nodes)
		nodes = append(nodes, column{Name: name, Latest: len(stores) > shownStores})
		return at[name]
	}
	for _, m := range members {
		c := &nodes[add(m.Name)]
		c.State, c.Version, c.Up, c.Replicas = m.State, m.Version, m.Up, m.Replicas
		c.Zone = m.Zone
		if m.Reader {
			c.Lag = m.LagText()
		}
		if m.Note != "" {
			c.Notes = append(c.Notes, m.Note)
		}
		if m.Copying > m.Lost {
			c.Notes = append(c.Notes, english.GroupedCount(m.Copying-m.Lost, "replica")+" on the way to it")
		}
		c.Notes = append(c.Notes, overview.Notes(problems, m.Name)...)
	}
	lost.Latest = len(stores) > shownStores
	for _, s := range stores {
		c := &lost
		if s.Leader == "" {
			if was, known := at[s.Previous]; known && overview.Electing(s, now) {
				c = &nodes[was]
				if !c.Latest {
					c.put(s)
				}
				continue
			}
		} else {
			i, known := at[s.Leader]
			if !known { // the members are not known yet, or the leader has just left
				i = add(s.Leader)
			}
			c = &nodes[i]
		}
		c.Leads++
		c.put(s)
	}
	for i := range nodes {
		nodes[i].Of = len(stores)
		nodes[i].sort()
	}
	lost.sort()
	return nodes, lost
}

// countHomes adds to each column the sleeping stores that will wake at its node, so that its count matches
// sums.
func countHomes(nodes []column, sums []api.NodeLeads, stores int) {
	for i := range nodes {
		c := &nodes[i]
		if at := slices.IndexFunc(sums, func(n api.NodeLeads) bool { return n.Node == c.Name }); at >= 0 {
			c.Asleep = max(sums[at].Leads-c.Leads, 0)
		}
		c.Leads, c.Of = c.Leads+c.Asleep, stores
	}
}

// put adds a store. If Latest is set, the column keeps only the stores that moved last.
func (c *column) put(s api.StoreLeader) {
	if !c.Latest {
		c.Stores = append(c.Stores, s)
		return
	}
	if full := len(c.Stores) == latestStores; full && latestFirst(s, c.Stores[latestStores-1]) > 0 {
		return // the common case
	} else if full {
		c.Stores = c.Stores[:latestStores-1]
	}
	i, _ := slices.BinarySearchFunc(c.Stores, s, latestFirst)
	c.Stores = slices.Insert(c.Stores, i, s)
}

func (c *column) sort() {
	if !c.Latest {
		slices.SortFunc(c.Stores, func(a, b api.StoreLeader) int { return cmp.Compare(a.Store, b.Store) })
	}
}

func latestFirst(a, b api.StoreLeader) int {
	return cmp.Or(b.Since.Compare(a.Since), cmp.Compare(a.Store, b.Store))
}
