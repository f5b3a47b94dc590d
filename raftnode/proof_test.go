package raftnode

import (
	"context"
	"errors"
	"testing"
	"time"
)

func TestProveLeadership(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	old := c.leader(t)
	ctx := testContext(t)
	term := old.group.Leadership().Term
	if err := old.group.ProveLeadership(ctx, term); err != nil {
		t.Fatalf("the leader: %v", err)
	}
	if err := old.group.ProveLeadership(ctx, term-1); !errors.Is(err, ErrNotLeader) {
		t.Errorf("a leader, in an earlier term: %v", err)
	}
	for _, m := range c.members {
		if m == old {
			continue
		}
		if err := m.group.ProveLeadership(ctx, term); !errors.Is(err, ErrNotLeader) {
			t.Errorf("a follower: %v", err)
		}
		if _, ok := m.group.HandedOver(term); ok {
			t.Error("a follower has handed over")
		}
	}
	if _, ok := old.group.HandedOver(term); ok {
		t.Error("it leads, and has handed over")
	}
	if err := old.group.Transfer(""); err != nil {
		t.Fatal(err)
	}
	if err := old.group.ProveLeadership(ctx, term); !errors.Is(err, ErrNotLeader) {
		t.Errorf("it has handed over: %v", err)
	}
	if _, ok := old.group.HandedOver(term); !ok {
		t.Error("the hand-over is not known")
	}
}

// ProveLeadership fails on a leader that the others have replaced without its knowledge.
func TestADeposedLeaderProvesNothing(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3)
	for _, m := range c.members {
		m.timing.Silence = time.Hour // the leader does not notice on its own
	}
	c.start()
	old, next := c.members[0], c.members[1]
	c.moveTo(t, old)
	term := old.group.Leadership().Term
	old.mustWrite("first")
	c.isolate(old, true)
	if err := next.group.campaign(); err != nil {
		t.Fatal(err)
	}
	c.mustTake(t, "newer", old)
	if l := old.group.Leadership(); l.Role != Serving || l.Term != term {
		t.Fatalf("it was to take itself for the leader: %+v", l)
	}
	short, cancel := context.WithTimeout(testContext(t), 200*time.Millisecond)
	defer cancel()
	if err := old.group.ProveLeadership(short, term); !errors.Is(err, ErrNoLeader) {
		t.Errorf("while it reaches nobody: %v", err)
	}
	c.isolate(old, false)
	if err := old.group.ProveLeadership(testContext(t), term); !errors.Is(err, ErrNotLeader) {
		t.Errorf("it reaches the others again: %v", err)
	}
	if _, ok := old.group.HandedOver(term); ok {
		t.Error("it was replaced, which is no hand-over")
	}
}

// A round is repeated if it took so long that the process may have been paused while the answers were in flight.
func TestASlowProofIsMadeAgain(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 1).start()
	g := c.leader(t).group
	rounds := 0
	confirmed := g.answers.ask
	g.answers.ask = func(ctx context.Context) (uint64, error) {
		rounds++
		if rounds == 1 {
			time.Sleep(stoodStill + time.Millisecond) // simulates a pause of the process
		}
		return confirmed(ctx)
	}
	if err := g.ProveLeadership(testContext(t), g.Leadership().Term); err != nil || rounds < 2 {
		t.Errorf("%v after %d rounds", err, rounds)
	}
}
