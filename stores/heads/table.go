package heads

import (
	"iter"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"

	"github.com/tidwall/btree/v2"

	"github.com/quorate/quorate/internal/base/watch"
)

// Source is an open replica.
type Source interface {
	// Row returns the replica's current row. It reports false if the replica cannot be read.
	Row() (Row, bool)
}

// Mark is a position in one table's sequence of changes, from which a reader can resume.
type Mark struct {
	Table  uint64 `json:"table"` // distinguishes the table from those of all other processes
	Change uint64 `json:"change"`
}

// Table has a row for each store, chosen from what each replica has last reported, in the order of
// their changes. Its methods may be called concurrently.
type Table struct {
	id      uint64
	changed watch.Signal // signalled when a row changes or becomes outdated

	refreshing sync.Mutex // held while sources are asked; taken before the others
	touching   sync.Mutex // guards outdated. Raft's goroutines take it, so nothing long happens under it
	outdated   map[Source]struct{}

	mu     sync.Mutex // guards what follows
	last   uint64     // the number of the last change
	stores map[string]*entry
	// shown has the rows that clients get; own has the rows of this node's replicas, which other nodes get
	shown, own order
	origins    map[string]*origin   // by server id
	shared     map[string][]Backlog // see share
	watchers   *watchers            // nil while there are none
}

// order holds rows sorted by the sequence number of their last change.
type order = btree.Map[uint64, *Row]

// listed is a row with its key in an order.
type listed struct {
	row    *Row
	change uint64
}

// NewTable returns an empty table.
func NewTable() *Table {
	return &Table{
		id: rand.Uint64() | 1, outdated: map[Source]struct{}{}, stores: map[string]*entry{},
		origins: map[string]*origin{}, shared: map[string][]Backlog{},
	}
}

// Raise adds a row from this node's configuration or sleep records, unless the replica has reported a more
// advanced row.
func (t *Table) Raise(r Row) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.takeOwnLocked(r, 0)
}

// Withdraw removes the report of this node's replica, once the replica is closed and has left.
func (t *Table) Withdraw(store string, incarnation uint64) {
	t.refreshing.Lock() // a row that was read earlier must not be stored after the withdrawal
	defer t.refreshing.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.takeOwnLocked(Row{Store: store, Incarnation: incarnation}, t.last)
}

// takeOwnLocked stores a row of this node's replica. If r lags the stored row, r replaces it only if that row
// was stored no later than change number asOf.
func (t *Table) takeOwnLocked(r Row, asOf uint64) {
	e := t.entryLocked(r.Store)
	if old := e.own.row; old != nil {
		life, behind := r.compareLife(old), r.compareKnown(old) < 0 || r.bare()
		if life < 0 || life == 0 && behind && e.own.change > asOf || r.equal(old) {
			return
		}
	}
	row := t.keepLocked(e, r)
	t.listLocked(&t.own, &e.own, row)
	t.chooseLocked(e, row)
}

// listLocked puts the row at the end of the order.
func (t *Table) listLocked(o *order, l *listed, row *Row) {
	o.Delete(l.change)
	t.last++
	*l = listed{row, t.last}
	o.Set(t.last, row)
	t.changed.Notify()
}

// mostShared is the most backlog lists that Table.share caches.
const mostShared = 256

// share deduplicates backlog lists to save memory. Stores whose subscriptions have the same names and are
// idle, as is usual for tenants, get the same slice.
func (t *Table) share(list []Backlog) []Backlog {
	key := make([]byte, 0, 256)
	for i := range list {
		if !list[i].idle() {
			return list
		}
		key = strconv.AppendBool(strconv.AppendBool(append(append(key, list[i].Name...), ' '), list[i].Follows),
			list[i].View)
	}
	if same, known := t.shared[string(key)]; known {
		return same
	}
	if len(t.shared) == mostShared {
		clear(t.shared)
	}
	t.shared[string(key)] = list
	return list
}

// Touch records that the source has changed. It is asked for its row when the table is next read.
func (t *Table) Touch(s Source) {
	t.touching.Lock()
	t.outdated[s] = struct{}{}
	t.touching.Unlock()
	t.changed.Notify()
}

// Forget drops a source that is closed.
func (t *Table) Forget(s Source) {
	t.touching.Lock()
	defer t.touching.Unlock()
	delete(t.outdated, s)
}

// refresh returns when the table has every change that was passed to Touch before the call.
func (t *Table) refresh() {
	t.refreshing.Lock()
	defer t.refreshing.Unlock()
	t.touching.Lock()
	outdated := t.outdated
	if len(outdated) == 0 {
		t.touching.Unlock()
		return
	}
	t.outdated = map[Source]struct{}{}
	t.touching.Unlock()
	t.mu.Lock()
	began := t.last // a sleep record that arrives later may be newer than its replica's row
	t.mu.Unlock()
	for s := range outdated {
		if r, ok := s.Row(); ok {
			t.mu.Lock()
			t.takeOwnLocked(r, began)
			t.mu.Unlock()
		}
	}
}

// Find returns the store's row, or nil.
func (t *Table) Find(store string) *Row {
	t.refresh()
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.stores[store]; e != nil {
		return e.shown.row
	}
	return nil
}

// All yields the rows of the stores that exist, each once, in no useful order.
func (t *Table) All() iter.Seq[*Row] {
	return func(yield func(*Row) bool) {
		for _, r := range t.WithDropped() {
			if !r.Dropped && !yield(r) {
				return
			}
		}
	}
}

// WithDropped is All with the rows of deleted stores.
func (t *Table) WithDropped() []*Row {
	t.refresh()
	return slices.Collect(t.snapshot(&t.shown).Values())
}

// snapshot returns a copy of the rows. It is cheap, because the B-tree is copy-on-write.
func (t *Table) snapshot(o *order) *order {
	t.mu.Lock()
	defer t.mu.Unlock()
	return o.Clone()
}

// Query asks for the rows that have changed.
type Query struct {
	After  Mark            // if it belongs to another table, all rows are returned
	Wanted func(*Row) bool // nil selects all rows
	Weight func(*Row) int  // how much a row counts against Limit; if nil, each counts as 1
	Limit  int

	own bool // selects the rows of this node's replicas, not those that clients see
}

// Page is the rows that have changed after a mark.
type Page struct {
	Rows  []*Row `json:"rows"`
	Next  Mark   `json:"next"`
	End   bool   `json:"end"`
	Whole bool   `json:"-"` // the page begins at the table's first row
}

// Mark returns this table's mark of the change with the number.
func (t *Table) Mark(change uint64) Mark { return Mark{t.id, change} }

// Knows reports whether the mark belongs to this table.
func (t *Table) Knows(m Mark) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return m.Table == t.id && m.Change <= t.last
}

// Since returns the wanted rows that have changed after the mark.
func (t *Table) Since(q Query) Page {
	t.refresh()
	p := Page{Next: q.After, End: true}
	if !t.Knows(q.After) {
		p.Next, p.Whole = Mark{Table: t.id}, true
	}
	room, rows := q.Limit, &t.shown
	if q.own {
		rows = &t.own
	}
	for change, r := range t.snapshot(rows).Ascend(p.Next.Change + 1) {
		if q.Wanted == nil || q.Wanted(r) {
			if room <= 0 {
				p.End = false
				break
			}
			p.Rows, room = append(p.Rows, r), room-1
			if q.Weight != nil {
				room -= q.Weight(r) - 1
			}
		}
		p.Next.Change = change
	}
	return p
}
