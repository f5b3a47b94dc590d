package raftnode

import (
	"log/slog"
	"testing"
	"time"
)

// pulse releases the waiting syncs, and blocks later ones.
func (d *testDisk) pulse() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.held != nil {
		close(d.held)
	}
	d.held = make(chan struct{})
}

// A majority is up, can write and is connected, but every disk sync takes 200 ms. If each replica ended its
// own election after a second, no leader would ever be elected.
func TestSomebodyIsElectedOnSlowDisks(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.disk = newDisk()
		t.Cleanup(m.disk.release)
	}
	c.start()
	leader := c.members[0]
	c.moveTo(t, leader)
	c.heard(t, leader, leader.mustWrite("first"))
	stop, ended := make(chan struct{}), make(chan struct{})
	go func() { // ends with stop
		defer close(ended)
		tick := time.NewTicker(200 * time.Millisecond)
		defer tick.Stop()
		for {
			for _, m := range c.members {
				m.disk.pulse()
			}
			select {
			case <-tick.C:
			case <-stop:
				for _, m := range c.members {
					m.disk.release()
				}
				return
			}
		}
	}()
	defer func() { close(stop); <-ended }()
	leader.stop()
	c.leader(t).mustWrite("second")
}

// This is the slow-disk election without disks or waiting. Two equally good replicas campaign when turn says
// so, each election takes a fixed time, and a new election ends the previous one.
func TestALongElectionEnds(t *testing.T) {
	members := []string{"a", "b"}
	for _, row := range []struct{ election, within time.Duration }{
		{100 * time.Millisecond, campaignAgain},
		{900 * time.Millisecond, campaignAgain},
		{2 * time.Second, 15 * time.Second},
		{4 * time.Second, 30 * time.Second},
	} {
		began := time.Now()
		replicas := []*leaderlessGroup{{since: began}, {since: began}}
		stands, term, last, stood := [2]bool{}, uint64(0), -1, time.Time{}
		now := began
		for ; last < 0 || now.Sub(stood) < row.election; now = now.Add(leaderlessRound) {
			if now.Sub(began) > row.within {
				t.Errorf("elections of %v: none has ended after %v, in term %d", row.election, row.within, term)
				break
			}
			for i, self := range members {
				answers := []replicaStatus{
					{member: "a", open: true, term: term, campaigns: stands[0], candidate: stands[0]},
					{member: "b", open: true, term: term, campaigns: stands[1], candidate: stands[1]},
				}
				o := replicas[i]
				if !o.turn(choose(members, 0, self, answers), self, now) {
					continue
				}
				o.begin(now)
				term++
				stands, last, stood = [2]bool{}, i, now
				stands[i] = true
			}
		}
	}
}

// On slow disks, the request for a vote arrives just before the voter would campaign itself.
func TestAVoterWaitsForItsCandidate(t *testing.T) {
	for _, row := range []struct {
		name      string
		after     time.Duration // time since the vote request
		campaigns bool          // whether the candidate is campaigning by then
		waits     bool
	}{
		{"the vote is being written", rivalFirst - 1, true, true},
		{"the candidate does not win", rivalFirst, true, false},
		{"the candidate has given up", leaderlessRound, false, false},
	} {
		n := &Node{cfg: Config{Identity: &Identity{Name: "a"}}}
		self, e, asked := n.ServerID(), newElections(n), time.Now()
		g := &Group{node: n, log: slog.New(slog.DiscardHandler)}
		g.members.newest.Store(&configuration{all: []string{self, "z"}, voters: []string{self, "z"}})
		e.leaderless[g] = &leaderlessGroup{since: asked.Add(leaderlessRound - campaignAgain)}
		waits := func(now time.Time, campaigns bool) bool {
			answers := []replicaStatus{{member: self, open: true}, {member: "z", open: true, campaigns: campaigns}}
			return len(e.decide(now, []*Group{g}, map[*Group][]replicaStatus{g: answers})) == 0
		}
		g.election.recordRival(2)
		if !waits(asked, true) {
			t.Fatal("the voter campaigns as the request arrives")
		}
		if got := waits(asked.Add(row.after), row.campaigns); got != row.waits {
			t.Errorf("%s: the voter waits: %v", row.name, got)
		}
	}
}

// A candidate that tries again steps down first. Its voters must not mistake that for giving up.
func TestACampaignCountsWhileItWaitsForRaft(t *testing.T) {
	sideBySide(t)
	m := newCluster(t, 3).members[0]
	m.start()
	if m.group.status().campaigns {
		t.Fatal("a replica that is alone campaigns")
	}
	synced := make(chan struct{})
	defer close(synced)
	m.group.aside(func() { <-synced })
	if s := m.group.status(); !s.campaigns || s.candidate {
		t.Errorf("got %+v", s)
	}
}
