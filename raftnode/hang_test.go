package raftnode

import (
	"testing"
	"time"
)

// hanging returns a cluster whose members consider a disk hung after a second, and whose first member leads.
func hanging(t *testing.T) (c *testCluster, leader *member) {
	c = newCluster(t, 3)
	for _, m := range c.members {
		m.disk, m.timing.Hang = newDisk(), time.Second
		t.Cleanup(m.disk.release)
	}
	c.start()
	leader = c.members[0]
	c.moveTo(t, leader)
	c.heard(t, leader, leader.mustWrite("first"))
	return c, leader
}

// The leader's disk accepts no more writes and returns no error, like network storage that has lost its
// server. The other members are a healthy majority, and elect a new leader. The old leader's owner is
// notified of the lost leadership, although raft's main loop waits for the disk. When the disk resumes, the
// old leader becomes a follower.
func TestALeaderWhoseDiskHangsIsReplaced(t *testing.T) {
	sideBySide(t)
	c, leader := hanging(t)
	leader.disk.hold()
	answers := []chan error{leader.begin("second"), leader.begin("third")}
	eventually(t, "it gives up", func() bool { return leader.group.Leadership().Role == Follower })
	if view := leader.group.Leadership(); view.Reason != diskHangs {
		t.Errorf("it follows: %+v", view)
	}
	next := c.leader(t, leader)
	next.mustWrite("by another one")
	leader.disk.release()
	for _, answer := range answers {
		select {
		case <-answer: // any outcome is fine
		case <-testContext(t).Done():
			t.Fatal("a write is not answered")
		}
	}
	index := c.mustTake(t, "last").group.raft.LastIndex()
	for _, m := range c.members {
		eventually(t, m.name+" has all", func() bool {
			at, _ := m.machine.Applied()
			return at >= index-2 && m.machine.all()[len(m.machine.all())-1] == "last"
		})
	}
}

// A leader whose disk hangs keeps leading while the others are no majority without it: no replica could take its place.
func TestALeaderWhoseDiskHangsStaysWhenNobodyCanFollowIt(t *testing.T) {
	sideBySide(t)
	c, leader := hanging(t)
	c.members[2].stop()
	eventually(t, "the third is missed", func() bool { return !leader.node.detector.reachable(c.ids[2]) })
	leader.disk.hold()
	answer := leader.begin("second")
	other := c.members[1].node.detector
	eventually(t, "the other one counts it as gone", func() bool { return !other.reachable(c.ids[0]) })
	leader.disk.release()
	mustAnswer(t, answer)
	if view := leader.group.Leadership(); view.Role != Serving || view.Reason == diskHangs {
		t.Errorf("%+v", view)
	}
	eventually(t, "the other one reaches it again", func() bool { return other.reachable(c.ids[0]) })
	leader.mustWrite("third")
}

// The disk resumes before another replica is elected. Raft, which still leads, steps down, so that an
// election follows and a leader is reported again.
func TestALeaderThatGaveUpForNothing(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.mustTake(t, "first")
	term := leader.group.Leadership().Term
	leader.group.leadership.giveUp()
	eventually(t, "it has given up", func() bool { return leader.group.Leadership().Role == Follower })
	leader.node.elections.look()
	if now := c.mustTake(t, "second").group.Leadership(); now.Term <= term {
		t.Errorf("%+v leads; the term was %d", now, term)
	}
}
