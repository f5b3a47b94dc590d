package raftnode

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode/transport"
)

func TestThreeMembersElectReplicateAndRead(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	ctx := testContext(t)
	leader := c.leader(t)
	for i := range 20 {
		leader.mustWrite(fmt.Sprint(i))
		// On every member, a read sees each write that was acknowledged before the read began.
		for _, f := range c.followers(leader) {
			if err := f.group.LinearizableRead(ctx); err != nil {
				t.Fatal(err)
			}
			if got := f.machine.all(); len(got) < i+1 || got[i] != fmt.Sprint(i) {
				t.Fatalf("%s reads %v after %d was acknowledged", f.name, got, i)
			}
		}
	}
	if err := leader.group.LinearizableRead(ctx); err != nil {
		t.Fatal(err)
	}
	for _, m := range c.members {
		if got := m.group.Members(); !slices.Equal(slices.Sorted(slices.Values(got)),
			slices.Sorted(slices.Values(c.ids))) {
			t.Errorf("%s knows the members %v, want %v", m.name, got, c.ids)
		}
		if m != leader {
			if _, err := m.write("x"); !errors.Is(err, ErrNotLeader) {
				t.Errorf("%s follows: write gives %v, want ErrNotLeader", m.name, err)
			}
		}
	}
}

func TestLeadershipChangesInOrder(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	c.leader(t)
	for _, m := range c.members {
		c.moveTo(t, m)
		m.mustWrite(m.name)
	}
	for _, m := range c.members {
		views := m.seen()
		served := 0
		for i, v := range views {
			if i > 0 {
				before := views[i-1]
				if v.Term < before.Term || v.Changes < before.Changes {
					t.Errorf("%s: %+v after %+v: term and changes only grow", m.name, v, before)
				}
				if v.Role == Serving && (before.Role != Elected || before.Term != v.Term) {
					t.Errorf("%s: serves after %+v, want elected in the same term first", m.name, before)
				}
				if v.Role == Elected && before.Role == Serving {
					t.Errorf("%s: elected while serving: %+v", m.name, v)
				}
			} else if v.Role == Serving {
				t.Errorf("%s: the first view is %+v", m.name, v)
			}
			if v.Role != Follower && v.Leader != m.node.ServerID() {
				t.Errorf("%s: %+v leads and names another leader", m.name, v)
			}
			if v.Role == Serving {
				served++
			}
		}
		if served == 0 {
			t.Errorf("%s has served, but its views are %+v", m.name, views)
		}
	}
}

// A new leader has the old leader's acknowledged entries in its log, but perhaps not yet in its state. It
// serves only once it has applied them.
func TestANewLeaderServesWithEverythingAcknowledged(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	for round := range 4 {
		leader := c.leader(t)
		for i := range 5 {
			leader = c.mustTake(t, fmt.Sprintf("%d-%d", round, i))
		}
		want := leader.machine.all()
		leader.stop()
		next := c.leader(t)
		if got := next.machine.all(); len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
			t.Fatalf("%s serves with %v, acknowledged were %v", next.name, got, want)
		}
		leader.start()
	}
}

func TestTransfer(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	ctx := testContext(t)
	old := c.leader(t)
	old.mustWrite("a")
	term := old.group.Term() // it may have served and lost an earlier one while the members started
	to := c.followers(old)[0]
	if err := old.group.Transfer(to.node.ServerID()); err != nil {
		t.Fatal(err)
	}
	if view, err := to.group.WaitLeadership(ctx, func(l Leadership) bool { return l.Role == Serving }); err != nil ||
		view.Reason != "transfer" {
		t.Fatalf("%+v, %v", view, err)
	}
	view, err := old.group.WaitLeadership(ctx, func(l Leadership) bool {
		return l.Role == Follower && l.Leader == to.node.ServerID()
	})
	if err != nil {
		t.Fatal(err)
	}
	if view.Previous != old.node.ServerID() {
		t.Errorf("got previous leader %q, want %s", view.Previous, old.node.ServerID())
	}
	views := old.seen()
	i := slices.IndexFunc(views, func(l Leadership) bool { return l.Role == Serving && l.Term == term })
	if i < 0 || i+1 >= len(views) || views[i+1].Role != Follower || views[i+1].Reason != "transfer" {
		t.Errorf("the old leader's views are %+v, want a loss with reason transfer", views)
	}
	if err := old.group.Transfer(""); !errors.Is(err, ErrNotLeader) {
		t.Errorf("a follower transfers: got %v, want ErrNotLeader", err)
	}
	if err := to.group.Transfer("n9~none"); err == nil {
		t.Error("leadership was moved to a server that is not there")
	}
	to.mustWrite("b")
}

func TestTheOthersElectWhenTheLeaderCloses(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	old := c.leader(t)
	oldID := old.node.ServerID()
	old.mustWrite("a")
	group := old.group
	old.stop()
	if v := group.Leadership(); v.Role != Follower {
		t.Errorf("a closed group is %s", v.Role)
	}
	if _, err := group.ReadIndex(testContext(t)); !errors.Is(err, ErrClosed) {
		t.Errorf("a closed group reads: %v, want ErrClosed", err)
	}
	if _, err := group.Propose(nil); !errors.Is(err, ErrNotLeader) || !errors.Is(err, ErrClosed) {
		t.Errorf("a closed group proposes: %v, want ErrNotLeader and ErrClosed", err)
	}
	if err := group.Transfer(""); !errors.Is(err, ErrClosed) {
		t.Errorf("a closed group transfers: %v, want ErrClosed", err)
	}
	next := c.leader(t)
	if v := next.group.Leadership(); v.Leader == oldID || v.Reason != "election" {
		t.Errorf("got %+v", v)
	}
	next.mustWrite("b")
	views := old.seen()
	if last := views[len(views)-1]; last.Role != Follower || last.Reason != "shutdown" {
		t.Errorf("the old leader's last view is %+v, want a loss with reason shutdown", last)
	}
	old.start() // comes back with its disk and catches up
	if err := old.group.LinearizableRead(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if got := old.machine.all(); !slices.Equal(got, []string{"a", "b"}) {
		t.Errorf("got %v", got)
	}
}

func TestEverythingAcknowledgedSurvivesARestartOfAll(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	for i := range 10 {
		leader.mustWrite(fmt.Sprint(i))
	}
	want := leader.machine.all()
	for _, m := range c.members {
		m.stop()
	}
	for _, m := range c.members {
		m.start()
	}
	for _, m := range c.members {
		if err := m.group.LinearizableRead(testContext(t)); err != nil {
			t.Fatal(err)
		}
		if got := m.machine.all(); !slices.Equal(got, want) {
			t.Errorf("%s has %v, want %v", m.name, got, want)
		}
	}
}

// The leader is cut off and does not know it: its lease is long. The others have elected another and acknowledged a
// write. A read at the old leader that began after that must not be answered from its old state.
func TestAStaleLeaderDoesNotAnswerReads(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	stale := c.members[0]
	stale.timing.Silence = time.Hour
	c.start()
	c.moveTo(t, stale)
	stale.mustWrite("before")
	if _, err := stale.group.ReadIndex(testContext(t)); err != nil {
		t.Fatal(err)
	}

	c.isolate(stale, true)
	early := make(chan error, 1) // for a read that begins before the election, and must not be answered either
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), 2500*time.Millisecond)
		defer cancel()
		_, err := stale.group.ReadIndex(ctx)
		early <- err
	}()
	next := c.leader(t, stale)
	acked := next.mustWrite("after")
	if v := stale.group.Leadership(); v.Role != Serving {
		t.Fatalf("the old leader has noticed already (%+v): this run proves nothing", v)
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	if index, err := stale.group.ReadIndex(ctx); err == nil {
		t.Fatalf("the stale leader answers %d; the write that it lacks is at %d", index, acked)
	}
	if v := stale.group.Leadership(); v.Role != Serving {
		t.Fatalf("the old leader has noticed meanwhile (%+v): this run proves nothing", v)
	}
	if err := <-early; err == nil {
		t.Fatal("a read that needs a majority was answered without one")
	}

	c.isolate(stale, false)
	if err := stale.group.LinearizableRead(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if got := stale.machine.all(); !slices.Equal(got, []string{"before", "after"}) {
		t.Fatalf("after healing: %v", got)
	}
}

func TestReadsWithoutAMajorityEnd(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	for _, f := range c.followers(leader) {
		f.stop()
	}
	awaitCutOff(t, leader)
	if _, err := leader.write("x"); !errors.Is(err, ErrNotLeader) {
		t.Errorf("write gives %v, want ErrNotLeader", err)
	}
	if _, err := leader.group.ReadIndex(testContext(t)); !errors.Is(err, ErrNoLeader) {
		t.Errorf("read gives %v, want ErrNoLeader", err)
	}
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Millisecond)
	defer cancel()
	if _, err := leader.group.ReadIndex(ctx); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("read gives %v, want the caller's deadline", err)
	}
}

// A write that was undecided when the majority was lost is not reported as refused.
func TestAWriteWithoutAMajorityIsUnknown(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("a")
	c.isolate(leader, true)
	if _, err := leader.write("b"); !errors.Is(err, ErrOutcomeUnknown) {
		t.Fatalf("got %v, want ErrOutcomeUnknown", err)
	}
	c.isolate(leader, false)
}

// Reads at followers keep working while the leadership moves. This guards against a deadlock of two members:
// a leader answers a follower through its own read rounds, and after it loses the leadership, those rounds
// ask the next leader, whose own round is waiting for the first member.
func TestReadsGoOnWhileLeadershipMoves(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	ctx, cancel := context.WithCancel(testContext(t))
	defer cancel()
	c.leader(t)
	var mu sync.Mutex
	var worst time.Duration
	reads := 0
	var wg sync.WaitGroup
	for _, m := range c.members {
		wg.Go(func() {
			for ctx.Err() == nil {
				begin := time.Now()
				_, err := m.group.ReadIndex(ctx)
				if ctx.Err() != nil {
					return
				}
				if err != nil {
					t.Errorf("%s: %v after %s", m.name, err, time.Since(begin))
				}
				mu.Lock()
				worst, reads = max(worst, time.Since(begin)), reads+1
				mu.Unlock()
			}
		})
	}
	for i := range 12 {
		c.moveTo(t, c.members[i%3])
		mu.Lock()
		before := reads
		mu.Unlock()
		stalled := time.Now().Add(2 * readRoundTimeout)
		eventually(t, "reads go on or stall", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return reads >= before+6 || time.Now().After(stalled)
		})
		if time.Now().After(stalled) {
			for _, m := range c.members {
				t.Logf("%s: %+v; raft says %s", m.node.ServerID(), m.group.Leadership(), m.group.raft.State())
			}
			t.Error("reads stall for good")
			break
		}
	}
	cancel()
	wg.Wait()
	t.Logf("%d reads, the slowest took %s", reads, worst)
	if reads < 12*6 {
		t.Errorf("only %d reads", reads)
	}
}

func TestAWipedDiskHasNoVoteOfTheOldOne(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("a")
	wiped, gone := c.followers(leader)[0], c.followers(leader)[1]
	oldID := wiped.node.ServerID()
	gone.stop()
	wiped.stop()
	wiped.dir = wiped.t.TempDir()
	wiped.listen()
	newID := wiped.node.ServerID()
	if newID == oldID {
		t.Fatal("the empty disk has the old one's id")
	}
	c.mu.Lock()
	c.addrs[oldID] = wiped.node.Addr() // the worst case: the old id still resolves to this node
	c.mu.Unlock()
	if err := wiped.open(); !errors.Is(err, ErrNotMember) {
		t.Fatalf("the wiped disk opens the group: %v, want ErrNotMember", err)
	}
	wiped.group = nil
	// Retry, because the restart interrupted the previous attempt.
	eventually(t, "a call to the old id is refused and told the new one", func() bool {
		_, err := leader.node.transport.Call(testContext(t), oldID, methodReadIndex, []byte(testGroup.String()))
		return errors.Is(err, transport.ErrRefused) && strings.Contains(err.Error(), newID)
	})
	awaitCutOff(t, leader)
	ctx, cancel := context.WithTimeout(context.Background(), testTiming.Silence+campaignAgain)
	defer cancel()
	if v, err := leader.group.WaitLeadership(ctx, func(l Leadership) bool { return l.Role != Follower }); err == nil {
		t.Fatalf("one of three disks and a wiped one elect: %+v", v)
	}
	gone.start() // two real disks of three
	c.leader(t).mustWrite("b")
}

func TestAGroupIsOpenOnce(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 1).start()
	m := c.leader(t)
	_, err := m.node.OpenGroup(GroupConfig{
		ID: testGroup, Name: "orders", Dir: t.TempDir(), Machine: openLines(t, ""), Bootstrap: c.ids,
	})
	if err == nil || !strings.Contains(err.Error(), "open already") {
		t.Fatalf("got %v", err)
	}
	if err := m.node.Close(); err == nil || !strings.Contains(err.Error(), "1 groups are open") {
		t.Fatalf("the node closes under its groups: %v", err)
	}
}

// A follower that was away while the log was compacted gets the state, keeps it over a restart, and continues
// from there.
func TestAFollowerThatWasAwayGetsASnapshot(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("first")
	away := c.followers(leader)[0]
	away.stop()
	for i := range 50 {
		leader.mustWrite(fmt.Sprint(i))
	}
	for _, m := range c.members { // so that no leader has old entries to send
		if m.group != nil {
			if err := m.group.LinearizableRead(testContext(t)); err != nil {
				t.Fatal(err)
			}
			compact(t, m, 1)
		}
	}
	away.start()
	if err := away.group.LinearizableRead(testContext(t)); err != nil {
		t.Fatal(err)
	}
	if away.machine.restored() == 0 {
		t.Fatal("it caught up without a snapshot: this run proves nothing")
	}
	want := leader.machine.all()
	if got := away.machine.all(); !slices.Equal(got, want) {
		t.Fatalf("got %v, want %v", got, want)
	}
	dir := filepath.Join(away.dir, "group")
	eventually(t, "the received snapshot is a marker", func() bool {
		return exists(dir, markerFile) && !exists(dir, incomingPattern)
	})
	away.stop()
	away.start()
	c.moveTo(t, away)
	away.mustWrite("last")
	for _, m := range c.members {
		if err := m.group.LinearizableRead(testContext(t)); err != nil {
			t.Fatal(err)
		}
		if got := m.machine.all(); !slices.Equal(got, append(slices.Clone(want), "last")) {
			t.Errorf("%s has %v", m.name, got)
		}
	}
}

// A node that is about to stop takes over no leadership. If all other nodes are stopping, the leader does not
// wait for them.
func TestNobodyHandsOverToWhoStops(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	leader := c.leader(t)
	leader.mustWrite("a")
	followers := c.followers(leader)
	for _, f := range followers {
		if _, err := f.group.WaitLeadership(testContext(t), func(l Leadership) bool {
			return l.Leader == leader.node.ServerID()
		}); err != nil {
			t.Fatal(err)
		}
		f.node.Retire()
	}
	if err := leader.group.Transfer(""); !errors.Is(err, ErrAllStop) {
		t.Errorf("all others stop: %v", err)
	}
	followers[1].node.stops.Store(false)
	// The transfer succeeds once the leader is connected to the member that stays.
	eventually(t, "the leader hands over", func() bool { return leader.group.Transfer("") == nil })
	if _, err := followers[1].group.WaitLeadership(testContext(t), func(l Leadership) bool {
		return l.Role == Serving
	}); err != nil {
		t.Errorf("the one that stays does not lead: %v", err)
	}
}
