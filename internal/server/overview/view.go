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
type view struct {
	mu       sync.Mutex // guards what follows
	revision api.Revision
	stores   map[string]viewEntry
	gone     int               // how many entries in stores are dropped or asleep
	leads    map[string]int    // how many each node leads, by name
	listed   []api.StoreLeader // the awake stores in name order; nil after a change, until it is needed
	order    []viewChange      // each store's latest change, oldest first, and some superseded ones
	// Stores that were dropped or fell asleep up to this change have been forgotten.
	forgotten uint64
	changed   watch.Signal
}

type viewChange struct {
	n     uint64
	store string
}

type viewEntry struct {
	api.StoreLeader
	n uint64 // the number of the entry's latest change
}

func (e *viewEntry) gone() bool { return e.Dropped || e.Asleep }

// remembered is how many dropped or sleeping stores a leadershipTable keeps for followers that have missed
// the change, and how many changes a ledger keeps.
const remembered = 2000

func newView() *view {
	return &view{stores: make(map[string]viewEntry), leads: make(map[string]int)}
}

// put stores an entry as the newest change. It needs mu held, as do count, forget and since.
func (v *view) put(e viewEntry) {
	v.count(v.stores[e.Store], -1)
	v.count(e, 1)
	v.stores[e.Store] = e
	if len(v.order) > 2*len(v.stores)+remembered {
		v.order = slices.DeleteFunc(v.order, func(c viewChange) bool { return v.stores[c.store].n != c.n })
	}
	v.order = append(v.order, viewChange{e.n, e.Store})
}

func (v *view) count(e viewEntry, times int) {
	if e.gone() {
		v.gone += times
	}
	if e.Leader != "" {
		if v.leads[e.Leader] += times; v.leads[e.Leader] == 0 {
			delete(v.leads, e.Leader)
		}
	}
}

func (v *view) forget(store string) {
	v.count(v.stores[store], -1)
	delete(v.stores, store)
}

// since returns the stores that have changed after the change n.
func (v *view) since(n uint64) (list []api.StoreLeader) {
	from, _ := slices.BinarySearchFunc(v.order, n+1, func(c viewChange, n uint64) int { return cmp.Compare(c.n, n) })
	for _, c := range v.order[from:] {
		if e, ok := v.stores[c.store]; ok && e.n == c.n {
			list = append(list, e.StoreLeader)
		}
	}
	return list
}

// begin makes this node number the changes, starting a new term.
func (v *view) begin(term uint64) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if term <= v.revision.Term {
		return
	}
	v.revision = api.Revision{Term: term, N: 1}
	v.forgotten, v.order = 0, nil
	for name, e := range v.stores {
		if e.gone() {
			v.forget(name)
			continue
		}
		e.n = 1
		v.put(e)
	}
	v.announce()
}

// skip makes all followers fetch the whole table, because changes have happened that the table did not
// record.
func (v *view) skip() {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.revision.N++
	v.forgotten = v.revision.N
	v.announce()
}

func (v *view) announce() {
	v.listed = nil
	v.changed.Notify()
}

// set records a store's entry. It returns the change's revision, or false if nothing has changed.
func (v *view) set(l api.StoreLeader) (api.StoreLeader, api.Revision, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	old, known := v.stores[l.Store]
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
		return l, v.revision, false
	}
	v.revision.N++
	v.put(viewEntry{l, v.revision.N})
	v.prune()
	v.announce()
	return l, v.revision, true
}

func same(a, b api.StoreLeader) bool {
	return a.Leader == b.Leader && a.Term == b.Term && a.Dropped == b.Dropped && a.Asleep == b.Asleep && slices.Equal(a.Members, b.Members)
}

// prune forgets the oldest stores that are dropped or asleep when there are many.
func (v *view) prune() {
	if v.gone <= 2*remembered {
		return
	}
	var gone []viewEntry
	for _, e := range v.stores {
		if e.gone() {
			gone = append(gone, e)
		}
	}
	slices.SortFunc(gone, func(a, b viewEntry) int { return int(a.n) - int(b.n) })
	for _, e := range gone[:len(gone)-remembered] {
		v.forget(e.Store)
		v.forgotten = max(v.forgotten, e.n)
	}
}

// get returns the whole table, or what has changed since a revision that is known.
func (v *view) get(after *api.Revision) *api.LeadersResponse {
	v.mu.Lock()
	defer v.mu.Unlock()
	res := &api.LeadersResponse{Reply: api.Reply{Type: api.TypeLeaders}, Stores: []api.StoreLeader{}, Nodes: []api.NodeLeads{}, Revision: v.revision}
	res.Changes = after != nil && after.Term == v.revision.Term && after.N <= v.revision.N && after.N >= v.forgotten
	if !res.Changes {
		res.Stores = v.listLocked()
		return res
	}
	res.Stores = append(res.Stores, v.since(after.N)...)
	slices.SortFunc(res.Stores, byName)
	return res
}

func byName(a, b api.StoreLeader) int { return strings.Compare(a.Store, b.Store) }

// awake counts the stores that are awake.
func (v *view) awake() int {
	v.mu.Lock()
	defer v.mu.Unlock()
	return len(v.stores) - v.gone
}

// list returns the stores that are awake, in name order. The caller must not modify the list.
func (v *view) list() []api.StoreLeader {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.listLocked()
}

func (v *view) listLocked() []api.StoreLeader {
	if v.listed == nil {
		v.listed = make([]api.StoreLeader, 0, len(v.stores)-v.gone)
		for _, e := range v.stores {
			if !e.gone() {
				v.listed = append(v.listed, e.StoreLeader)
			}
		}
		slices.SortFunc(v.listed, byName)
	}
	return v.listed
}

// wait is get once there is a change, or when ctx is done.
func (v *view) wait(ctx context.Context, after *api.Revision) *api.LeadersResponse {
	for {
		v.mu.Lock()
		now, changed := v.revision, v.changed.Next()
		v.mu.Unlock()
		// A client that comes from another node may have seen a later revision than this node has.
		if after == nil || after.Term < now.Term || after.Term == now.Term && after.N < now.N {
			return v.get(after)
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return &api.LeadersResponse{Reply: api.Reply{Type: api.TypeLeaders}, Stores: []api.StoreLeader{}, Nodes: []api.NodeLeads{}, Revision: *after, Changes: true}
		}
	}
}

// copyFrom updates this table from another node's.
func (v *view) copyFrom(res *api.LeadersResponse) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if res.Revision == v.revision {
		return
	}
	if !res.Changes {
		clear(v.stores)
		clear(v.leads)
		v.gone, v.order = 0, nil
		v.forgotten = res.Revision.N
	}
	for _, l := range res.Stores {
		v.put(viewEntry{l, res.Revision.N})
	}
	v.revision = res.Revision
	v.prune()
	v.announce()
}

// leaderOf returns a store's entry.
func (v *view) leaderOf(store string) (api.StoreLeader, bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	e, ok := v.stores[store]
	return e.StoreLeader, ok && !e.Dropped
}

// sums returns how many stores each node leads.
func (v *view) sums(nodes []api.NodeInfo) []api.NodeLeads {
	v.mu.Lock()
	defer v.mu.Unlock()
	sums := make([]api.NodeLeads, len(nodes))
	for i, n := range nodes {
		sums[i] = api.NodeLeads{Node: n.Name, Leads: v.leads[n.Name], Up: n.Up}
	}
	return sums
}
