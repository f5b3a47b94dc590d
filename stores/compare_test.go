package stores

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
)

// appendDiffering has a replica apply another event than the others will, and appends theirs at the leader.
func appendDiffering(t *testing.T, leader *Store, stream string, odd *Store) {
	t.Helper()
	if odd != nil {
		if err := odd.machine.WaitPosition(t.Context(), leader.machine.LastPosition()); err != nil {
			t.Fatal(err)
		}
		index, term := odd.machine.Applied()
		other := fsm.Encode(fsm.Append{Time: 1, Stream: stream, Expected: api.ExpectAny, Events: []fsm.EventRecord{{ID: "x", Type: "T", Data: []byte("another")}}})
		odd.machine.ApplyBatch([]*raft.Log{{Index: index + 1, Term: term, Type: raft.LogCommand, Data: other}})
	}
	if _, err := leader.Append(&Append{Stream: stream, Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", DataBase64: marked}}}); err != nil {
		t.Fatal(err)
	}
}

// copiedAnew waits until another replica with the four events is open in the place of the old one.
func copiedAnew(t *testing.T, m *Manager, old *Store) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(30 * time.Second); ; <-tick.C {
		if s, open := m.Get("orders"); open && s != old {
			page, err := s.machine.ReadAll(fsm.AllQuery{Limit: 9, MaxBytes: 1 << 20})
			if err == nil && len(page.Events) == 4 && !slices.ContainsFunc(page.Events, func(e api.Event) bool { return !bytes.Equal(e.DataBase64, marked) }) {
				return
			}
		}
		if time.Now().After(deadline) {
			t.Fatalf("the replica is not copied anew: %v", m.Failures())
		}
	}
}

// Two of three replicas may each differ in an event that the two others have. They are copied anew one after the other: if both began anew at once, no majority would be left that could let them in again. It may be one of
// them that leads.
func TestTwoReplicasThatDiffer(t *testing.T) {
	t.Parallel()
	for _, oddLeads := range []bool{false, true} {
		t.Run(fmt.Sprint("one of them leads: ", oddLeads), func(t *testing.T) {
			managers, replicas, leads := openThree(t)
			a, b := (leads+1)%3, (leads+2)%3
			for i, odd := range []*Store{nil, replicas[a], replicas[b], nil} {
				appendDiffering(t, replicas[leads], fmt.Sprint("s", i), odd)
			}
			for _, r := range replicas {
				if err := r.machine.WaitPosition(t.Context(), 4); err != nil {
					t.Fatal(err)
				}
			}
			if oddLeads {
				if err := replicas[leads].handOver(t.Context(), replicas[a].self); err != nil {
					t.Fatal(err)
				}
				if _, err := replicas[a].WaitLeadership(t.Context(), func(l raftnode.Leadership) bool { return l.Role == raftnode.Serving }); err != nil {
					t.Fatal(err)
				}
			}
			replicas[a].doubt(raftnode.Place{At: 2})
			replicas[b].doubt(raftnode.Place{At: 3})
			for _, at := range []int{a, b} {
				copiedAnew(t, managers[at], replicas[at])
			}
		})
	}
}

// A replica that cannot be read for another reason than damage is left alone: it may be closing, or the process has too many files open.
func TestWhatCannotBeReadNowIsNotDamaged(t *testing.T) {
	managers, replicas, leads := openThree(t)
	s, m := replicas[(leads+1)%3], managers[(leads+1)%3]
	appendDiffering(t, replicas[leads], "s", nil)
	for _, r := range replicas {
		if err := r.machine.WaitPosition(t.Context(), 1); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.machine.Close(); err != nil {
		t.Fatal(err)
	}
	if _, err := s.machine.Sums(0, 1); err == nil || errors.Is(err, fsm.ErrDamaged) {
		t.Fatalf("a closed state says %v", err)
	}
	if !m.resolve(&doubt{store: s, place: raftnode.Place{At: 1}}) {
		t.Error("it is asked again")
	}
	if f := m.Failures(); len(f) > 0 {
		t.Errorf("the replica is set aside: %v", f)
	}
}

// A leader may send what a replica contradicts while that is being opened, and has no group to ask others with.
func TestDoubtWhileAStoreIsOpened(t *testing.T) {
	m, open := openLone(t, Config{})
	m.doubt(&Store{spec: Spec{Name: "orders"}, waits: newWaits(), log: open.log}, raftnode.Place{Entry: true, At: 1})
	if err := m.Close(); err != nil { // it waits for what was begun
		t.Error(err)
	}
}
