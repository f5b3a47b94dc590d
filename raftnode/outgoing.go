package raftnode

import "slices"

// votes reports whether this replica has a vote in the newest configuration in its log.
func (g *Group) votes() bool { return slices.Contains(g.Members(), g.node.ServerID()) }

// strandedOutgoing reports whether this replica was demoted by an entry that the other members do not have.
// They may still need its vote, which it refuses because their logs are shorter. So it has to campaign itself
// (Ongaro 2014, §4.2.2). See DESIGN.md, "Who campaigns".
func (g *Group) strandedOutgoing(answers []replicaStatus) bool {
	self, newest := g.node.ServerID(), g.members.current()
	if slices.Contains(newest.voters, self) || newest.index <= g.raft.CommitIndex() {
		return false
	}
	earlier, known := g.members.asOf(newest.index - 1)
	return known && slices.Contains(earlier.voters, self) &&
		majorityLacks(newest.voters, answers, g.entryTerm(newest.index), newest.index)
}

// majorityLacks reports whether a majority of the voters has answered, and all of their logs end before the
// given entry.
func majorityLacks(voters []string, answers []replicaStatus, term, index uint64) bool {
	behind := 0
	for _, a := range answers {
		if !a.open || !slices.Contains(voters, a.member) {
			continue
		}
		if a.compareLog(replicaStatus{lastTerm: term, lastIndex: index}) >= 0 {
			return false
		}
		behind++
	}
	return behind >= majority(len(voters))
}
