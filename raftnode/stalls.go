package raftnode

import "time"

// stallLimit leaves time for followers to learn that a node is full or dead, after which they may accept an
// entry that they had refused.
const stallLimit = 4 * time.Second

// Stalls finds leaders that cannot commit because a majority has no disk space for their entries. The
// followers still answer, so such a leader would keep its callers waiting forever. It is not safe for
// concurrent use.
type Stalls struct {
	Node *Node

	known map[*Group]stall
}

type stall struct {
	commit uint64
	since  time.Time
}

// Check makes leaders that have been stalled for stallLimit step down, which answers their callers. If such a
// leader is reelected, it does not serve until it can commit. Call Check every few seconds.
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
