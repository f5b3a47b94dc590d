package raftnode

import "time"

// stallLimit leaves time for the news of a full or dead node, after which followers may take an entry
// that they have refused.
const stallLimit = 4 * time.Second

// Stalls finds leaders whose entries a majority has no room for. The followers still answer, so such
// a leader would keep its callers waiting for ever. It is for use by one goroutine.
type Stalls struct {
	Node *Node

	known map[*Group]stall
}

type stall struct {
	commit uint64
	since  time.Time
}

// Check has the leaders step down that have been stalled for stallLimit, which answers their callers.
// One that is elected again does not serve until it can commit. Call it every few seconds.
func (s *Stalls) Check() {
	now, stalled := time.Now(), make(map[*Group]stall)
	for _, g := range s.Node.openGroups() {
		commit := g.raft.CommitIndex()
		if commit >= g.raft.LastIndex() || g.Leadership().Role != Serving || len(g.Members()) < 2 || !g.outOfRoom() {
			continue
		}
		st, known := s.known[g]
		if !known || st.commit != commit {
			st = stall{commit, now}
		}
		stalled[g] = st
		if now.Sub(st.since) >= stallLimit {
			g.aside(func() { g.stepDown("no_room") })
		}
	}
	s.known = stalled
}
