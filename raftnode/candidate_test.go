package raftnode

import (
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Two replicas campaign in the same term and one wins. The loser accepts the winner's entries but remains a
// candidate, a state in which raft ignores a request to take over. It must still be able to take over.
func TestACandidateTakesOver(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	a, loser, winner := c.members[0], c.members[1], c.members[2]
	c.moveTo(t, a)
	c.heard(t, a, a.mustWrite("first"))
	term := a.group.raft.CurrentTerm()
	c.silence(loser, true) // its vote requests are lost
	if err := loser.group.campaign(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the loser is a candidate", func() bool {
		return loser.group.raft.State() == raft.Candidate && loser.group.raft.CurrentTerm() == term+1
	})
	if err := winner.group.campaign(); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the winner serves", func() bool { return winner.group.Leadership().Role == Serving })
	if err := loser.machine.WaitApplied(testContext(t), winner.mustWrite("second")); err != nil {
		t.Fatal(err)
	}
	if loser.group.raft.State() != raft.Candidate {
		t.Skip("the loser has heard of another term: this run proves nothing")
	}
	c.silence(loser, false)
	before := winner.group.Leadership()
	if err := winner.group.Transfer(loser.node.ServerID()); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the loser serves", func() bool { return loser.group.Leadership().Role == Serving })
	if now := loser.group.Leadership(); now.Term < before.Term+2 {
		t.Errorf("the leader was %+v and is %+v: where is the term that ended the candidacy?", before, now)
	}
	loser.mustWrite("third")
}

// Members ask at different moments, so two may each conclude that it is their turn. The slower one
// must not depose the faster one.
func TestACampaignOnOldAnswersIsDropped(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	a, slow, fast := c.members[0], c.members[1], c.members[2]
	c.moveTo(t, a)
	c.heard(t, a, a.mustWrite("first"))
	answers := []replicaStatus{slow.group.status()}
	c.moveTo(t, fast)
	c.heard(t, fast, fast.mustWrite("second"))
	term := fast.group.Term()

	slow.group.campaignOn(answers)
	if state, now := slow.group.raft.State(), slow.group.Term(); state != raft.Follower || now != term {
		t.Fatalf("after old answers the replica is %v in term %d, want a follower in term %d", state, now, term)
	}
	slow.group.campaignOn([]replicaStatus{slow.group.status()})
	eventually(t, "new answers start an election", func() bool { return slow.group.Term() > term })
}

// Nodes open a new group at different moments. If the second replica in the election order went ahead, the
// first would also campaign once it is open, and one of them could depose the other.
func TestANewGroupAwaitsTheFirstInTurn(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	order := Turns(c.ids, testGroup.Store)
	second := c.members[slices.Index(c.ids, order[1])]
	second.start() // alone, so its own rounds find no majority
	g := second.group
	closed := replicaStatus{member: order[0]}
	own, third := g.status(), g.status()
	third.member = order[2]
	for _, row := range []struct {
		name    string
		answers []replicaStatus
		waits   bool
	}{
		{"the first is not open yet", []replicaStatus{closed, own, third}, true},
		{"the first is down", []replicaStatus{own, third}, false},
	} {
		e, began := newElections(g.node), time.Now()
		e.leaderless[g] = &leaderlessGroup{since: began}
		campaigns := func(after time.Duration) bool {
			return len(e.decide(began.Add(after), []*Group{g}, map[*Group][]replicaStatus{g: row.answers})) > 0
		}
		if got := campaigns(0); got == row.waits {
			t.Errorf("%s: the second campaigns at once: %v", row.name, got)
		} else if row.waits && !campaigns(askStatusWithin) {
			t.Errorf("%s: the second still waits after %v", row.name, askStatusWithin)
		}
	}
	first := g.status()
	first.member = order[0]
	if firstIsClosed(order, []replicaStatus{first, own, {member: order[2]}}) {
		t.Error("the group waits for the last in turn")
	}
}
