package stores

import (
	"cmp"
	"maps"
	"slices"
	"unique"

	"github.com/quorate/quorate/stores/delivery"
)

// Sum counts what replicas hold. Subscriptions count at the node that led their store last.
type Sum struct{ Events, DiskBytes, Subscriptions, Lag, Parked int64 }

func (s *Sum) add(o Sum, times int64) {
	s.Events += times * o.Events
	s.DiskBytes += times * o.DiskBytes
	s.Subscriptions += times * o.Subscriptions
	s.Lag += times * o.Lag
	s.Parked += times * o.Parked
}

// Sleeper is a store as it was when it fell asleep.
type Sleeper struct {
	Name string
	Sum
	Backlogs []delivery.Backlog // at the node that led it last, or in its place at the first voter that is up
	tellers  []string           // those nodes
}

// maxSleepers is how many a tally names at least, and half of how many at most.
const maxSleepers = 1000

// tally keeps what metrics say of sleeping stores: parked events and lag must not go out of sight
// with their store. The table's mu guards it.
type tally struct {
	self  string
	all   Sum
	named map[*slot]Sleeper // those with the most parked events, then the most lag

	voters map[*slot]unique.Handle[string] // those that Holdings.Voters lists, with their keys
}

func newTally(self string) tally {
	return tally{self: self, named: map[*slot]Sleeper{}, voters: map[*slot]unique.Handle[string]{}}
}

func (t *tally) add(sl *slot, n *note) {
	t.all.add(sl.sum, -1)
	sum := Sum{Events: int64(n.Position), DiskBytes: n.Bytes, Subscriptions: int64(len(n.Backlogs))}
	for _, b := range n.Backlogs {
		sum.add(Sum{Lag: int64(b.Lag), Parked: int64(b.Parked)}, 1)
	}
	t.named[sl] = Sleeper{n.spec.Name, sum, n.Backlogs, append([]string{n.Leader}, n.Voters...)}
	if n.Leader != t.self {
		sum = Sum{Events: sum.Events, DiskBytes: sum.DiskBytes}
	}
	t.all.add(sum, 1)
	sl.sum = sum
	if len(t.named) < 2*maxSleepers {
		return
	}
	type rank struct {
		slot *slot
		Sum
	}
	ranks := make([]rank, 0, len(t.named))
	for sl, s := range t.named {
		ranks = append(ranks, rank{sl, s.Sum})
	}
	slices.SortFunc(ranks, func(a, b rank) int { return cmp.Or(cmp.Compare(b.Parked, a.Parked), cmp.Compare(b.Lag, a.Lag)) })
	for _, r := range ranks[maxSleepers:] {
		delete(t.named, r.slot)
	}
}

func (t *tally) setVoters(sl *slot, key string) {
	if delete(t.voters, sl); key != "" {
		t.voters[sl] = unique.Make(key)
	}
}

func (t *tally) remove(sl *slot) {
	t.all.add(sl.sum, -1)
	sl.sum = Sum{}
	delete(t.named, sl)
	delete(t.voters, sl)
}

// Sleepers returns what all replicas hold that sleep, and a bounded number of them by name.
func (m *Manager) Sleepers() (Sum, []Sleeper) {
	m.mu.Lock()
	all, named := m.tally.all, slices.Collect(maps.Values(m.tally.named))
	m.mu.Unlock()
	for i, s := range named {
		if first := slices.IndexFunc(s.tellers, m.cfg.Node.Reaches); first < 0 || s.tellers[first] != m.tally.self {
			named[i].Backlogs = nil
		}
	}
	return all, named
}
