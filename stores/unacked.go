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
type UnackedErasure struct {
	Store        string    `json:"store"`
	Subscription string    `json:"subscription"`
	Since        time.Time `json:"since"`
}

const (
	maxUnacked    = 20 // the most unacknowledged erasures that a node reports
	unackedEvery  = 5 * time.Second
	confirmWithin = 3 * time.Second
	// unackedHolds is how long a confirmed UnackedErasure is still reported while no majority reconfirms it.
	unackedHolds = 30 * time.Second
)

// unackedErasures finds the oldest unacknowledged erasures in the node's stores, for an alert. Every replica
// reports them, so the alert survives the loss of a leader. A replica that lags or has an outdated sleep
// record may miss an acknowledgement, so a majority must confirm each result. Confirming wakes no store.
type unackedErasures struct {
	m         *Manager
	confirmed map[string]confirmedUnacked // by store; only run uses it
	oldest    atomic.Pointer[[]UnackedErasure]
}

type confirmedUnacked struct {
	UnackedErasure
	at time.Time
}

// UnackedErasures returns the oldest unacknowledged erasures as of a few seconds ago, at most one per store.
func (m *Manager) UnackedErasures() []UnackedErasure {
	if list := m.unacked.oldest.Load(); list != nil {
		return *list
	}
	return nil
}

// run keeps the list up to date until the manager closes.
func (d *unackedErasures) run() {
	for watch.Pause(d.m.ctx, unackedEvery) == nil {
		d.update()
	}
}

func (d *unackedErasures) update() {
	stores := d.suspects()
	ctx, cancel := context.WithTimeout(d.m.ctx, confirmWithin)
	defer cancel()
	found := make([]confirmedUnacked, len(stores))
	var wg sync.WaitGroup
	for i, store := range stores {
		wg.Go(func() { // ends with ctx
			if erasure, sure := d.confirm(ctx, store); sure {
				found[i] = confirmedUnacked{erasure, time.Now()}
			} else if last := d.confirmed[store]; time.Since(last.at) < unackedHolds {
				found[i] = last
			}
		})
	}
	wg.Wait()
	var oldest oldestUnacked
	for _, c := range found {
		oldest.add(c.UnackedErasure)
	}
	d.confirmed = make(map[string]confirmedUnacked, len(oldest))
	for _, c := range found {
		if slices.Contains(oldest, c.UnackedErasure) {
			d.confirmed[c.Store] = c
		}
	}
	d.oldest.Store((*[]UnackedErasure)(&oldest))
}

// suspects returns the stores with the oldest unacknowledged erasures, as far as this node knows. It adds the
// stores from the last update, which it would otherwise miss while they are falling asleep.
func (d *unackedErasures) suspects() (stores []string) {
	var oldest oldestUnacked
	d.m.mu.Lock()
	for _, erasure := range d.m.tally.unacked {
		oldest.add(erasure)
	}
	d.m.mu.Unlock()
	for _, s := range d.m.All() {
		erasure, _ := s.unackedErasure() // a state that cannot be read is reported as a damaged replica
		oldest.add(erasure)
	}
	for _, erasure := range slices.Concat(oldest, d.m.UnackedErasures()) {
		stores = append(stores, erasure.Store)
	}
	slices.Sort(stores)
	return slices.Compact(stores)
}

// confirm returns the store's oldest unacknowledged erasure (the zero value if there is none), and whether a
// majority has confirmed that result.
func (d *unackedErasures) confirm(ctx context.Context, store string) (_ UnackedErasure, sure bool) {
	if n := d.m.sleepRecords.byName(store); n != nil {
		return unackedErasureOf(store, n.Backlogs), d.m.cfg.Node.StillAsleep(ctx, n.spec.Group(), n.SleepRecord)
	}
	s, open := d.m.Get(store)
	if !open || s.Asleep() || s.Catchup(ctx, api.ReadOptions{}) != nil {
		return UnackedErasure{}, false
	}
	erasure, err := s.unackedErasure()
	return erasure, err == nil
}

func (s *Store) unackedErasure() (UnackedErasure, error) {
	name, since, err := s.Machine.LongestOwing()
	if name == "" || err != nil {
		return UnackedErasure{}, err
	}
	return UnackedErasure{s.Name(), name, since}, nil
}

// unackedErasureOf returns the oldest unacknowledged erasure in a sleep record's backlogs, or the zero value.
func unackedErasureOf(store string, backlogs []delivery.Backlog) (erasure UnackedErasure) {
	for _, b := range backlogs {
		if b.OwedSince != 0 && (erasure.Since.IsZero() || b.OwedSince < erasure.Since.UnixMicro()) {
			erasure = UnackedErasure{store, b.Subscription, time.UnixMicro(b.OwedSince).UTC()}
		}
	}
	return erasure
}

// oldestUnacked keeps at most maxUnacked entries, oldest first.
type oldestUnacked []UnackedErasure

// add ignores the zero value.
func (o *oldestUnacked) add(erasure UnackedErasure) {
	if erasure.Since.IsZero() || len(*o) == maxUnacked && compareUnacked(erasure, (*o)[maxUnacked-1]) >= 0 {
		return
	}
	i, _ := slices.BinarySearchFunc(*o, erasure, compareUnacked)
	*o = slices.Insert((*o)[:min(len(*o), maxUnacked-1)], i, erasure)
}

func compareUnacked(a, b UnackedErasure) int {
	return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Store, b.Store))
}
