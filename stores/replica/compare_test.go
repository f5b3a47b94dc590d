package replica

import (
	"errors"
	"slices"
	"testing"

	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
)

// A replica that cannot be read for a reason other than damage is left alone: it may be closing, or the
// process may have too many files open.
func TestWhatCannotBeReadNowIsNotDamaged(t *testing.T) {
	nodes, ids := storetest.Nodes(t, 3)
	var replicas []*Replica
	for _, node := range nodes {
		replicas = append(replicas,
			openAt(t, newHost(t, node, options{}), Spec{Name: "orders", ID: 1, Incarnation: 1, Members: ids}, nil))
	}
	if !storetest.ComesTrue(t, func() bool {
		return slices.ContainsFunc(replicas, func(s *Replica) bool { return appendTo(s, "s", "e1", 1) == nil })
	}) {
		t.Fatal("no replica takes the append")
	}
	for _, r := range replicas {
		if err := r.Machine.WaitPosition(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
	}
	s := replicas[slices.IndexFunc(replicas, func(s *Replica) bool { return s.Leadership().Role == raftnode.Follower })]
	if err := s.Machine.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Machine.Sums(0, 1); err == nil || errors.Is(err, fsm.ErrDamaged) {
		t.Fatalf("a closed state says %v", err)
	}
	if !s.doubts.resolve(raftnode.Place{At: 1}) {
		t.Error("it is asked again")
	}
	if err := s.Damage(); err != nil {
		t.Errorf("the replica is set aside: %v", err)
	}
}

// A leader may send an entry that a replica contradicts while the replica is still opening, and has no group
// yet through which to ask the others.
func TestDoubtWhileAStoreIsOpened(t *testing.T) {
	nodes, _ := storetest.Nodes(t, 1)
	s := New(newHost(t, nodes[0], options{}), Config{Spec: Spec{Name: "orders"}})
	s.Doubt(raftnode.Place{Entry: true, At: 1})
	s.Examine()
	storetest.Want(t, "in doubt", s.InDoubt(), false)
	s.checks.running.Wait()
}
