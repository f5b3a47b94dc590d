package stores

import (
	"bytes"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// appendDiffering has one replica apply a different event from the others, and appends the others'
// event at the leader.
func appendDiffering(t *testing.T, leader *Store, stream string, odd *Store) {
	t.Helper()
	if odd != nil {
		if err := odd.Machine.WaitPosition(t.Context(), leader.Machine.LastPosition()); err != nil {
			t.Fatal(err)
		}
		index, term := odd.Machine.Applied()
		other := fsm.Encode(fsm.Append{Time: 1, Stream: stream, Expected: api.ExpectAny, Events: []fsm.EventRecord{{
			ID: "x", Type: "T", Data: []byte("another"),
		}}})
		odd.Machine.ApplyBatch([]*raft.Log{{Index: index + 1, Term: term, Type: raft.LogCommand, Data: other}})
	}
	if _, err := leader.Append(&replica.Append{
		Stream: stream, Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", DataBase64: marked}},
	}); err != nil {
		t.Fatal(err)
	}
}

// recopied waits until a new replica with the four events has replaced the old one.
func recopied(t *testing.T, m *Manager, old *Store) {
	t.Helper()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for deadline := time.Now().Add(30 * time.Second); ; <-tick.C {
		if s, open := m.Get("orders"); open && s != old {
			page, err := s.Machine.ReadAll(fsm.AllQuery{Limit: 9, MaxBytes: 1 << 20})
			if err == nil && len(page.Events) == 4 && !slices.ContainsFunc(page.Events, func(e api.Event) bool {
				return !bytes.Equal(e.DataBase64, marked)
			}) {
				return
			}
		}
		if time.Now().After(deadline) {
			t.Fatalf("the replica is not copied anew: %v", m.Failures())
		}
	}
}

// Two of three replicas may each differ from the other two in one event. They are recopied one after the other: if
// both started over at once, no majority would be left to let them in again. One of them may be the leader.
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
				if err := r.Machine.WaitPosition(t.Context(), 4); err != nil {
					t.Fatal(err)
				}
			}
			if oddLeads {
				if err := replicas[leads].HandOver(t.Context(), managers[a].cfg.Node.ServerID()); err != nil {
					t.Fatal(err)
				}
				if _, err := replicas[a].WaitLeadership(t.Context(), func(l raftnode.Leadership) bool {
					return l.Role == raftnode.Serving
				}); err != nil {
					t.Fatal(err)
				}
			}
			replicas[a].Doubt(raftnode.Place{At: 2})
			replicas[b].Doubt(raftnode.Place{At: 3})
			for _, at := range []int{a, b} {
				recopied(t, managers[at], replicas[at])
			}
		})
	}
}
