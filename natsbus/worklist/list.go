package worklist

import (
	"math"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/stores/heads"
)

const (
	// A store whose events are in flight or delayed is polled, because those states end without a change of its
	// head. The pause doubles each time, as does that after a failure.
	firstPoll, longestPoll   = 100 * time.Millisecond, 5 * time.Second
	firstRetry, longestRetry = 250 * time.Millisecond, 30 * time.Second
	// retryGap is added to a failing store's pause for each stuck store, which bounds the rate of all retries.
	retryGap = 50 * time.Millisecond
	// stuckAfter is how long a store may fail with errors that can pass, as in an election, before it is stuck.
	stuckAfter = 10 * time.Second
)

// Config is what a List needs.
type Config struct {
	Table        *heads.Table
	Subscription string
	Erasures     bool
	Wanted       func(store string) bool
	// Visible reports whether a store counts in Status.Lag. Its answer for a store never changes.
	Visible func(store string) bool
	// Unsure reports the rows that may be stale when the list is built. Their stores are asked.
	Unsure func(*heads.Row) bool
	// Erased returns the stores whose erasure is to be delivered, among those that were erased after a position
	// of the configuration. It also returns the present position, and a channel that is closed when that changes.
	Erased func(after uint64) (stores []string, position uint64, changed <-chan struct{})
}

// List tracks the work of one subscription in the stores of a pattern. Its methods may be called concurrently.
type List struct {
	cfg  Config
	news watch.Signal // see follow

	refreshing sync.Mutex // guards mark and position; taken before mu
	mark       heads.Mark
	position   uint64

	mu       sync.Mutex // guards what follows, the stores and the rounds
	stores   map[string]*store
	schedule schedule
	visits   int
	status   Status
	stuck    map[string]*api.Error
	untold   []string // stuck stores that no reply has named yet
	changed  watch.Signal
	fetches  int
	unwatch  func() // set while there are fetches
}

// follow has the table's changes that concern the list signalled in news, until the last fetch has called stop.
func (l *List) follow() (stop func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.fetches++
	if l.fetches == 1 {
		l.unwatch = l.cfg.Table.Watch(l.wants, l.news.Notify)
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.fetches--
		if l.fetches == 0 {
			l.unwatch()
		}
	}
}

func (l *List) wants(r *heads.Row) bool { return l.cfg.Wanted(r.Store) }

// store is what a list knows of one store.
type store struct {
	name string
	row  *heads.Row // nil if the store does not exist
	lag  uint64     // its share of Status.Lag
	place

	visited  *heads.Row // the row at the last visit; nil if that left more to fetch
	last     time.Time  // when that visit ended
	pause    time.Duration
	patience time.Duration // how long a fetch waits for a visit, if that is more than usual
	failing  time.Time     // since when its visits fail; zero if the last one has succeeded
	ask      bool          // it must be visited, whatever its row says
	erased   bool          // the erasure of a store of this name is to be delivered
	erasures int           // counts such erasures, so that a visit does not settle one that came after it
	behind   bool          // see api.FetchResponse.Behind
	busy     bool
}

// Status is as in api.FetchResponse.
type Status struct {
	Stores, Behind, Stuck int
	Lag                   uint64
}

// New returns a list, which is built by its first fetch.
func New(cfg Config) *List {
	return &List{cfg: cfg, stores: map[string]*store{}, stuck: map[string]*api.Error{}, schedule: newSchedule()}
}

// refresh takes in the changes of the table and the new erasures. The result is closed at the next erasure.
func (l *List) refresh() (erasures <-chan struct{}) {
	l.refreshing.Lock()
	defer l.refreshing.Unlock()
	page := l.cfg.Table.Since(heads.Query{After: l.mark, Limit: math.MaxInt, Wanted: l.wants})
	var erased []string
	l.mark = page.Next
	if l.cfg.Erasures {
		erased, l.position, erasures = l.cfg.Erased(l.position)
	}
	unsure := map[*heads.Row]bool{}
	for _, row := range page.Rows {
		if row.Unsure || page.Whole && !row.Dropped && l.cfg.Unsure(row) {
			unsure[row] = true
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for _, name := range erased {
		st := l.find(name)
		st.erased, st.erasures, st.visited, st.pause = true, st.erasures+1, nil, 0
		l.plan(st, now, page.Whole)
	}
	for _, row := range page.Rows {
		st := l.find(row.Store)
		l.setRow(st, row)
		st.ask = st.ask || unsure[row]
		l.plan(st, now, page.Whole)
	}
	return erasures
}

func (l *List) find(name string) *store {
	if l.stores[name] == nil {
		l.stores[name] = &store{name: name}
	}
	return l.stores[name]
}

func (l *List) setRow(st *store, row *heads.Row) {
	if st.row != nil {
		l.status.Stores--
	}
	l.status.Lag -= st.lag
	st.row, st.lag, st.pause = nil, 0, 0
	if !row.Dropped {
		st.row = row
		l.status.Stores++
	}
	if !row.Dropped && l.cfg.Visible(st.name) {
		st.lag = l.lag(row)
		l.status.Lag += st.lag
	}
}

func (l *List) lag(row *heads.Row) uint64 {
	if b := row.Backlog(l.cfg.Subscription); b != nil {
		return b.Lag
	}
	return row.Position
}

// work reports whether a visit may get something now. If not, due is when one may, or the zero time.
func (l *List) work(st *store, now time.Time) (has bool, due time.Time) {
	if st.erased || st.row == nil || st.row.Restoring {
		return st.erased, due
	}
	b := st.row.Backlog(l.cfg.Subscription)
	if b == nil {
		return st.ask || st.row.Position > 0, due
	}
	if b.NextDue != 0 {
		due = time.UnixMicro(b.NextDue)
	}
	owes, overdue := l.cfg.Erasures && (b.Owes || !b.Follows), b.NextDue != 0 && !due.After(now)
	return st.ask || b.Pending || b.View || owes || overdue, due
}

// plan schedules the store's next visit. backlog marks work that was there when the list was built.
func (l *List) plan(st *store, now time.Time, backlog bool) {
	if st.busy {
		return
	}
	has, due := l.work(st, now)
	at := now
	switch {
	case !has:
		at = due
		l.recovers(st)
	case !st.failing.IsZero():
		at = st.last.Add(max(st.pause, firstRetry))
		if st.pause > firstRetry {
			at = at.Add(time.Duration(len(l.stuck)) * retryGap)
		}
	case st.visited == st.row && st.pause > 0:
		at = st.last.Add(st.pause)
		if due.After(st.last) && due.Before(at) {
			at = due
		}
	}
	l.setBehind(st, has && (st.behind || backlog))
	l.schedule.put(st, at, now)
	if st.row == nil && !has {
		delete(l.stores, st.name)
	}
}

func (l *List) setBehind(st *store, behind bool) {
	switch {
	case behind && !st.behind:
		l.status.Behind++
	case st.behind && !behind:
		l.status.Behind--
	}
	st.behind = behind
}

// fails records a failed visit.
func (l *List) fails(st *store, err *api.Error, now time.Time) {
	if st.failing.IsZero() {
		st.failing = now
	}
	st.pause = min(max(2*st.pause, firstRetry), longestRetry)
	if err.Retryable() && now.Sub(st.failing) < stuckAfter {
		return
	}
	if l.stuck[st.name] == nil {
		l.untold = append(l.untold, st.name)
	}
	l.stuck[st.name] = err
	l.setBehind(st, false)
}

func (l *List) recovers(st *store) {
	st.failing = time.Time{}
	delete(l.stuck, st.name)
}

// Nudge has the store visited soon, if it has work: an ack or a nack may have made an event available.
func (l *List) Nudge(name string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if st := l.stores[name]; st != nil && st.failing.IsZero() {
		st.visited, st.pause = nil, 0
		l.plan(st, time.Now(), false)
		l.changed.Notify()
	}
}

// Size returns how many stores the list has.
func (l *List) Size() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.stores)
}

// Stuck returns how many stores are stuck.
func (l *List) Stuck() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.stuck)
}

// Report returns the status and some of the stuck stores, beginning with those that it has not named yet.
func (l *List) Report() (Status, []api.StoreFailure) {
	l.mu.Lock()
	defer l.mu.Unlock()
	var list []api.StoreFailure
	named := map[string]bool{}
	name := func(store string) {
		if err := l.stuck[store]; err != nil && !named[store] {
			list, named[store] = append(list, api.StoreFailure{Store: store, Error: err}), true
		}
	}
	for ; len(l.untold) > 0 && len(list) < api.MaxStuckStores; l.untold = l.untold[1:] {
		name(l.untold[0])
	}
	for store := range l.stuck {
		if len(list) == api.MaxStuckStores {
			break
		}
		name(store)
	}
	l.status.Stuck = len(l.stuck)
	return l.status, list
}
