package raftnode

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

// sayings counts what a member logs.
type sayings struct {
	mu    sync.Mutex // guards count
	count map[string]int
}

func (s *sayings) Enabled(context.Context, slog.Level) bool { return true }

// Handle counts the message on its own, and once with each of its attributes.
func (s *sayings) Handle(_ context.Context, r slog.Record) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.count == nil {
		s.count = make(map[string]int)
	}
	s.count[r.Message]++
	r.Attrs(func(a slog.Attr) bool {
		s.count[r.Message+" "+a.String()]++
		return true
	})
	return nil
}

func (s *sayings) WithAttrs([]slog.Attr) slog.Handler { return s }
func (s *sayings) WithGroup(string) slog.Handler      { return s }

func (s *sayings) times(said string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.count[said]
}

// begin proposes a line through the member, which must lead.
func (m *member) begin(line string) (answer chan error) {
	m.t.Helper()
	p, err := m.group.Propose([]byte(line))
	if err != nil {
		m.t.Fatal(err)
	}
	answer = make(chan error, 1)
	go func() { // ends with the answer, at the latest when the members are stopped
		_, err := p.Wait()
		answer <- err
	}()
	return answer
}

func mustAnswer(t *testing.T, answer chan error) {
	t.Helper()
	select {
	case err := <-answer:
		if err != nil {
			t.Fatal(err)
		}
	case <-testContext(t).Done():
		t.Fatal("a write is not answered")
	}
}

// One member of three is down, and the leader's connection to the other follower breaks while it carries an
// entry. The connection is restored at once, and the entry is sent again although no further entry follows.
func TestAnEntryThatABrokenConnectionLostIsSentAgain(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader, other, down := c.members[0], c.members[1], c.members[2]
	c.moveTo(t, leader)
	c.heard(t, leader, leader.mustWrite("first"))
	down.stop()
	leader.mustWrite("second")

	way := c.link(leader, other)
	way.dropEntries(true)
	answer := leader.begin("third")
	eventually(t, "the entry is lost", way.swallowed)
	way.dropEntries(false)
	mustAnswer(t, answer)
}

// All members are up, and the followers' disks stall until the leader has stopped waiting for their answers.
// Both followers then have the entry, but the leader does not know that.
func TestAnEntryThatWasAnsweredLateIsSentAgain(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.disk, m.ioTimeout = newDisk(), time.Second
		t.Cleanup(m.disk.release)
	}
	leader := c.members[0]
	leader.said = new(sayings)
	c.start()
	c.moveTo(t, leader)
	c.heard(t, leader, leader.mustWrite("x"))
	followers := c.followers(leader)

	for _, f := range followers {
		f.disk.hold()
	}
	answer := leader.begin("late")
	for _, f := range followers {
		before := leader.said.times(sentAgain(f))
		eventually(t, "the answer is given up", func() bool { return leader.said.times(sentAgain(f)) > before })
	}
	for _, f := range followers {
		f.disk.release()
	}
	mustAnswer(t, answer)
}

// One member of three is down, and the new leader does not get the answers to its first entries. A follower
// that has those entries knows its leader, and so does not ask. Once answers get through, the entries are
// sent again, and the leader serves.
func TestALeaderWhoseFirstEntriesWereAnsweredLateServes(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.said, m.ioTimeout = new(sayings), time.Second
	}
	c.start()
	gone := c.members[0]
	c.moveTo(t, gone)
	c.heard(t, gone, gone.mustWrite("first"))
	rest := c.followers(gone)
	mute := func(mute bool) {
		for i, m := range rest {
			eventually(t, m.name+" has been connected", func() bool { return c.link(m, rest[1-i]) != nil })
			c.link(m, rest[1-i]).muteAnswers(mute)
		}
	}
	mute(true)
	gone.stop()
	var leader, voter *member
	eventually(t, "a member is elected", func() bool {
		for i, m := range rest {
			if m.group.Leadership().Role == Elected {
				leader, voter = m, rest[1-i]
			}
		}
		return leader != nil
	})
	eventually(t, "the entries are sent again", func() bool { return leader.said.times(sentAgain(voter)) > 1 })
	mute(false)
	eventually(t, leader.name+" serves", func() bool { return leader.group.Leadership().Role == Serving })
}

func sentAgain(to *member) string {
	return "a request to a follower is sent again peer=" + to.node.ServerID()
}

// Raft counts a follower's failures, and backs off longer after each. No failure is reported to raft, so that
// a follower that is back gets its entries at once.
func TestRaftDoesNotWaitForAFollowerThatWasAway(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	leader, away := c.members[0], c.members[1]
	leader.said = new(sayings)
	c.start()
	c.moveTo(t, leader)
	c.heard(t, leader, leader.mustWrite("x"))
	again := sentAgain(away)
	away.stop()
	eventually(t, "entries are sent again", func() bool {
		leader.mustWrite("x")
		return leader.said.times(again) > 3
	})
	away.start()
	c.heard(t, leader, leader.mustWrite("last"))
	if n := leader.said.times("raft: failed to appendEntries to"); n > 0 {
		t.Errorf("raft knows of %d failures", n)
	}
}

// Raft sends at most 64 of the entries that it stored together in one request. The 65th must follow, although
// no entry comes after it.
func TestTheLastEntryOfABurstIsSent(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.disk = newDisk()
		t.Cleanup(m.disk.release)
	}
	leader := c.members[0]
	leader.said = new(sayings)
	c.start()
	c.moveTo(t, leader)
	c.heard(t, leader, leader.mustWrite("x"))

	for _, m := range c.members {
		m.disk.hold()
	}
	last := leader.group.raft.LastIndex()
	answers := []chan error{leader.begin("on its way")}
	eventually(t, "an entry is on its way", func() bool { return leader.group.raft.LastIndex() > last })
	full := func() bool { // the next entries wait for the disk, then for raft, which has room for 64
		f := leader.group.raft.Apply([]byte("next"), 20*time.Millisecond)
		if fmt.Sprintf("%T", f) == "raft.errorFuture" {
			return true
		}
		answer := make(chan error, 1)
		go func() { answer <- f.Error() }()
		answers = append(answers, answer)
		return false
	}
	for !full() {
	}
	more := make(chan chan error)
	go func() { more <- leader.begin("one more") }() // ends when the disk resumes
	full()                                           // by then that entry waits too
	for _, m := range c.members {
		m.disk.release()
	}
	for _, a := range append(answers, <-more) {
		mustAnswer(t, a)
	}
}

// A follower gets all its missing entries, in many requests, although no new entry follows.
func TestAFollowerIsSentAllThatItMisses(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.allTake(t, "first")
	leader.loseNotices() // so the follower asks for nothing
	f := c.followers(leader)[0]
	c.link(leader, f).dropEntries(true)
	var last uint64
	for range 3 * maxAppendEntries {
		last = leader.mustWrite("x")
	}
	c.link(leader, f).dropEntries(false)
	eventually(t, "the follower has all", func() bool { return f.group.raft.LastIndex() >= last })
}

// unsendable is a machine whose state fails to be sent a given number of times.
type unsendable struct {
	*lines
	opens bool // OpenSnapshot succeeds, but its stream ends early
	times atomic.Int64
}

func (m *unsendable) OpenSnapshot() (index, term uint64, size int64, rc io.ReadCloser, err error) {
	index, term, size, rc, err = m.lines.OpenSnapshot()
	switch {
	case m.times.Add(-1) < 0:
	case m.opens:
		size++
	default:
		err = errors.New("too many open files")
	}
	return index, term, size, rc, err
}

// A state does not arrive, and no entry follows. It is sent again when the follower asks, or when
// an entry needs that follower for its majority.
func TestAStateThatDidNotArriveIsSentAgain(t *testing.T) {
	t.Parallel()
	for name, row := range map[string]struct{ opens, asks bool }{
		"not opened": {}, "broken off": {opens: true}, "asked for": {asks: true},
	} {
		t.Run(name, func(t *testing.T) {
			sideBySide(t)
			c := newCluster(t, 3)
			leader, f, third := c.members[0], c.members[1], c.members[2]
			state := &unsendable{opens: row.opens}
			state.times.Store(3)
			leader.around = func(l *lines) Machine { state.lines = l; return state }
			c.start()
			c.moveTo(t, leader)
			c.heard(t, leader, leader.mustWrite("first"))
			if !row.asks {
				leader.loseNotices()
			}
			c.link(leader, f).dropEntries(true)
			leader.mustWrite("under way")
			eventually(t, "a request is lost", c.link(leader, f).swallowed)
			for range 5 {
				leader.mustWrite("cut off")
			}
			compact(t, leader, 0)
			if !row.asks {
				third.stop()
			}
			answer := leader.begin("last")
			c.link(leader, f).dropEntries(false)
			mustAnswer(t, answer)
			eventually(t, "the follower has the state", func() bool { return f.machine.restored() > 0 })
			eventually(t, "the leader tries no more", func() bool { return leader.group.sender.stalled.Load() == 0 })
		})
	}
}

// A replica is removed while a request to it is in flight, as in every busy group. The replica learns of its
// removal, so its reads end.
func TestAReplicaHearsThatItIsRemoved(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	leader, out := c.members[0], c.members[2]
	out.disk, leader.ioTimeout = newDisk(), patience
	t.Cleanup(out.disk.release)
	c.start()
	c.moveTo(t, leader)
	c.heard(t, leader, leader.mustWrite("first"))
	out.disk.hold()
	leader.mustWrite("under way")
	eventually(t, "the request has arrived", func() bool { return out.node.log.Writing() > 0 })
	if err := leader.group.carryOut(change{remove, out.node.ServerID()}); err != nil {
		t.Fatal(err)
	}
	out.disk.release()
	eventually(t, "it knows", func() bool { return !out.group.isMember() })
}

// failingReads is a log whose disk returns an error for every read.
type failingReads struct{ wal.Store }

func (failingReads) GetLog(uint64, *raft.Log) error { return errors.New("input/output error") }

// raft stops sending when it cannot read an entry. The group makes it try again, unless the disk is slow.
func TestAnEntryThatCouldNotBeReadIsSentAgain(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	leader := c.members[0]
	leader.disk = newDisk()
	t.Cleanup(leader.disk.release)
	c.start()
	c.moveTo(t, leader)
	c.heard(t, leader, leader.mustWrite("first"))
	g := leader.group
	drop := func(drop bool) {
		for _, f := range c.followers(leader) {
			c.link(leader, f).dropEntries(drop)
		}
	}
	drop(true)
	before := g.raft.LastIndex()
	leader.disk.hold()
	answer := leader.begin("second")
	eventually(t, "the entry is begun", func() bool { return g.store.Pending() != 0 && g.raft.LastIndex() > before })
	if g.mayNudge() {
		t.Error("a barrier may be proposed while the disk is late")
	}
	leader.disk.release()
	last, logs := g.raft.LastIndex(), &parallelLog{Store: failingReads{}, group: g}
	logs.raft.Store(g.raft)
	logs.GetLog(last, new(raft.Log))
	eventually(t, "raft is made to send again", func() bool { return g.raft.LastIndex() > last })
	drop(false)
	mustAnswer(t, answer)
}
