package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/sim"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// The leader n1 is paused while its store moves to n4. Then n4 goes down, and the store is told to move back.
// The empty replicas on n2 and n3 must not give n1 a majority when it resumes.
func TestAPausedLeaderCommitsNothingWithEmptyReplicas(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		nw := testcluster.NewNetwork(t, 7)
		c := testcluster.NewAt(t, nw.Places())
		c.StartAll()
		s := newSleepers(t, c)
		n1, n2, n3, n4 := s.Nodes[0], s.Nodes[1], s.Nodes[2], s.Nodes[3]
		s.Cl = client.New(s.Nodes[4].Connect())
		s.Create("orders", api.StoreOptions{Nodes: "n1,n2,n3"})
		s.Must(s.Cl.Transfer(e2e.Patiently(t), "orders", "n1"))
		s.Must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n5"))
		n1.Signal(syscall.SIGSTOP)
		nw.Hosts[0].Isolate()
		place := func(nodes api.NodeNames, done func() error) {
			testcluster.Eventually(t, "the store is to be on "+string(nodes), func() error {
				options := &api.StoreOptions{Nodes: nodes}
				// The error is ignored, because the call may find no leader.
				s.Cl.CreateStore(e2e.Patiently(t), "orders", api.ConfigPutRequest{Options: options})
				return done()
			})
		}
		hasReplica := func(n *testcluster.Node) func() error {
			return func() error {
				_, err := os.Stat(filepath.Join(n.Data, "stores", s.Folders["orders"], "store.db"))
				return err
			}
		}
		place("n4", hasReplica(n4))
		s.keepsMoved(n2, 1)
		s.keepsMoved(n3, 1)
		s.Write("orders")
		n4.Kill()
		place("n1,n2,n3", hasReplica(n2))
		place("n1,n2,n3", hasReplica(n3))
		nw.Heal()
		n1.Signal(syscall.SIGCONT)
		for range 5 {
			const event = `{"events":[{"type":"T"}]}`
			if e2e.Call(s.At(n2), "es.orders.write.append.s", event, new(api.AppendResponse)) == nil {
				t.Fatal("a write is acknowledged without the replica that has the last event")
			}
		}
		n4.Start()
		s.WaitReplicas(s.Cl, "orders", "n1", "n2", "n3")
		s.have(2, "orders")
	})
}

// A store returns to n2, which gets the whole state at once, and the log only slowly. The start of that log
// names n2 as the only voter. n2 dies as soon as its copy counts as complete, and must not elect itself later.
func TestACopyIsNotCompleteBeforeItsLog(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		n1, n2 := s.Nodes[0], s.Nodes[1]
		s.Cl = client.New(s.Nodes[2].Connect())
		s.Must(s.Cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n3"))
		st := s.Create("orders", api.StoreOptions{Nodes: "n2"})
		s.Must(st.Append(e2e.Patiently(t), "other", []api.NewEvent{{Type: "T"}}, client.Any))
		s.Must(st.EraseStream(e2e.Patiently(t), "other", api.EraseRequest{})) // an erasure truncates the Raft log
		testcluster.Eventually(t, "the log is cut", func() error {
			_, err := os.Stat(filepath.Join(n2.Data, "stores", s.Folders["orders"], "snapshot.json"))
			return err
		})
		const entries = 2500
		for range entries {
			s.Write("orders")
		}
		place := func(nodes api.NodeNames) {
			options := &api.StoreOptions{Nodes: nodes}
			s.Must(s.Cl.CreateStore(e2e.Patiently(t), "orders", api.ConfigPutRequest{Options: options}))
		}
		place("n1")
		s.keepsMoved(n2, 1)
		sim.Net().SetLatency(50*time.Millisecond, 0, 1)
		place("n2")
		for _, joining := range []bool{true, false} {
			testcluster.Eventually(t, "the copy begins and ends", func() error {
				_, err := os.Stat(filepath.Join(n2.Data, "stores", s.Folders["orders"], "join.json"))
				if (err == nil) != joining {
					return fmt.Errorf("join.json: %v", err)
				}
				return nil
			})
		}
		n2.Kill()
		sim.Net().SetLatency(sim.Latency, 0, 1)
		// If n2 is already a voter, this append fails, but may still take effect.
		e2e.Call(s.At(n1), "es.orders.write.append.s", `{"events":[{"id":"last","type":"T"}]}`, new(api.AppendResponse))
		n2.Start()
		s.WaitReplicas(s.Cl, "orders", "n2")
		s.Must(st.Append(e2e.Patiently(t), "s", []api.NewEvent{{ID: "last", Type: "T"}}, client.Any))
		s.Write("orders")
		s.have(1+entries+2, "orders")
	})
}
