package raftnode

import (
	"slices"
	"sync/atomic"
	"testing"
	"time"
)

// TestReach: which node reaches which is derived from this node's probes and from what the other nodes
// report in theirs.
func TestReach(t *testing.T) {
	now := time.Now()
	answers := func(view ...string) *peerState {
		return &peerState{heard: now, viewed: now, view: view}
	}
	silent := func(view ...string) *peerState {
		return &peerState{heard: now.Add(-time.Hour), viewed: now.Add(-time.Hour), view: view, gone: true}
	}
	rows := map[string]struct {
		b, c *peerState // what node a knows about nodes b and c
		want Reach      // the expected Reach of b
	}{
		"all reach it": {answers(), answers(), Reach{Known: true, Heard: []string{"a", "c"}}},
		"dead":         {silent(), answers("b"), Reach{Known: true, Missed: []string{"a", "c"}}},
		"only this node misses it": {silent(), answers(),
			Reach{Known: true, Missed: []string{"a"}, Heard: []string{"c"}}},
		"only another misses it": {answers(), answers("b"),
			Reach{Known: true, Missed: []string{"c"}, Heard: []string{"a"}}},
		"this node reaches nobody": {silent(), silent("b"), Reach{Known: true, Missed: []string{"a"}}},
		"its disk hangs": {&peerState{heard: now, viewed: now, view: []string{"b"}, gone: true},
			answers("b"), Reach{Known: true, Hangs: true, Missed: []string{"a", "c"}}},
		"it is asked the first time": {&peerState{since: now, gone: true}, answers(), Reach{}},
		"nobody watches it":          {nil, answers(), Reach{}},
	}
	for name, row := range rows {
		t.Run(name, func(t *testing.T) {
			d := &detector{
				node:  &Node{cfg: Config{Identity: &Identity{Name: "a"}, Timing: DefaultTiming}},
				peers: map[string]*peerState{"c": row.c},
			}
			if row.b != nil {
				d.peers["b"] = row.b
			}
			trim := func(ids []string) []string { // this node's id has a disk part that the rows leave out
				for i, id := range ids {
					if id == d.node.ServerID() {
						ids[i] = "a"
					}
				}
				return ids
			}
			got := d.view().reach("b")
			if got.Known != row.want.Known || got.Hangs != row.want.Hangs ||
				!slices.Equal(trim(got.Missed), row.want.Missed) || !slices.Equal(trim(got.Heard), row.want.Heard) {
				t.Errorf("got %+v, want %+v", got, row.want)
			}
		})
	}
}

// TestReachIsTold: a user of OnReach need not poll.
func TestReachIsTold(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	var told atomic.Int64
	c.members[0].onReach = func() { told.Add(1) }
	c.start()
	gone := c.members[2].identity.ServerID()
	heard := func() Reach { return c.members[0].node.Reach(gone) }
	eventually(t, "two reach the third", func() bool { return len(heard().Heard) == 2 })
	before := told.Load()
	c.members[2].stop()
	eventually(t, "both miss it", func() bool { return slices.Equal(heard().Missed, c.ids[:2]) })
	if told.Load() == before {
		t.Error("nobody was told")
	}
}

// awaitCutOff returns once a leader that reaches no peer has received a request and stepped down.
func awaitCutOff(t *testing.T, m *member) {
	t.Helper()
	eventually(t, "the leader is cut off", m.group.CutOff)
	if _, err := m.group.WaitLeadership(testContext(t), func(l Leadership) bool {
		return l.Role == Follower
	}); err != nil {
		t.Fatal(err)
	}
}

// A leader that gets no requests during an outage continues in its term afterwards. A leader that gets a
// request meanwhile steps down.
func TestAnOutageCostsAnIdleGroupNothing(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("before")
	before := leader.group.Leadership()
	outage := func(meanwhile func()) {
		for _, f := range c.followers(leader) {
			c.isolate(f, true) // the followers reach no peer either
		}
		eventually(t, "the leader reaches nobody", func() bool { return leader.node.CutOff(c.ids) })
		meanwhile()
		for _, f := range c.followers(leader) {
			c.isolate(f, false)
			// Otherwise the next follower might reach this one first, and the two would form a majority that
			// considers the leader gone.
			eventually(t, "it and the leader reach one another", func() bool {
				return f.node.detector.reachable(leader.node.ServerID()) &&
					leader.node.detector.reachable(f.node.ServerID())
			})
		}
	}
	outage(func() { // all groups are checked, and this one is left alone
		seen := leader.group.Seen()
		if seen.Leader != "" || seen.Role != Follower || seen.Previous != before.Leader ||
			seen.Since.Before(before.Since) || seen.Since.After(time.Now()) {
			t.Errorf("who looks during the outage sees %+v", seen)
		}
		if missed := leader.node.Missed(); len(missed) != 2 {
			t.Errorf("it misses %v", missed)
		}
		leader.node.elections.look()
		eventually(t, "a look at all groups", func() bool {
			leader.node.elections.mu.Lock()
			defer leader.node.elections.mu.Unlock()
			return !leader.node.elections.every
		})
	})
	leader.mustWrite("after")
	if seen := leader.group.Seen(); seen != before || len(leader.node.Missed()) > 0 {
		t.Errorf("after the outage %+v is seen, and %v are missed", seen, leader.node.Missed())
	}
	if now := leader.group.Leadership(); now != before {
		t.Errorf("after the outage %+v, before it %+v", now, before)
	}
	outage(func() { awaitCutOff(t, leader) })
	c.leader(t).mustWrite("later")
	if now := leader.group.Leadership(); now.Term == before.Term {
		t.Errorf("it was asked, and goes on as if nothing had been: %+v", now)
	}
}
