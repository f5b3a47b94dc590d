package raftnode

import (
	"testing"
	"time"
)

// The answer with the read index also carries the commit index, so a read at a follower need not wait for a
// commit notice, which may be lost.
func TestAReadIndexTellsOfCommits(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	told, heal := leader.loseNotices()
	defer heal()
	for range 4 { // raft sometimes sends the commit index itself, in a message that was due anyway
		index := leader.mustWrite("x")
		told(index)
		for _, f := range c.followers(leader) {
			if got, err := f.group.ReadIndex(testContext(t)); err != nil || got < index {
				t.Fatalf("read index %d, %v; entry %d is acknowledged", got, err, index)
			}
		}
		c.heard(t, leader, index)
	}
}

// The next entry carries the commit of the previous entry, so no notice is sent for that commit at first. One
// is sent only after echoAfter, in case the next entry was lost.
func TestWhatAnEntryToldIsNotNoticed(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	group, peer := leader.group, c.followers(leader)[0].node.ServerID()
	first := leader.mustWrite("x")
	last := leader.mustWrite("y")
	eventually(t, "the second entry told of the first", func() bool { return group.commits.carriedTo(peer) >= first })

	var sent []commit
	hook := func(_ string, list []commit) bool {
		sent = append(sent, list...)
		return true
	}
	own := newNotices(leader.node) // not running, so it sends only what this test asks for
	own.hookSend.Store(&hook)
	group.commits.carry(peer, last-1)
	own.send(peer, map[*Group]bool{group: true}, false)
	if len(sent) != 1 || sent[0].index != last {
		t.Fatalf("the second entry is not noticed: %v", sent)
	}
	group.commits.carry(peer, last)
	own.send(peer, map[*Group]bool{group: true}, false)
	if len(sent) != 1 {
		t.Errorf("what an entry told is noticed again: %v", sent[1:])
	}
	own.send(peer, map[*Group]bool{group: true}, true)
	if len(sent) != 2 || sent[1].index != last {
		t.Errorf("the echo: %v", sent)
	}
	own.remind(group, peer)
	own.send(peer, own.dirty[peer], false)
	if len(sent) != 3 || sent[2].index != last {
		t.Errorf("who may have lost something is not reminded: %v", sent)
	}
}

// A replica that missed an entry, received it and was then elected does not count as lagging, although no
// round of elections checks a leader for that.
func TestALeaderIsNotBehind(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 1).start()
	leader := c.leader(t).group
	index := c.leader(t).mustWrite("x")
	leader.commits.mu.Lock()
	leader.commits.missing, leader.commits.missingSince = index, time.Now().Add(-time.Hour)
	leader.commits.mu.Unlock()
	if since := leader.MissesSince(); !since.IsZero() {
		t.Errorf("it misses an entry since %v", since)
	}
}
