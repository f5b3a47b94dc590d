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
// with their store. The manager's mu guards it.
type tally struct {
	self  string
	all   Sum
	each  map[uint64]Sum     // by Spec.ID
	named map[uint64]Sleeper // the same; those with the most parked events, then the most lag

	voters map[uint64]unique.Handle[string] // the same; see Manager.noteVoters
}

func (t *tally) add(n *note) {
	id := n.spec.ID
	t.all.add(t.each[id], -1)
	sum := Sum{Events: int64(n.Position), DiskBytes: n.Bytes, Subscriptions: int64(len(n.Backlogs))}
	for _, b := range n.Backlogs {
		sum.add(Sum{Lag: int64(b.Lag), Parked: int64(b.Parked)}, 1)
	}
	t.named[id] = Sleeper{n.spec.Name, sum, n.Backlogs, append([]string{n.Leader}, n.Voters...)}
	if n.Leader != t.self {
		sum = Sum{Events: sum.Events, DiskBytes: sum.DiskBytes}
	}
	t.all.add(sum, 1)
	t.each[id] = sum
	if len(t.named) < 2*maxSleepers {
		return
	}
	type rank struct {
		id uint64
		Sum
	}
	ranks := make([]rank, 0, len(t.named))
	for id, s := range t.named {
		ranks = append(ranks, rank{id, s.Sum})
	}
	slices.SortFunc(ranks, func(a, b rank) int { return cmp.Or(cmp.Compare(b.Parked, a.Parked), cmp.Compare(b.Lag, a.Lag)) })
	for _, r := range ranks[maxSleepers:] {
		delete(t.named, r.id)
	}
}

func (t *tally) remove(id uint64) {
	t.all.add(t.each[id], -1)
	delete(t.each, id)
	delete(t.named, id)
	delete(t.voters, id)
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
