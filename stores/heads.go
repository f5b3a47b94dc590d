package stores

import (
	"cmp"
	"errors"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/heads"
	"github.com/quorate/quorate/stores/replica"
)

// headSource adapts an open replica to heads.Source.
type headSource struct{ *Store }

// touchHead is called whenever the replica has applied entries or written to its file. All but the
// first call since the row was last read cost one atomic load.
func (s *Store) touchHead() {
	if !s.headOutdated.Load() && !s.headOutdated.Swap(true) && s.Name() != api.ConfigStore {
		s.heads.Touch(headSource{s})
	}
}

func (s headSource) Row() (heads.Row, bool) {
	s.headOutdated.Store(false)
	return s.HeadRow()
}

// HeadRow returns the replica's row as it is now. It reports false if the replica is closed.
func (s *Store) HeadRow() (heads.Row, bool) {
	if s.silent.Load() { // a replica that is still being copied reports no head
		return heads.Row{Store: s.Name(), Incarnation: s.Spec().Incarnation}, true
	}
	g, err := s.Machine.Glance(s.Stamp())
	row := heads.Row{
		Store: s.Name(), Incarnation: s.Spec().Incarnation, Applied: g.Applied, Position: g.Position,
		Erasures: g.Erasures, Bytes: g.Bytes, Written: g.Written, Restoring: g.Restoring, History: g.History,
	}
	if err != nil { // an earlier row must not be mistaken for the current one
		row.Applied, row.Position, row.Unsure = s.Applied(), s.Machine.LastPosition(), true
	}
	for _, b := range g.Backlogs {
		row.Backlogs = append(row.Backlogs, heads.Backlog{
			Name: b.Name, Lag: g.Position - min(b.Floor, g.Position), Parked: b.Parked, Failing: b.Failing,
			Oldest: b.Oldest, NextDue: b.NextDue, Pending: !b.View && (b.Floor < g.Position || b.Replayed),
			Follows: b.Follows, Owes: !b.OwedSince.IsZero(), View: b.View,
		})
	}
	return row, !errors.Is(err, fsm.ErrClosed)
}

// row returns the sleeping store's row for the table of heads.
func (n *sleepRecord) row() heads.Row {
	row := heads.Row{
		Store: n.spec.Name, Incarnation: n.spec.Incarnation, Applied: n.Applied,
		Position: n.Position, Erasures: n.Erasures, Bytes: cmp.Or(n.Used, n.Bytes), Written: n.Written,
		Restoring: n.Restoring, History: n.History,
	}
	for _, b := range n.Backlogs {
		rest, drained := n.Drained[b.Subscription]
		row.Backlogs = append(row.Backlogs, heads.Backlog{
			Name: b.Subscription, Lag: b.Lag, Parked: b.Parked, Failing: b.Failing, Oldest: b.Oldest,
			NextDue: rest.Until, Pending: !b.View && !drained, Follows: b.Follows, Owes: b.OwedSince != 0, View: b.View,
		})
	}
	return row
}

// raiseHeads gives every store a row in the table of heads, even if this node has no replica of it. It marks
// the rows of deleted stores as dropped.
func (m *Manager) raiseHeads(stores []replica.Spec, dropped []*slot) {
	for _, spec := range stores {
		if spec.Name != api.ConfigStore {
			m.Heads.Raise(heads.Row{Store: spec.Name, Incarnation: spec.Incarnation})
		}
	}
	for _, sl := range dropped {
		m.Heads.Raise(heads.Row{Store: sl.spec.Name, Incarnation: sl.spec.Incarnation, Dropped: true})
	}
}

// Standing lists the replicas that have no sleep record, and whose heads may therefore change. It opens no
// replica.
func (m *Manager) Standing() (st heads.Standing) {
	m.mu.Lock()
	open := m.openInLocked(awake)
	for sl := range m.inLocked(closing, expected, joining, failed, damaged) {
		st.Other = append(st.Other, sl.spec.ID)
	}
	for sl := range m.tally.noSleepRecord {
		st.Other = append(st.Other, sl.spec.ID)
	}
	m.mu.Unlock()
	for _, s := range open {
		if s.Leadership().Role == raftnode.Serving {
			st.Led = append(st.Led, s.Spec().ID)
		} else if s.Name() != api.ConfigStore {
			st.Other = append(st.Other, s.Spec().ID)
		}
	}
	return st
}

// Named returns the set of the names of the stores with these IDs.
func (m *Manager) Named(ids map[uint64]bool) map[string]bool {
	names := make(map[string]bool, len(ids))
	m.mu.Lock()
	defer m.mu.Unlock()
	for id := range ids {
		if sl := m.byID[id]; sl != nil {
			names[sl.spec.Name] = true
		}
	}
	return names
}
