package raftnode

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

// TestOutgoingVoterHasTheBestLog: the leader of four members dies when the entry that demotes a replica has
// reached only that replica. The other two members need its vote, and their logs are too short to get it.
func TestOutgoingVoterHasTheBestLog(t *testing.T) {
	for name, takeVote := range map[changeKind]func(*raft.Raft, raft.ServerID){
		remove: func(r *raft.Raft, id raft.ServerID) { r.RemoveServer(id, 0, 0) },
		demote: func(r *raft.Raft, id raft.ServerID) { r.DemoteVoter(id, 0, 0) },
	} {
		t.Run(string(name), func(t *testing.T) {
			sideBySide(t)
			c := newCluster(t, 4).start()
			leader := c.allTake(t, "first")
			outgoing, staying := c.followers(leader)[0], c.followers(leader)[1:]
			for _, m := range staying {
				c.link(leader, m).dropEntries(true)
			}
			id, views := outgoing.identity.ServerID(), len(outgoing.seen())
			takeVote(leader.group.raft, raft.ServerID(id))
			eventually(t, "the replica has lost its vote", func() bool {
				return !slices.Contains(outgoing.group.Members(), id)
			})
			c.isolate(leader, true)
			leader.stop()

			next := c.mustTake(t, "second", leader, outgoing)
			if got := next.machine.all(); !slices.Contains(got, "first") || slices.Contains(next.group.Members(), id) {
				t.Errorf("the next leader has the lines %q and the voters %v", got, next.group.Members())
			}
			if slices.ContainsFunc(outgoing.seen()[views:], func(v Leadership) bool { return v.Role == Serving }) {
				t.Error("a replica without a vote has served")
			}
			// The outgoing voter can end its own election, which it must do to try again.
			term := outgoing.group.raft.CurrentTerm()
			outgoing.group.stepDown("")
			if outgoing.group.raft.CurrentTerm() == term {
				t.Error("a replica without a vote cannot step down")
			}
		})
	}
}

func TestMajorityLacks(t *testing.T) {
	at := func(member string, term, index uint64) replicaStatus {
		return replicaStatus{member: member, open: true, lastTerm: term, lastIndex: index}
	}
	for name, c := range map[string]struct {
		answers []replicaStatus
		want    bool
	}{
		"two are behind":          {[]replicaStatus{at("a", 3, 9), at("b", 2, 20), at("outgoing", 3, 10)}, true},
		"one has the entry":       {[]replicaStatus{at("a", 3, 9), at("b", 3, 10)}, false},
		"one has a later term":    {[]replicaStatus{at("a", 3, 9), at("b", 4, 9)}, false},
		"a third can be elected":  {[]replicaStatus{at("a", 3, 9), at("b", 3, 9), at("c", 3, 10)}, false},
		"a closed one has no say": {[]replicaStatus{at("a", 3, 9), {member: "b"}}, false},
		"a non-member has no say": {[]replicaStatus{at("a", 3, 9), at("outgoing", 3, 9)}, false},
	} {
		if got := majorityLacks([]string{"a", "b", "c"}, c.answers, 3, 10); got != c.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}
