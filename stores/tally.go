package stores

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"unique"

	"github.com/quorate/quorate/stores/delivery"
)

// Sum counts what replicas hold.
type Sum struct{ Events, DiskBytes, Subscriptions, Lag, Parked, Failing int64 }

// Sleeper is a store as it was when it fell asleep.
type Sleeper struct {
	Name     string
	ID, Term uint64
	Sum
	Backlogs []delivery.Backlog
}

// A tally keeps details of between maxSleepers and 2*maxSleepers sleeping stores, if that many sleep.
const maxSleepers = 1000

// tally keeps the figures of sleeping stores for metrics and alerts, so that subscription backlogs stay
// visible while their store sleeps. The table's mu guards it.
type tally struct {
	named   map[*slot]Sleeper        // ranked by unacknowledged erasures, parked events, failing events, lag
	unacked map[*slot]UnackedErasure // for every store that has an unacknowledged erasure

	noSleepRecord map[*slot]bool                  // slots without a sleep record; see Manager.Standing
	voters        map[*slot]unique.Handle[string] // the slots that Holdings.Voters lists, with their keys in it
}

func newTally() tally {
	return tally{
		named:         map[*slot]Sleeper{},
		unacked:       map[*slot]UnackedErasure{},
		noSleepRecord: map[*slot]bool{},
		voters:        map[*slot]unique.Handle[string]{},
	}
}

func (t *tally) add(sl *slot, n *sleepRecord) {
	sl.sum = Sum{Events: int64(n.Position), DiskBytes: n.Bytes, Subscriptions: int64(len(n.Backlogs))}
	for _, b := range n.Backlogs {
		sl.sum.Lag += int64(b.Lag)
		sl.sum.Parked += int64(b.Parked)
		sl.sum.Failing += int64(b.Failing)
	}
	delete(t.noSleepRecord, sl)
	delete(t.unacked, sl)
	if erasure := unackedErasureOf(n.spec.Name, n.Backlogs); erasure != (UnackedErasure{}) {
		t.unacked[sl] = erasure
	}
	t.named[sl] = Sleeper{n.spec.Name, n.spec.ID, n.Term, sl.sum, n.Backlogs}
	if len(t.named) < 2*maxSleepers {
		return
	}
	type rank struct {
		slot      *slot
		owedSince int64
		Sum
	}
	ranks := make([]rank, 0, len(t.named))
	for sl, s := range t.named {
		r := rank{sl, math.MaxInt64, s.Sum}
		if erasure, owes := t.unacked[sl]; owes {
			r.owedSince = erasure.Since.UnixMicro()
		}
		ranks = append(ranks, r)
	}
	slices.SortFunc(ranks, func(a, b rank) int {
		return cmp.Or(cmp.Compare(a.owedSince, b.owedSince), cmp.Compare(b.Parked, a.Parked),
			cmp.Compare(b.Failing, a.Failing), cmp.Compare(b.Lag, a.Lag))
	})
	for _, r := range ranks[maxSleepers:] {
		delete(t.named, r.slot)
	}
}

func (t *tally) setVoters(sl *slot, key string) {
	delete(t.voters, sl)
	if key != "" {
		t.voters[sl] = unique.Make(key)
	}
}

func (t *tally) remove(sl *slot) {
	sl.sum = Sum{}
	delete(t.named, sl)
	delete(t.noSleepRecord, sl)
	delete(t.unacked, sl)
	delete(t.voters, sl)
}

// Sleepers calls each with the Spec.ID and the Sum of every sleeping replica, and returns details of a
// bounded number of them. each must be quick, and must not call the manager.
func (m *Manager) Sleepers(each func(id uint64, sum Sum)) []Sleeper {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, sl := range m.byID {
		if sl.sleeps() {
			each(id, sl.sum)
		}
	}
	return slices.Collect(maps.Values(m.tally.named))
}
