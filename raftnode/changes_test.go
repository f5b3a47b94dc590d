package raftnode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// blank adds a server with an empty disk, whose replica waits to be added to the group.
func (c *testCluster) blank(t testing.TB, name string) *member {
	t.Helper()
	m := &member{t: t, cluster: c, name: name, dir: t.TempDir(), timing: testTiming, join: true, gone: c.gone}
	m.identify()
	m.start()
	c.members = append(c.members, m)
	return m
}

// part blocks all traffic between the two members.
func (c *testCluster) part(t testing.TB, x, y *member) {
	t.Helper()
	for _, p := range [][2]*member{{x, y}, {y, x}} {
		if _, err := c.resolve(p[0].identity.ServerID(), p[1].identity.ServerID()); err != nil {
			t.Fatal(err)
		}
		c.link(p[0], p[1]).setCut(true)
	}
}

func serverIDs(members ...*member) (ids []string) {
	for _, m := range members {
		ids = append(ids, m.identity.ServerID())
	}
	return ids
}

// want sets the wanted members on every replica. Joining members then ask until they are voters, and leaving
// members until they are removed.
func (c *testCluster) want(t testing.TB, wanted ...*member) {
	t.Helper()
	ids := serverIDs(wanted...)
	for _, m := range c.members {
		if m.group != nil {
			m.group.Want(ids)
		}
	}
	for _, m := range wanted {
		eventually(t, m.name+" has a vote", func() bool {
			if slices.Contains(m.group.Members(), m.identity.ServerID()) {
				return true
			}
			m.node.Ask(testContext(t), testGroup, serverIDs(c.members...), Join)
			return false
		})
	}
	eventually(t, "the members are as wanted", func() bool {
		return slices.Equal(slices.Sorted(slices.Values(c.leader(t).group.Replicas())),
			slices.Sorted(slices.Values(ids)))
	})
}

// load writes lines through the leader until stop, and records those that were acknowledged.
type load struct {
	stop func()

	mu    sync.Mutex // guards acked
	acked []string
}

func (c *testCluster) load(t testing.TB) *load {
	l := &load{}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	members := slices.Clone(c.members)
	for w := range 3 {
		wg.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				line := fmt.Sprintf("writer %d, line %d", w, n)
				for _, m := range members {
					if m.group.Leadership().Role != Serving {
						continue
					}
					p, err := m.group.Propose([]byte(line))
					if err == nil {
						_, err = p.Wait()
					}
					if err == nil {
						l.mu.Lock()
						l.acked = append(l.acked, line)
						l.mu.Unlock()
					}
					break
				}
			}
		})
	}
	l.stop = sync.OnceFunc(func() { cancel(); wg.Wait() })
	t.Cleanup(l.stop)
	return l
}

func (l *load) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.acked)
}

func (l *load) goesOn(t testing.TB) {
	t.Helper()
	before := l.count()
	eventually(t, "lines are acknowledged", func() bool { return l.count() > before+100 })
}

// holds fails the test if the member's replica lacks an acknowledged line or has one twice.
func (l *load) holds(t testing.TB, m *member) {
	t.Helper()
	have := map[string]int{}
	for _, line := range m.machine.all() {
		have[line]++
	}
	for _, line := range l.acked {
		if have[line] != 1 {
			t.Fatalf("%s has %q %d times", m.name, line, have[line])
		}
	}
}

// TestGrowAndShrink: 3 → 5 → 3 members while lines are written. The final three differ from the first three,
// and the leader has to leave too.
func TestGrowAndShrink(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	first := slices.Clone(c.members)
	leader := c.leader(t)
	four, five := c.blank(t, "n4"), c.blank(t, "n5")
	w := c.load(t)
	w.goesOn(t)
	// The logs are cut so that new members are sent the state. The leader's comes last: a follower that lags would be
	// sent the state too, and refuse the older snapshot that it has begun.
	for _, m := range first {
		if m != leader {
			compact(t, m, 4)
		}
	}
	compact(t, leader, 4)
	c.want(t, c.members...)
	if four.machine.restored() == 0 || five.machine.restored() == 0 {
		t.Error("a new member was not sent the state")
	}
	w.goesOn(t)
	c.moveTo(t, first[0])
	left := []*member{first[2], four, five}
	c.want(t, left...)
	w.goesOn(t)
	w.stop()
	for _, m := range first[:2] {
		st, err := m.node.Ask(testContext(t), testGroup, serverIDs(left...), Leave)
		if err != nil || st.Member || st.Votes {
			t.Errorf("%s is told %+v, %v", m.name, st, err)
		}
	}
	end := c.leader(t, first[:2]...).mustWrite("end")
	for _, m := range left {
		if err := m.machine.WaitApplied(testContext(t), end); err != nil {
			t.Fatal(err)
		}
		w.holds(t, m)
	}
}

// TestReplaceADisk: a disk is lost and another one takes its place, while lines are written. Then
// the new one is needed for a majority.
func TestReplaceADisk(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	var lost sync.Map
	c.gone = func(id string) bool { _, is := lost.Load(id); return is }
	for _, m := range c.members {
		m.gone = c.gone
	}
	c.start()
	leader := c.leader(t)
	leader.mustWrite("first")
	old := c.followers(leader)[0]
	gone := old.identity.ServerID()
	old.stop()
	c.members = slices.DeleteFunc(c.members, func(m *member) bool { return m == old })
	w := c.load(t)
	w.goesOn(t)
	fresh := c.blank(t, old.name)
	lost.Store(gone, true)
	for _, m := range c.members {
		m.node.LookAtMembers()
	}
	c.want(t, c.members...)
	w.stop()
	other := c.followers(c.leader(t))
	other = slices.DeleteFunc(other, func(m *member) bool { return m == fresh })
	if len(other) > 0 {
		other[0].stop()
	}
	end := c.leader(t).mustWrite("end")
	if err := fresh.machine.WaitApplied(testContext(t), end); err != nil {
		t.Fatal(err)
	}
	w.holds(t, fresh)
}

// TestAReadAfterGrowth: a leader that is in a minority of the current members answers no linearizable read.
func TestAReadAfterGrowth(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	four, five := c.blank(t, "n4"), c.blank(t, "n5")
	c.want(t, c.members...)
	old := c.leader(t)
	others := c.followers(old)
	near := slices.DeleteFunc(slices.Clone(others), func(m *member) bool { return m == four || m == five })
	if len(near) == 0 {
		t.Fatal("no member is an old one")
	}
	far := slices.DeleteFunc(others, func(m *member) bool { return m == near[0] })
	for _, x := range []*member{old, near[0]} {
		for _, y := range far {
			c.part(t, x, y)
		}
	}
	next := c.leader(t, old, near[0])
	next.mustWrite("acknowledged by the majority")
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if err := old.group.LinearizableRead(ctx); err == nil {
		t.Errorf("a leader without a majority answers a linearizable read: it has %q", old.machine.all())
	}
}

// TestAPromotedMemberIsElected checks that a member gets the vote of a peer that does not know of its
// promotion, when three of four members are up.
func TestAPromotedMemberIsElected(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("first")
	fresh := c.blank(t, "n4")
	olds := slices.DeleteFunc(c.followers(leader), func(m *member) bool { return m == fresh })
	away, near := olds[0], olds[1]
	c.isolate(away, true)
	for _, m := range c.members {
		m.group.Want(serverIDs(c.members...))
	}
	eventually(t, "the new member has a vote", func() bool {
		fresh.node.Ask(testContext(t), testGroup, serverIDs(leader), Join)
		return slices.Contains(fresh.group.Members(), fresh.identity.ServerID())
	})
	i := leader.mustWrite("second")
	for _, m := range []*member{near, fresh} {
		if err := m.machine.WaitApplied(testContext(t), i); err != nil {
			t.Fatal(err)
		}
	}
	c.isolate(near, true)
	p, err := leader.group.Propose([]byte("only the new member has this"))
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() { defer close(done); p.Wait() }() // ends when the leader stops
	eventually(t, "the new member is ahead", func() bool {
		return fresh.group.raft.LastIndex() > near.group.raft.LastIndex()
	})
	leader.stop()
	<-done
	c.isolate(near, false)
	c.isolate(away, false)
	c.leader(t, leader).mustWrite("last")
}

// TestCopyTheState: two of three replicas have lost their state but not their logs. Both copy the state of
// the third, although nothing can be committed meanwhile, and nothing is lost.
func TestCopyTheState(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	for i := range 20 {
		leader.mustWrite(fmt.Sprint("line ", i))
	}
	end := leader.mustWrite("end")
	c.heard(t, leader, end)
	want := leader.machine.all()
	for _, m := range c.members {
		compact(t, m, 4)
	}
	damaged := c.followers(leader)
	for _, m := range damaged {
		if err := m.group.Close(); err != nil {
			t.Fatal(err)
		}
		m.group = nil
		dir := filepath.Join(m.dir, "group")
		if err := errors.Join(os.RemoveAll(dir), os.Mkdir(dir, 0o750)); err != nil {
			t.Fatal(err)
		}
	}
	for _, m := range damaged {
		if err := m.node.FetchState(testContext(t), testGroup, filepath.Join(m.dir, "group"),
			c.ids, Verifier{}); err != nil {
			t.Fatal(err)
		}
		if err := m.open(); err != nil {
			t.Fatal(err)
		}
	}
	c.leader(t).mustWrite("after")
	for _, m := range c.members {
		eventually(t, m.name+" has all", func() bool {
			return slices.Equal(m.machine.all(), append(slices.Clone(want), "after"))
		})
	}
}

// TestAForgottenVote: a replica whose log is lost must not copy a state and keep voting.
func TestAForgottenVote(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("line")
	for _, m := range c.members {
		m.group.Want(c.ids)
	}
	m := c.followers(leader)[0]
	if err := errors.Join(m.group.Close(), m.node.RemoveLog(testGroup)); err != nil {
		t.Fatal(err)
	}
	m.group = nil
	if err := m.node.FetchState(testContext(t), testGroup, t.TempDir(),
		c.ids, Verifier{}); !errors.Is(err, ErrVotesLost) {
		t.Errorf("got %v, want ErrVotesLost", err)
	}
	eventually(t, "its vote is taken", func() bool {
		st, err := m.node.Ask(testContext(t), testGroup, c.ids, Resign)
		return err == nil && st.Member && !st.Votes
	})
	if n := len(c.leader(t).group.Members()); n != 2 {
		t.Errorf("%d vote, wanted 2", n)
	}
}

// TestAVoteIsKeptUntilItsLossIsCommitted: a server may discard its replica once it has no vote. While the
// demotion is only in the leader's log, another leader may still count on that vote.
func TestAVoteIsKeptUntilItsLossIsCommitted(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("line")
	goes, cut := c.followers(leader)[0], c.followers(leader)[1]
	id := goes.identity.ServerID()
	c.part(t, leader, cut) // without this member, the demotion cannot commit
	demoted := leader.group.raft.DemoteVoter(raft.ServerID(id), 0, 0)
	eventually(t, "the leader has written it down", func() bool { return !slices.Contains(leader.group.Members(), id) })
	for _, wish := range []Wish{Leave, Resign} {
		question := binary.AppendUvarint(binary.AppendUvarint(appendText(nil, testGroup.String()), uint64(wish)), 0)
		raw, err := leader.node.answerWish(testContext(t), id, question)
		if err != nil {
			t.Fatal(err)
		}
		if st, other, err := decodeStanding(raw); err != nil || other == "" && !st.Votes {
			t.Errorf("wish %d: %s is told %+v, %v", wish, goes.name, st, err)
		}
	}
	c.link(leader, cut).setCut(false)
	c.link(cut, leader).setCut(false)
	demoted.Error() // committed, or overwritten by another leader
}

// TestCopyTheStateOfAnIdleGroup: the damaged replica's log begins among barriers, which no machine applies.
// The other members either have those barriers in their logs or have truncated them too.
func TestCopyTheStateOfAnIdleGroup(t *testing.T) {
	t.Parallel()
	for name, allCut := range map[string]bool{"in their logs": false, "in their snapshots": true} {
		t.Run(name, func(t *testing.T) {
			sideBySide(t)
			c := newCluster(t, 3).start()
			leader := c.leader(t)
			end := leader.mustWrite("line")
			for range 10 {
				if err := leader.group.raft.Barrier(0).Error(); err != nil {
					t.Fatal(err)
				}
			}
			damaged := c.followers(leader)[0]
			for _, m := range c.members {
				eventually(t, m.name+" has cut its log among the barriers", func() bool {
					if m != damaged && !allCut {
						return true
					}
					leader.group.raft.Barrier(0).Error() // sends the commit index to the followers
					eventually(t, "no member needs a state from the leader", func() bool {
						return !slices.ContainsFunc(c.members, func(o *member) bool {
							return o.group.raft.LastIndex() < leader.group.raft.LastIndex()
						})
					})
					if len(m.machine.all()) > 0 {
						compact(t, m, 5)
					}
					first, err := m.group.store.FirstIndex()
					return err == nil && first > end+2
				})
			}
			dir := filepath.Join(damaged.dir, "group")
			err := errors.Join(damaged.group.Close(), os.RemoveAll(dir), os.Mkdir(dir, 0o750))
			damaged.group = nil
			if err == nil {
				err = errors.Join(damaged.node.FetchState(testContext(t), testGroup, dir, c.ids, Verifier{}),
					damaged.open())
			}
			if err != nil {
				t.Fatal(err)
			}
			c.leader(t).mustWrite("after")
			eventually(t, "it has all", func() bool {
				return slices.Equal(damaged.machine.all(), []string{"line", "after"})
			})
		})
	}
}
