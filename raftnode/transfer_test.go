package raftnode

import (
	"slices"
	"strings"
	"testing"
)

// mustKeep fails the test unless the leader refuses to hand over to the member, and keeps leading in its term.
func (m *member) mustKeep(to *member) {
	m.t.Helper()
	term := m.group.Term()
	if err := m.group.Transfer(to.node.ServerID()); err == nil || !strings.Contains(err.Error(), "not in touch") {
		m.t.Fatalf("transfer to %s: %v", to.name, err)
	}
	if view := m.group.Leadership(); view.Role != Serving || view.Term != term {
		m.t.Fatalf("the leader of term %d is left with %+v", term, view)
	}
}

// The member answers the leader, but its own probes get no answers, so as leader it would step down.
func TestNobodyHandsOverToAMemberThatMissesTheOthers(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.allTake(t, "a")
	to := c.followers(leader)[0]
	c.silence(to, true)
	eventually(t, "it says that it misses both", func() bool {
		return len(leader.node.detector.view().of(to.node.ServerID()).misses) == 2
	})
	leader.mustKeep(to)

	c.silence(to, false)
	c.moveTo(t, to)
	to.mustWrite("b")
}

// Only the leader hears from the member, so the others would agree that their new leader is gone.
func TestNobodyHandsOverToAMemberThatTheOthersMiss(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 5).start()
	leader := c.allTake(t, "a")
	to, others := c.followers(leader)[0], c.followers(leader)[1:]
	for _, m := range others {
		eventually(t, m.name+" reaches it", func() bool { return m.node.detector.reachable(to.node.ServerID()) })
		c.link(m, to).setCut(true)
	}
	eventually(t, "they say that they miss it", func() bool {
		return leader.node.detector.view().agreed(to.node.ServerID(), c.ids)
	})
	leader.mustKeep(to)
}

func TestNobodyHandsOverToAMemberWhoseDiskHangs(t *testing.T) {
	sideBySide(t)
	c, leader := hanging(t)
	to := c.members[1]
	to.disk.hold()
	defer to.disk.release()
	leader.mustWrite("second")
	eventually(t, "it says that its disk hangs", func() bool {
		return slices.Contains(leader.node.Missed(), to.node.ServerID())
	})
	leader.mustKeep(to)
}

func TestTheBetterSuccessor(t *testing.T) {
	bestFirst := []successor{
		{inTouch: true, applied: 2},
		{inTouch: true, applied: 1},
		{inTouch: true, applied: 3, candidate: true},
		{applied: 4},
	}
	for i, a := range bestFirst {
		for j, b := range bestFirst {
			if got := a.better(b); got != (i < j) {
				t.Errorf("%+v is better than %+v: %t", a, b, got)
			}
		}
	}
}
