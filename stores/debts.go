package stores

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/stores/delivery"
)

// UnackedErasure identifies the follower with the oldest unacknowledged erasure in a store.
type Debt struct {
	Store        string    `json:"store"`
	Subscription string    `json:"subscription"`
	Since        time.Time `json:"since"`
}

const (
	maxDebts      = 20 // the most that a node reports
	debtsEvery    = 5 * time.Second
	confirmWithin = 3 * time.Second
	// unackedHolds is how long a confirmed UnackedErasure is still reported while no majority reconfirms it.
	debtHolds = 30 * time.Second
)

// unackedErasures finds the oldest unacknowledged erasures in the node's stores, for an alert. Every replica
// reports them, so the alert survives the loss of a leader. A replica that lags or has an outdated sleep
// record may miss an acknowledgement, so a majority must confirm each result. Confirming wakes no store.
type debts struct {
	m         *Manager
	confirmed map[string]confirmedDebt // by store; only run uses it
	oldest    atomic.Pointer[[]Debt]
}

type confirmedDebt struct {
	Debt
	at time.Time
}

// UnackedErasures returns the oldest unacknowledged erasures as of a few seconds ago, at most one per store.
func (m *Manager) Debts() []Debt {
	if list := m.debts.oldest.Load(); list != nil {
		return *list
	}
	return nil
}

// run keeps the list up to date until the manager closes.
func (d *debts) run() {
	for watch.Pause(d.m.ctx, debtsEvery) == nil {
		d.update()
	}
}

func (d *debts) update() {
	stores := d.suspects()
	ctx, cancel := context.WithTimeout(d.m.ctx, confirmWithin)
	defer cancel()
	found := make([]confirmedDebt, len(stores))
	var wg sync.WaitGroup
	for i, store := range stores {
		wg.Go(func() { // ends with ctx
			if debt, sure := d.confirm(ctx, store); sure {
				found[i] = confirmedDebt{debt, time.Now()}
			} else if last := d.confirmed[store]; time.Since(last.at) < debtHolds {
				found[i] = last
			}
		})
	}
	wg.Wait()
	var oldest oldestDebts
	for _, c := range found {
		oldest.add(c.Debt)
	}
	d.confirmed = make(map[string]confirmedDebt, len(oldest))
	for _, c := range found {
		if slices.Contains(oldest, c.Debt) {
			d.confirmed[c.Store] = c
		}
	}
	d.oldest.Store((*[]Debt)(&oldest))
}

// suspects returns the stores with the oldest unacknowledged erasures, as far as this node knows. It adds the
// stores from the last update, which it would otherwise miss while they are falling asleep.
func (d *debts) suspects() (stores []string) {
	var oldest oldestDebts
	d.m.mu.Lock()
	for _, debt := range d.m.tally.debts {
		oldest.add(debt)
	}
	d.m.mu.Unlock()
	for _, s := range d.m.All() {
		debt, _ := s.debt() // a state that cannot be read is reported as a damaged replica
		oldest.add(debt)
	}
	for _, debt := range slices.Concat(oldest, d.m.Debts()) {
		stores = append(stores, debt.Store)
	}
	slices.Sort(stores)
	return slices.Compact(stores)
}

// confirm returns the store's oldest unacknowledged erasure (the zero value if there is none), and whether a
// majority has confirmed that result.
func (d *debts) confirm(ctx context.Context, store string) (_ Debt, sure bool) {
	if n := d.m.notes.noteOf(store); n != nil {
		return debtOf(store, n.Backlogs), d.m.cfg.Node.StillAsleep(ctx, n.spec.Group(), n.Note)
	}
	s, open := d.m.Get(store)
	if !open || s.Asleep() || s.Catchup(ctx, api.ReadOptions{}) != nil {
		return Debt{}, false
	}
	debt, err := s.debt()
	return debt, err == nil
}

func (s *Store) debt() (Debt, error) {
	name, since, err := s.Machine.LongestOwing()
	if name == "" || err != nil {
		return Debt{}, err
	}
	return Debt{s.Name(), name, since}, nil
}

// unackedErasureOf returns the oldest unacknowledged erasure in a sleep record's backlogs, or the zero value.
func debtOf(store string, backlogs []delivery.Backlog) (debt Debt) {
	for _, b := range backlogs {
		if b.OwedSince != 0 && (debt.Since.IsZero() || b.OwedSince < debt.Since.UnixMicro()) {
			debt = Debt{store, b.Subscription, time.UnixMicro(b.OwedSince).UTC()}
		}
	}
	return debt
}

// oldestUnacked keeps at most maxUnacked entries, oldest first.
type oldestDebts []Debt

// add ignores the zero value.
func (o *oldestDebts) add(debt Debt) {
	if debt.Since.IsZero() || len(*o) == maxDebts && compareDebts(debt, (*o)[maxDebts-1]) >= 0 {
		return
	}
	i, _ := slices.BinarySearchFunc(*o, debt, compareDebts)
	*o = slices.Insert((*o)[:min(len(*o), maxDebts-1)], i, debt)
}

func compareDebts(a, b Debt) int {
	return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Store, b.Store))
}
