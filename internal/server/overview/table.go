package overview

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// leadershipTable lists the leader of each store, and numbers each change.
type leadershipTable struct {
	mu       sync.Mutex // guards what follows
	revision api.Revision
	stores   map[string]tableEntry
	gone     int               // how many entries in stores are dropped or asleep
	leads    map[string]int    // how many each node leads, by name
	listed   []api.StoreLeader // the awake stores in name order; nil after a change, until it is needed
	order    []tableChange     // each store's latest change, oldest first, and some superseded ones
	// forgotten is the change up to which dropped and sleeping stores have been pruned from the table.
	forgotten uint64
	changed   watch.Signal
}

type tableChange struct {
	n     uint64
	store string
}

type tableEntry struct {
	api.StoreLeader
	n uint64 // the number of the entry's latest change
}

func (e *tableEntry) gone() bool { return e.Dropped || e.Asleep }

// remembered is how many dropped or sleeping stores a leadershipTable keeps for followers that have missed
// the change, and how many changes a ledger keeps.
const remembered = 2000

func newLeadershipTable() *leadershipTable {
	return &leadershipTable{stores: make(map[string]tableEntry), leads: make(map[string]int)}
}

// put stores an entry as the newest change. It needs mu held, as do count, forget and since.
func (t *leadershipTable) put(e tableEntry) {
	t.count(t.stores[e.Store], -1)
	t.count(e, 1)
	t.stores[e.Store] = e
	if len(t.order) > 2*len(t.stores)+remembered {
		t.order = slices.DeleteFunc(t.order, func(c tableChange) bool { return t.stores[c.store].n != c.n })
	}
	t.order = append(t.order, tableChange{e.n, e.Store})
}

func (t *leadershipTable) count(e tableEntry, times int) {
	if e.gone() {
		t.gone += times
	}
	if e.Leader != "" {
		t.leads[e.Leader] += times
		if t.leads[e.Leader] == 0 {
			delete(t.leads, e.Leader)
		}
	}
}

func (t *leadershipTable) forget(store string) {
	t.count(t.stores[store], -1)
	delete(t.stores, store)
}

// since returns the stores that have changed after the change n.
func (t *leadershipTable) since(n uint64) (list []api.StoreLeader) {
	from, _ := slices.BinarySearchFunc(t.order, n+1, func(c tableChange, n uint64) int { return cmp.Compare(c.n, n) })
	for _, c := range t.order[from:] {
		if e, ok := t.stores[c.store]; ok && e.n == c.n {
			list = append(list, e.StoreLeader)
		}
	}
	return list
}

// begin starts a new term, in which this node assigns the revisions.
func (t *leadershipTable) begin(term uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if term <= t.revision.Term {
		return
	}
	t.revision = api.Revision{Term: term, N: 1}
	t.forgotten, t.order = 0, nil
	for name, e := range t.stores {
		if e.gone() {
			t.forget(name)
			continue
		}
		e.n = 1
		t.put(e)
	}
	t.announce()
}

// skip makes all followers fetch the whole table, because changes have happened that the table did not
// record.
func (t *leadershipTable) skip() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.revision.N++
	t.forgotten = t.revision.N
	t.announce()
}

func (t *leadershipTable) announce() {
	t.listed = nil
	t.changed.Notify()
}

// set records a store's entry. It returns the change's revision, or false if nothing has changed.
func (t *leadershipTable) set(l api.StoreLeader) (api.StoreLeader, api.Revision, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	old, known := t.stores[l.Store]
	if known && !old.Dropped {
		l.Elections = old.Elections
		if l.Leader != "" && l.Reason != api.ReasonWake && (l.Leader != old.Leader || l.Term != old.Term) {
			l.Elections++
		}
		switch {
		case old.Asleep || l.Reason == api.ReasonWake: // the first leader after a wake has no predecessor
		case l.Leader != old.Leader && old.Leader != "":
			l.Previous = old.Leader
		case l.Leader == old.Leader || old.Previous != l.Leader:
			l.Previous = old.Previous
		}
	} else if l.Leader != "" && l.Reason != api.ReasonWake {
		l.Elections = 1
	}
	if l.Previous == l.Leader {
		l.Previous = ""
	}
	if known && same(old.StoreLeader, l) {
		return l, t.revision, false
	}
	t.revision.N++
	t.put(tableEntry{l, t.revision.N})
	t.prune()
	t.announce()
	return l, t.revision, true
}

func same(a, b api.StoreLeader) bool {
	return a.Leader == b.Leader && a.Term == b.Term && a.Dropped == b.Dropped && a.Asleep == b.Asleep &&
		slices.Equal(a.Members, b.Members)
}

// prune forgets the oldest stores that are dropped or asleep when there are many.
func (t *leadershipTable) prune() {
	if t.gone <= 2*remembered {
		return
	}
	var gone []tableEntry
	for _, e := range t.stores {
		if e.gone() {
			gone = append(gone, e)
		}
	}
	slices.SortFunc(gone, func(a, b tableEntry) int { return int(a.n) - int(b.n) })
	for _, e := range gone[:len(gone)-remembered] {
		t.forget(e.Store)
		t.forgotten = max(t.forgotten, e.n)
	}
}

// get returns the whole table, or what has changed since a revision that is known.
func (t *leadershipTable) get(after *api.Revision) *api.LeadersResponse {
	t.mu.Lock()
	defer t.mu.Unlock()
	res := &api.LeadersResponse{
		Type:     api.TypeLeaders,
		Stores:   []api.StoreLeader{},
		Nodes:    []api.NodeLeads{},
		Revision: t.revision,
	}
	res.Changes = after != nil && after.Term == t.revision.Term && after.N <= t.revision.N && after.N >= t.forgotten
	if !res.Changes {
		res.Stores = t.listLocked()
		return res
	}
	res.Stores = append(res.Stores, t.since(after.N)...)
	slices.SortFunc(res.Stores, byName)
	return res
}

func byName(a, b api.StoreLeader) int { return strings.Compare(a.Store, b.Store) }

// awake counts the stores that are awake.
func (t *leadershipTable) awake() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.stores) - t.gone
}

// list returns the stores that are awake, in name order. The caller must not modify the list.
func (t *leadershipTable) list() []api.StoreLeader {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.listLocked()
}

func (t *leadershipTable) listLocked() []api.StoreLeader {
	if t.listed == nil {
		t.listed = make([]api.StoreLeader, 0, len(t.stores)-t.gone)
		for _, e := range t.stores {
			if !e.gone() {
				t.listed = append(t.listed, e.StoreLeader)
			}
		}
		slices.SortFunc(t.listed, byName)
	}
	return t.listed
}

// wait is like get, but first blocks until there is a change or ctx is done.
func (t *leadershipTable) wait(ctx context.Context, after *api.Revision) *api.LeadersResponse {
	for {
		t.mu.Lock()
		now, changed := t.revision, t.changed.Next()
		t.mu.Unlock()
		// A client that comes from another node may have seen a later revision than this node has.
		if after == nil || after.Term < now.Term || after.Term == now.Term && after.N < now.N {
			return t.get(after)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return &api.LeadersResponse{
				Type: api.TypeLeaders, Stores: []api.StoreLeader{},
				Nodes: []api.NodeLeads{}, Revision: *after, Changes: true,
			}
		}
	}
}

// copyFrom updates this table from another node's.
func (t *leadershipTable) copyFrom(res *api.LeadersResponse) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if res.Revision == t.revision {
		return
	}
	if !res.Changes {
		clear(t.stores)
		clear(t.leads)
		t.gone, t.order = 0, nil
		t.forgotten = res.Revision.N
	}
	for _, l := range res.Stores {
		t.put(tableEntry{l, res.Revision.N})
	}
	t.revision = res.Revision
	t.prune()
	t.announce()
}

// leaderOf returns a store's entry.
func (t *leadershipTable) leaderOf(store string) (api.StoreLeader, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e, ok := t.stores[store]
	return e.StoreLeader, ok && !e.Dropped
}

// sums returns how many stores each node leads.
func (t *leadershipTable) sums(nodes []api.NodeInfo) []api.NodeLeads {
	t.mu.Lock()
	defer t.mu.Unlock()
	sums := make([]api.NodeLeads, len(nodes))
	for i, n := range nodes {
		sums[i] = api.NodeLeads{Node: n.Name, Leads: t.leads[n.Name], Up: n.Up}
	}
	return sums
}
