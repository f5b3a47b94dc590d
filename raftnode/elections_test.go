package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode/transport"
	"github.com/quorate/quorate/raftnode/wal"
)

// A peer that refuses a probe because it is overloaded is alive. It must not be treated like a process that
// refuses connections, which counts as gone after refusedFor.
func TestWhatComesOfAProbe(t *testing.T) {
	sent := time.Now().Add(-refusedFor)
	for _, row := range []struct {
		name                   string
		err                    error
		failing, heard, silent bool
	}{
		{"an answer", nil, false, true, false},
		{"the peer has too much to do", &transport.RemoteError{Text: "the queue is full"}, false, true, false},
		{"this node has", fmt.Errorf("call to b: %w", transport.ErrOverloaded), false, false, false},
		{"no answer", context.DeadlineExceeded, false, false, true},
		{"no connection", errors.New("connection refused"), true, false, true},
	} {
		d := newDetector(&Node{cfg: Config{Identity: &Identity{Name: "a"}, Timing: testTiming}}, func() {})
		p := &peerState{probing: 1, asked: sent}
		d.peers["b"] = p
		d.probed("b", p, sent, d.encodeLocked(), row.err)
		if got := !p.failing.IsZero(); got != row.failing {
			t.Errorf("%s: its connections fail: %v", row.name, got)
		}
		if got := !p.heard.IsZero(); got != row.heard {
			t.Errorf("%s: it was heard: %v", row.name, got)
		}
		if got := !p.asked.IsZero(); got != row.silent {
			t.Errorf("%s: it owes an answer: %v", row.name, got)
		}
	}
}

// A peer whose disk hangs counts as gone, but still answers. Two such nodes must not answer each probe with
// another probe.
func TestAProbeIsNotAnsweredWithAnother(t *testing.T) {
	d := newDetector(&Node{cfg: Config{Identity: &Identity{Name: "a"}, Timing: testTiming}}, func() {})
	b := newDetector(&Node{cfg: Config{Identity: &Identity{Name: "b"}, Timing: testTiming}}, func() {})
	b.hangs = true
	p := &peerState{gone: true}
	d.peers[b.node.ServerID()] = p
	if _, err := d.answer(b.node.ServerID(), b.encodeLocked()); err != nil || p.probing != 0 {
		t.Errorf("%d probes are under way, %v", p.probing, err)
	}
}

// The time during which a node was paused does not count as silence of its peers.
func TestStandingStillIsNobodysSilence(t *testing.T) {
	const stood, before = time.Hour, time.Minute
	d := newDetector(&Node{cfg: Config{Identity: &Identity{Name: "a"}, Timing: testTiming}}, func() {})
	now := time.Now()
	d.peers["b"], d.peers["c"] = &peerState{asked: now.Add(-stood)}, &peerState{asked: now.Add(-stood - before)}
	d.wasLate(stood)
	if b, c := now.Sub(d.peers["b"].asked), now.Sub(d.peers["c"].asked); b != 0 || c != before {
		t.Errorf("b is silent for %v, want 0, and c for %v, want the %v before", b, c, before)
	}
	d.wasLate(testTiming.Silence / 4) // a late timer in a busy process, which is handled separately
	if b := now.Sub(d.peers["b"].asked); b != 0 {
		t.Errorf("a late timer changes what is silence by %v", b)
	}
}

// A request to one group's raft blocks neither the caller nor other groups, and a group never has two such
// requests at once.
func TestRaftIsAskedAsideOnceAtATime(t *testing.T) {
	held, other, again := new(Group), new(Group), make(chan struct{})
	answer, asked := make(chan struct{}), make(chan struct{})
	held.aside(func() { <-answer })
	held.aside(func() { t.Error("a group that has not answered is asked once more") })
	other.aside(func() { close(asked) })
	<-asked
	close(answer)
	held.inflight.Wait()
	held.aside(func() { close(again) })
	<-again
	held.inflight.Wait()
	held.closing = true
	held.aside(func() { t.Error("a group that closes is asked") })
	held.inflight.Wait()
}

// Messages between nodes are limited to 1 MiB. Messages about many groups are split so that they fit.
func TestMessagesAboutManyGroupsFit(t *testing.T) {
	const limit = 1 << 20
	key := wal.GroupID{Store: math.MaxUint64, Incarnation: math.MaxUint64}.String()
	commits := slices.Repeat([]commit{{key, math.MaxUint64, math.MaxUint64, math.MaxUint64}}, maxCommits)
	if n := len(encodeCommits(commits)); n > limit {
		t.Errorf("a notice of %d commits has %d bytes", maxCommits, n)
	}
	if n := maxTermChecks * (len(appendText(nil, key)) + binary.MaxVarintLen64); n > limit {
		t.Errorf("a question about %d terms has %d bytes", maxTermChecks, n)
	}
	standing := appendStatus(nil, key,
		replicaStatus{term: math.MaxUint64, lastTerm: math.MaxUint64, lastIndex: math.MaxUint64})
	if n := maxStatuses * len(standing); n > limit {
		t.Errorf("a question about %d groups has %d bytes", maxStatuses, n)
	}
}

// A node that gets no answers considers every peer gone, so a leader is replaced only when fresh reports of a
// majority agree that it is gone.
func TestAgreement(t *testing.T) {
	members := []string{"a", "b", "c", "d", "e"}
	now := time.Now()
	for _, row := range []struct {
		name     string
		gone     []string            // peers that a, the deciding node, considers gone
		views    map[string][]string // the other nodes' recent reports
		stale    []string            // nodes whose report is old
		agreed   bool
		isolated bool
	}{
		{name: "all is well"},
		{name: "one opinion", gone: []string{"e"}},
		{name: "two of five", gone: []string{"e"}, views: map[string][]string{"b": {"e"}}},
		{
			name:   "three of five",
			gone:   []string{"e"},
			views:  map[string][]string{"b": {"e"}, "c": {"d", "e"}},
			agreed: true,
		},
		{
			name:  "three, one of them long ago",
			gone:  []string{"e"},
			views: map[string][]string{"b": {"e"}, "c": {"e"}},
			stale: []string{"c"},
		},
		{name: "without one's own", views: map[string][]string{"b": {"e"}, "c": {"e"}, "d": {"e"}}, agreed: true},
		{name: "the judged one has no say", gone: []string{"e"}, views: map[string][]string{"b": {"e"}, "e": {"e"}}},
		{name: "cut off", gone: []string{"c", "d", "e"}, isolated: true},
	} {
		d := &detector{
			node:  &Node{cfg: Config{Identity: &Identity{Name: "a"}, Timing: testTiming}},
			peers: map[string]*peerState{},
		}
		self := d.node.ServerID()
		list := append([]string{self}, members[1:]...)
		for _, id := range members[1:] {
			p := &peerState{
				gone: slices.Contains(row.gone, id), heard: now.Add(-time.Minute), view: row.views[id], viewed: now,
			}
			if slices.Contains(row.stale, id) {
				p.viewed = now.Add(-time.Minute)
			}
			d.peers[id] = p
		}
		if got := d.view().agreed("e", list); got != row.agreed {
			t.Errorf("%s: agreed is %v", row.name, got)
		}
		if got := d.view().isolated(list); got != row.isolated {
			t.Errorf("%s: isolated is %v", row.name, got)
		}
	}
}

// A follower that misses what was committed while it was cut off gets it without a new write, and a
// linearizable read there sees it.
func TestAFollowerThatMissedEntriesIsSentThem(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("before")
	away := c.followers(leader)[0]
	c.isolate(away, true)
	index := leader.mustWrite("missed")
	eventually(t, "the leader misses the follower", func() bool {
		return !leader.node.detector.reachable(away.node.ServerID())
	})
	c.isolate(away, false)
	if err := away.machine.WaitApplied(testContext(t), index); err != nil {
		t.Fatal(err)
	}
	if view := leader.group.Leadership(); view.Role != Serving {
		t.Errorf("its return cost the leader its leadership: %+v", view)
	}
}

// A leader whose process restarted too fast for any peer to notice leads nothing, and the others detect that.
func TestALeaderThatRestartsAtOnceIsReplaced(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.timing.Silence = time.Hour // no peer notices the restart
	}
	c.start()
	leader := c.leader(t)
	leader.mustWrite("a")
	leader.stop()
	leader.start()
	c.mustTake(t, "b")
}

// A node stops considering a member gone as soon as the member is back, however long it is until the next
// probe. Otherwise the member would be replaced as soon as it became leader.
func TestAMemberThatIsBackCanLead(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.timing.Probe = time.Hour
	}
	c.start()
	leader := c.allTake(t, "a")
	back, other := c.followers(leader)[0], c.followers(leader)[1]
	id := back.node.ServerID()
	back.stop()
	for _, m := range []*member{leader, other} {
		eventually(t, m.name+" misses "+back.name, func() bool { return !m.node.detector.reachable(id) })
	}
	back.start()
	for _, m := range []*member{leader, other} {
		eventually(t, m.name+" hears "+back.name+", and that nobody misses it", func() bool {
			return m.node.detector.view().quiet()
		})
	}
	c.moveTo(t, back)
	term := back.group.Leadership().Term
	back.mustWrite("b")
	for _, m := range c.followers(back) {
		m.node.elections.look()
	}
	c.heard(t, back, back.mustWrite("c"))
	if l := back.group.Leadership(); l.Role != Serving || l.Term != term {
		t.Errorf("%s led in term %d, and is %v in term %d", back.name, term, l.Role, l.Term)
	}
}

// A starting node learns the addresses of its peers only later. It then probes them at once, so that they
// hear from it, however long it is until the next regular probe.
func TestWhoIsHeardIsProbed(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.timing.Probe = time.Hour
	}
	c.start()
	leader := c.allTake(t, "a")
	back := c.followers(leader)[0]
	id := back.node.ServerID()
	c.deafen(id)
	back.stop()
	others := c.followers(back)
	for _, m := range others {
		eventually(t, m.name+" misses "+back.name, func() bool { return !m.node.detector.reachable(id) })
	}
	back.start()
	d := back.node.detector
	eventually(t, back.name+" has found nobody", func() bool {
		d.mu.Lock()
		defer d.mu.Unlock()
		for _, p := range d.peers {
			if p.failing.IsZero() || p.probing > 0 {
				return false
			}
		}
		return true
	})
	c.deafen("")
	for _, m := range others {
		back.node.Heard(m.node.ServerID())
	}
	for _, m := range c.members {
		eventually(t, m.name+" misses nobody", func() bool { return m.node.detector.view().quiet() })
	}
}

// A leader whose replica is closed, for example because of damage, is replaced although its node stays up.
func TestALeaderThatClosesIsReplaced(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("a")
	if err := leader.group.Close(); err != nil {
		t.Fatal(err)
	}
	leader.group = nil
	c.leader(t).mustWrite("b")
}

// Followers apply acknowledged entries promptly, although raft itself would take an hour to send the commit index.
func TestCommitNotices(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	for range 20 {
		index := leader.mustWrite("x")
		c.heard(t, leader, index)
	}
}

// loseNotices drops every commit notice that the member sends. told waits until a notice of the entry was
// dropped for each other member. heal stops the dropping, and reports whether the last notice to some
// follower was dropped more than once, which means that its repetition is lost too.
func (m *member) loseNotices() (told func(index uint64), heal func() (more bool)) {
	var mu sync.Mutex // guards lost and times
	lost, times := map[string]uint64{}, map[string]int{}
	hook := func(peer string, list []commit) bool {
		mu.Lock()
		defer mu.Unlock()
		for _, c := range list {
			times[peer]++
			if c.index > lost[peer] {
				lost[peer], times[peer] = c.index, 1
			}
		}
		return true
	}
	notices := m.node.notices
	notices.hookSend.Store(&hook)
	told = func(index uint64) {
		m.t.Helper()
		eventually(m.t, "the notices are lost", func() bool {
			mu.Lock()
			defer mu.Unlock()
			n := 0
			for _, at := range lost {
				if at >= index {
					n++
				}
			}
			return n == len(m.group.Members())-1
		})
	}
	return told, func() (more bool) {
		notices.hookSend.Store(nil)
		mu.Lock()
		defer mu.Unlock()
		for _, n := range times {
			more = more || n > 1
		}
		return more
	}
}

// A lost commit notice is sent again, even if no entry follows it.
func TestALostCommitNoticeIsRepeated(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	for rounds := 0; rounds < 4; { // raft sometimes sends the commit index itself
		told, heal := leader.loseNotices()
		index := leader.mustWrite("x")
		told(index)
		if more := heal(); more {
			continue // the notice was due to be repeated at that very moment
		}
		c.heard(t, leader, index)
		rounds++
	}
}

// A follower is notified of a commit before it has the entry, gives up passing the commit to its raft, and
// then receives the entry. It counts as lagging until it knows of the commit too.
func TestAnEntryThatComesLateIsCommittedToo(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	late := c.followers(leader)[0].group
	_, heal := leader.loseNotices()
	var index uint64
	eventually(t, "the follower has an entry and does not know that it is committed", func() bool {
		index = leader.mustWrite("x")
		eventually(t, "the follower has the entry", func() bool { return late.raft.LastIndex() >= index })
		late.commits.mu.Lock()
		late.commits.missing, late.commits.missingSince = index, time.Now().Add(-2*laggingFor)
		late.commits.mu.Unlock()
		late.node.elections.lookAgain()
		_, behind := late.commits.lagging(time.Now())
		if late.raft.CommitIndex() >= index { // raft sent the commit index itself; try again
			return false
		}
		if !behind {
			t.Error("it is not behind")
		}
		return true
	})
	heal()
	eventually(t, "the follower knows the commit", func() bool { return late.raft.CommitIndex() >= index })
}

// A leader whose followers closed their replicas closes too, though a write is under way that no
// majority will ever take.
func TestALeaderWithoutFollowersCloses(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.timing.Silence = time.Hour // the nodes stay up, so none is considered gone
	}
	c.start()
	leader := c.leader(t)
	leader.mustWrite("a")
	for _, f := range c.followers(leader) {
		if err := f.group.Close(); err != nil {
			t.Fatal(err)
		}
		f.group = nil
	}
	p, err := leader.group.Propose([]byte("b"))
	if err != nil {
		t.Fatal(err)
	}
	written := make(chan error, 1)
	go func() { // ends with the write
		_, err := p.Wait()
		written <- err
	}()
	closed := make(chan error, 1)
	go func() { // ends with Close
		closed <- leader.group.Close()
	}()
	select {
	case err := <-closed:
		if err != nil {
			t.Error(err)
		}
	case <-testContext(t).Done():
		t.Fatal("the leader's replica does not close")
	}
	leader.group = nil
	if err := <-written; !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("the write: got %v, want the outcome unknown", err)
	}
}

func FuzzControlMessages(f *testing.F) {
	f.Add([]byte{0})
	f.Add(appendStatus([]byte{1}, "7-1", replicaStatus{open: true, leads: true, term: 5, lastTerm: 4, lastIndex: 300}))
	f.Add(encodeCommits([]commit{{key: "7-1", term: 5, index: 300, entryTerm: 5}, {key: "8-2"}}))
	f.Fuzz(func(t *testing.T, raw []byte) {
		if list, err := decodeCommits(raw); err == nil {
			again, err := decodeCommits(encodeCommits(list))
			if err != nil || !slices.Equal(again, list) {
				t.Errorf("%v: %+v, %+v", err, list, again)
			}
		}
		decodeStatuses(raw)
		decodeProbe(raw)
	})
}

// A transfer to a member that does not campaign takes three seconds to fail, not Timing.Election, which
// is an hour here.
func TestATransferThatIsNotTakenEnds(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("a")
	to := c.followers(leader)[0]
	c.silence(to, true) // the target is asked to campaign, and its vote requests are lost
	if err := leader.group.Transfer(to.node.ServerID()); err != nil {
		t.Fatal(err)
	}
	c.mustTake(t, "b")
}

// A replica has campaigned several times when another replica announces that it leads. The announcement is
// believed, however much time the first replica's own election has left.
func TestALeaderIsBelievedSoon(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.allTake(t, "a")
	g := c.followers(leader)[0].group
	e := newElections(g.node)
	answers := []replicaStatus{
		{member: g.node.ServerID(), open: true, term: 1},
		{member: leader.node.ServerID(), open: true, leads: true, campaigns: true, term: g.raft.CurrentTerm()},
	}
	for _, tries := range []int{1, 3, 6} {
		now := time.Now()
		e.leaderless[g] = &leaderlessGroup{
			since: now.Add(-time.Minute), campaigned: now.Add(-campaignAgain), tries: tries,
		}
		g.election.followed.Store(resigned)
		e.decide(now, []*Group{g}, map[*Group][]replicaStatus{g: answers})
		if g.election.followed.Load() == resigned {
			t.Errorf("tries %d: the leader is still taken for lost", tries)
		}
	}
}

// A starting node does not depose a leader that it reaches a moment later than the other member.
func TestARestartedReplicaAwaitsAllMembers(t *testing.T) {
	sideBySide(t)
	m := newCluster(t, 3).members[0]
	m.start()
	o := &leaderlessGroup{restarted: true}
	e := &elections{node: m.node, leaderless: map[*Group]*leaderlessGroup{m.group: o}}
	began, chosen := time.Now(), verdict{candidate: "a"}
	for _, step := range []struct {
		after    time.Duration
		v        verdict
		answered int
		waits    bool
	}{
		{0, verdict{}, 1, false}, // time without a majority of answers does not count toward the wait
		{time.Minute, chosen, 2, true},
		{time.Minute + askStatusWithin/2, chosen, 3, false},
		{time.Minute + askStatusWithin/2, chosen, 2, true},
		{time.Minute + askStatusWithin, chosen, 2, false},
	} {
		if got := e.incomplete(m.group, make([]replicaStatus, step.answered)) &&
			o.awaitsRest(step.v, began.Add(step.after)); got != step.waits {
			t.Errorf("%+v: %v", step, got)
		}
	}
}
