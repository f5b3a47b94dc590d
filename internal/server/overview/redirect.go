package overview

import (
	"context"
	"maps"
	"slices"
	"time"
)

const (
	// MostRefused bounds Facts.Refused.
	MostRefused = 256
	// redirectAfter is how long a node may lack room before its replicas go elsewhere. It deletes
	// replicas that have moved away in the meantime, and that may be enough.
	redirectAfter = 20 * time.Second
	// refusalHolds is how long a store is not sent back to a node that had no room for it. Once the store is
	// gone, the node reports room again, so a store that fits nowhere would otherwise move in circles
	// forever.
	refusalHolds = time.Hour
)

// refusal names the nodes that had no room for a store.
type refusal struct {
	nodes []string
	last  time.Time
}

// redirect assigns replicas to other nodes if their target nodes have no room for them. This completes a move
// or a replacement that has begun, so the conditions that delay new moves do not apply.
func (m *mover) redirect(ctx context.Context) {
	for node, stores := range m.overdue() {
		for _, store := range stores {
			r, ok := m.s.cfg.Record(store)
			if !ok || ctx.Err() != nil {
				continue
			}
			holders, canCopy := m.s.oldHolders(store, r.ID)
			if !canCopy {
				continue
			}
			m.w.mu.Lock()
			refused := append(slices.Clone(m.refused[r.ID].nodes), node)
			m.w.mu.Unlock()
			began := time.Now()
			if !m.s.cfg.Placer.Redirect(ctx, store, node, holders, refused) {
				continue
			}
			m.s.cfg.Logger.Info("a replica that has no room goes to another node", "store", store, "node", node)
			m.w.mu.Lock()
			m.refused[r.ID] = refusal{refused, m.s.cfg.Now()}
			m.w.mu.Unlock()
			m.written = m.s.cfg.Version()
			rest(ctx, began)
		}
	}
}

// overdue returns, by node, the stores for which the node has no room, if it has lacked room for long enough.
// It also forgets old refusals.
func (m *mover) overdue() map[string][]string {
	now, nodes := m.s.cfg.Now(), Voters(m.s.cfg.Nodes())
	m.w.mu.Lock()
	defer m.w.mu.Unlock()
	maps.DeleteFunc(m.refused, func(_ uint64, r refusal) bool { return now.Sub(r.last) >= refusalHolds })
	stores, lacking := make(map[string][]string), make(map[string]time.Time)
	for _, n := range nodes {
		reported := m.w.nodes[n.Name]
		if !n.Up || reported == nil || len(reported.facts.Refused) == 0 {
			continue
		}
		since, known := m.lacking[n.Name]
		if !known {
			since = now
		}
		lacking[n.Name] = since
		if now.Sub(since) >= redirectAfter {
			stores[n.Name] = reported.facts.Refused
		}
	}
	m.lacking = lacking
	return stores
}

// oldHolders returns nodes that are up and have a sound replica of the store, including all such nodes from
// which it is moving away. canCopy is false if the store has no majority.
func (s *Service) oldHolders(store string, id uint64) (holders []string, canCopy bool) {
	nodes := Voters(s.cfg.Nodes())
	s.census.mu.Lock()
	defer s.census.mu.Unlock()
	for _, n := range nodes {
		has := s.census.inventories[n.ServerID]
		if !n.Up || has == nil {
			continue
		}
		for _, ids := range has.Voters {
			if includes(ids, id) {
				holders = append(holders, n.Name)
			}
		}
	}
	return holders, !includes(s.census.found.NoMajority, store)
}

// staying returns which stores a plan must leave alone: those in transit, and those that were redirected.
func (m *mover) staying(t transit) func(id uint64) bool {
	m.w.mu.Lock()
	refused := maps.Clone(m.refused)
	m.w.mu.Unlock()
	return func(id uint64) bool { return t.stays(id) || len(refused[id].nodes) > 0 }
}
