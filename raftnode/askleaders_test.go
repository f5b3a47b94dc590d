package raftnode

import (
	"sync"
	"testing"
)

// follows reports whether raft considers the server the group's leader.
func (g *Group) follows(server string) bool {
	_, leader := g.raft.LeaderWithID()
	return string(leader) == server
}

// A leader's replica is closed without its peers being notified. Its process is alive, so no peer
// detects a failure.
func TestALeaderThatClosedUnheardIsReplaced(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("x")
	leader.group.members.watched = nil // no peer is notified
	if err := leader.group.Close(); err != nil {
		t.Fatal(err)
	}
	follower := c.followers(leader)[0]
	if !follower.group.follows(leader.node.ServerID()) {
		t.Fatal("the follower has heard of it")
	}
	eventually(t, "another one leads", func() bool {
		for _, m := range c.followers(leader) {
			m.node.askLeaders()
			if m.group.Leadership().Role == Serving {
				return true
			}
		}
		return false
	})
}

func TestALeaderThatIsAskedStays(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("x")
	term := leader.group.Leadership().Term
	m := c.followers(leader)[0]
	for range 2 {
		m.node.askLeaders()
	}
	eventually(t, "the follower has asked, and follows as before", func() bool {
		return m.group.election.followed.Load() == m.node.detector.processOf(leader.node.ServerID()) &&
			m.group.Leadership().Leader == leader.node.ServerID()
	})
	leader.mustWrite("y")
	if got := leader.group.Leadership(); got.Role != Serving || got.Term != term {
		t.Errorf("the leader of term %d is %v of term %d", term, got.Role, got.Term)
	}
}

// All commit notices are lost, and so are their repetitions.
func TestALeaderThatIsAskedTellsOfCommits(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	eventually(t, "the leader reaches everybody", func() bool { // messages to unreached peers are lost
		for _, m := range c.followers(leader) {
			if !leader.node.detector.reachable(m.node.ServerID()) {
				return false
			}
		}
		return true
	})
	sent := map[string]int{}
	var mu sync.Mutex // guards sent
	hook := func(peer string, _ []commit) (lost bool) {
		mu.Lock()
		defer mu.Unlock()
		sent[peer]++
		return sent[peer] < 8 // more than the leader sends unprompted
	}
	leader.node.notices.hookSend.Store(&hook)
	index := leader.mustWrite("x")
	for _, m := range c.followers(leader) {
		eventually(t, m.name+" hears of the commit", func() bool {
			m.node.askLeaders()
			applied, _ := m.machine.Applied()
			return applied == index
		})
	}
}

// A follower that has agreed to sleep skips one query to its leader. A query that reached the closing leader
// would wake the group again.
func TestAFollowerThatHasAgreedToSleepAsksARoundLater(t *testing.T) {
	sideBySide(t)
	all := newOwners(t)
	// Retry, because one of the node's own rounds may interfere.
	eventually(t, "the leader is not asked after the agreement", func() bool {
		all.agree(t)
		all[1].node.askLeaders() // records where the log ends
		all.agree(t)
		all[1].node.askLeaders()
		return all[0].current().sleep.ready.Load()
	})
	eventually(t, "the leader is asked, since it has not closed", func() bool {
		all[1].node.askLeaders()
		return !all[0].current().sleep.ready.Load()
	})
}
