package heads

import "slices"

// entry is what a table knows of one store.
type entry struct {
	shown, own listed
	reports    []report // from other nodes' replicas, one per node
}

// report is the last row that another node has sent for its replica of a store.
type report struct {
	from  *origin
	table uint64 // distinguishes the node's process from its earlier ones
	row   *Row
}

// origin is another node that sends rows to this table.
type origin struct {
	mark      Mark // how far its rows have been received
	restarted bool // the node has restarted, and reports from its earlier process may remain
	down      bool
}

func (t *Table) entryLocked(store string) *entry {
	if t.stores[store] == nil {
		t.stores[store] = new(entry)
	}
	return t.stores[store]
}

// keepLocked returns a row like r that shares as much memory as possible with the table's rows.
func (t *Table) keepLocked(e *entry, r Row) *Row {
	shown := e.shown.row
	if r.equal(shown) {
		return shown
	}
	if shown != nil {
		r.Store = shown.Store // shares the string that the map's key already holds
	}
	r.Backlogs = t.share(r.Backlogs)
	return &r
}

// chooseLocked picks the most advanced of the store's rows as the one that clients see. It ignores nodes that
// are down, since a store can be rolled back without them. news is a row that has just arrived, or nil.
func (t *Table) chooseLocked(e *entry, news *Row) {
	best, shown := news, e.shown.row
	rows := append(make([]*Row, 0, 8), e.own.row)
	for _, r := range e.reports {
		if !r.from.down {
			rows = append(rows, r.row)
		}
	}
	for _, r := range rows {
		if r != nil && (best == nil || r.compare(best) > 0) {
			best = r
		}
	}
	switch {
	case shown != nil && !best.describes(shown):
		// Keep the shown row if it may come from a node that is down. That node is reported as missing.
		if shown.bare() || slices.ContainsFunc(e.reports, func(r report) bool { return r.from.down }) {
			return
		}
		best = new(*shown)
		best.Unsure = true
	case slices.ContainsFunc(rows, best.contradicts):
		best = new(*best)
		best.History, best.Unsure = "", true
	}
	if shown != nil && best.sameHead(shown) { // a change of size alone does not wake waiting readers
		e.shown.row = best
		t.shown.Set(e.shown.change, best)
	} else {
		t.listLocked(&t.shown, &e.shown, best)
	}
}

// describes reports whether r, which may be nil, can replace o: either r is a replica's report on the same
// incarnation, or the configuration has a newer incarnation or has dropped the store.
func (r *Row) describes(o *Row) bool {
	return r != nil && (r.compareLife(o) > 0 || r.compareLife(o) == 0 && !r.bare())
}

// contradicts reports whether o, which may be nil, has different contents from r at the same log entry.
func (r *Row) contradicts(o *Row) bool {
	return o != nil && r.compareLife(o) == 0 && r.Applied == o.Applied && r.History.Differs(o.History)
}

// markOf returns how far the node's rows have been received.
func (t *Table) markOf(id string) Mark {
	t.mu.Lock()
	defer t.mu.Unlock()
	if o := t.origins[id]; o != nil {
		return o.mark
	}
	return Mark{}
}

// take processes a node's answer to a question for its changes after the mark. Answers may arrive out of
// order. It reports whether the table has all changes up to the end of the page.
func (t *Table) take(id string, after Mark, p Page) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	o := t.origins[id]
	if o == nil {
		o = new(origin)
		t.origins[id] = o
	}
	fromStart, known := after.Table != p.Next.Table, o.mark.Table == p.Next.Table
	switch {
	case known && p.Next.Change < o.mark.Change:
		return true
	case !fromStart && (!known || after.Change > o.mark.Change):
		return false
	}
	o.mark, o.restarted = p.Next, o.restarted || !known && o.mark.Table != 0
	for _, r := range p.Rows {
		e := t.entryLocked(r.Store)
		row := t.keepLocked(e, *r)
		e.reports = slices.DeleteFunc(e.reports, func(old report) bool { return old.from == o })
		if !row.bare() {
			e.reports = append(e.reports, report{o, p.Next.Table, row})
		}
		t.chooseLocked(e, row)
	}
	if p.End && o.restarted {
		o.restarted = false
		t.reviseLocked(o, p.Next.Table)
	}
	return true
}

// setVoters records which other voters exist, and which of them are up.
func (t *Table) setVoters(up, down []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, o := range t.origins {
		wasDown := o.down
		o.down = !slices.Contains(up, id)
		switch {
		case o.down && !slices.Contains(down, id):
			delete(t.origins, id)
			t.reviseLocked(o, 0)
		case wasDown && !o.down:
			t.reviseLocked(o, o.mark.Table)
		}
	}
}

// reviseLocked drops the node's reports unless they are from the table with this id, and chooses the shown
// row again for each store that it has reported on.
func (t *Table) reviseLocked(o *origin, table uint64) {
	for _, e := range t.stores {
		i := slices.IndexFunc(e.reports, func(r report) bool { return r.from == o })
		if i < 0 {
			continue
		}
		if e.reports[i].table != table {
			e.reports = slices.Delete(e.reports, i, i+1)
		}
		t.chooseLocked(e, nil)
	}
}
