package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// stallingRelay passes connections on to an address. After stall, they stay open and carry nothing.
func stallingRelay(t *testing.T, to string) (address string, stall func()) {
	address = fmt.Sprint("127.0.0.1:", testcluster.FreePorts(t, 1)[0])
	l, err := net.Listen("tcp", address)
	e2e.Succeeds(t)(l, err)
	t.Cleanup(func() { l.Close() })
	var stalled atomic.Bool
	pump := func(from, to net.Conn) { // ends when either node closes its side
		defer to.Close()
		for buffer := make([]byte, 64<<10); ; {
			n, err := from.Read(buffer)
			if err != nil {
				return
			} else if !stalled.Load() {
				to.Write(buffer[:n])
			}
		}
	}
	go func() { // ends with the listener
		for in, err := l.Accept(); err == nil; in, err = l.Accept() {
			if out, err := net.Dial("tcp", to); err != nil {
				in.Close()
			} else {
				go pump(in, out)
				go pump(out, in)
			}
		}
	}()
	return address, func() { stalled.Store(true) }
}

// startStuck returns a cluster whose node n1 has the only replica of store s. That node gets requests, but no change of
// the configuration.
func startStuck(t *testing.T, flags ...string) (*testcluster.Cluster, *client.Client) {
	c := testcluster.New(t, 3)
	relay, stall := stallingRelay(t, c.Nodes[0].Raft)
	c.Nodes[0].Flags(append([]string{"--raft-advertise", relay}, flags...)...)
	c.StartAll()
	cl, must := client.New(c.Nodes[1].Connect()), e2e.Succeeds(t)
	must(cl.Transfer(e2e.Patiently(t), api.ConfigStore, "n2"))
	must(cl.CreateStore(e2e.Patiently(t), "s", onNode("n1")))
	for range 20 { // so many that the store has a write subscription
		e2e.AppendAs(t, cl, "s", "old")
	}
	stall()
	return c, cl
}

func onNode(name string) api.ConfigPutRequest {
	return api.ConfigPutRequest{Options: &api.StoreOptions{Nodes: api.NodeNames(name)}}
}

func awaitRefusal(t *testing.T, stuck *testcluster.Node) {
	nc := stuck.Connect()
	testcluster.Eventually(t, "the stuck node refuses reads", func() error {
		var res api.ReadResponse
		if err := e2e.Call(nc, "es.s.read.all", "{}", &res); err == nil && res.Incarnation == 1 {
			return errors.New("it returns the deleted store's events")
		}
		return nil
	})
}

// TestACreationStopsTheDeletedStoreAtOnce: the stuck node does not wait until its catch-up has failed.
func TestACreationStopsTheDeletedStoreAtOnce(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c, cl := startStuck(t)
		began, must := time.Now(), e2e.Succeeds(t)
		must(nil, cl.Conn().PublishRequest("es.config.write.delete.s", cl.Conn().NewInbox(), []byte("{}")))
		testcluster.Eventually(t, "the deletion is recorded", func() error {
			if _, err := cl.StoreRecord(e2e.Patiently(t), "s"); !errors.Is(err, api.ErrConfigNotFound) {
				return fmt.Errorf("the record is there: %v", err)
			}
			return nil
		})
		must(nil, cl.Conn().PublishRequest("es.config.write.put.s", cl.Conn().NewInbox(),
			[]byte(`{"options":{"nodes":["n2"]}}`)))
		awaitRefusal(t, c.Nodes[0])
		if took := time.Since(began); took > 2*time.Second { // of virtual time
			t.Errorf("the deleted store has served for %v", took)
		}
	})
}

// TestADeletedStoreTakesNoWriteOfItsSuccessor: its only node is stuck.
func TestADeletedStoreTakesNoWriteOfItsSuccessor(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c, cl := startStuck(t)
		if e2e.Call(cl.Conn(), "es.config.write.delete.s", "{}", new(api.ConfigPutResponse)) == nil {
			t.Fatal("n1 has carried out the deletion")
		}
		awaitRefusal(t, c.Nodes[0])
		must := e2e.Succeeds(t)
		must(cl.CreateStore(e2e.Patiently(t), "s", onNode("n2")))

		acknowledged := 0
		for _, node := range c.Nodes {
			nc := node.Connect()
			for range 10 {
				var res api.AppendResponse
				err := e2e.Call(nc, "es.s.write.append.new", `{"events":[{"type":"A"}]}`, &res)
				if err == nil {
					acknowledged++
				} else if node.Name != "n1" {
					t.Errorf("an append at %s: %v", node.Name, err)
				}
			}
		}
		info, err := cl.Store("s").Info(e2e.Patiently(t))
		if must(info, err); int(info.LastPosition) < acknowledged {
			t.Errorf("the store has %d of %d acknowledged events", info.LastPosition, acknowledged)
		}
	})
}

// TestANodeThatReturnsLosesNoWrite: it has the only replica of a store that was erased and recreated meanwhile. It
// stays stuck, since in virtual time its catch-up would beat any write.
func TestANodeThatReturnsLosesNoWrite(t *testing.T) {
	for name, leave := range map[string]func(*testcluster.Node) (end func()){
		"killed": func(n *testcluster.Node) func() { n.Kill(); return n.Start },
		"paused": func(n *testcluster.Node) func() {
			n.Signal(syscall.SIGSTOP)
			return func() { n.Signal(syscall.SIGCONT) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			e2e.Virtual(t, e2e.Never, func(t *testing.T) {
				c, cl := startStuck(t)
				end, must := leave(c.Nodes[0]), e2e.Succeeds(t)
				must(cl.EraseStore(e2e.Patiently(t), "s", api.StoreEraseRequest{}))
				must(cl.CreateStore(e2e.Patiently(t), "s", onNode("n2")))

				var acknowledged atomic.Uint64
				var writers sync.WaitGroup
				writing, stop := context.WithTimeout(t.Context(), 10*time.Second) // the load lasts so long
				defer stop()
				writeAt := func(node *testcluster.Node) {
					nc := node.Connect()
					writers.Go(func() {
						for tick := time.Tick(20 * time.Millisecond); writing.Err() == nil; <-tick {
							if e2e.Call(nc, "es.s.write.append.new", `{"events":[{"type":"A"}]}`,
								new(api.AppendResponse)) == nil {
								acknowledged.Add(1)
							}
						}
					})
				}
				writeAt(c.Nodes[1])
				writeAt(c.Nodes[2])
				end()
				writeAt(c.Nodes[0])
				writers.Wait()
				info, err := cl.Store("s").Info(e2e.Patiently(t))
				if must(info, err); info.LastPosition < acknowledged.Load() || info.LastPosition == 0 {
					t.Errorf("the store has %d of %d acknowledged events", info.LastPosition, acknowledged.Load())
				}
			})
		})
	}
}

// TestAThawedNodeReadsNoErasedStoreThatSleeps: no replica is open that would ask a leader.
func TestAThawedNodeReadsNoErasedStoreThatSleeps(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c, cl := startStuck(t, e2e.SleepSoon...)
		nc, must := c.Nodes[0].Connect(), e2e.Succeeds(t)
		testcluster.Eventually(t, "the store sleeps", func() error {
			if !c.Leader(cl, "s").Asleep {
				return errors.New("it is awake")
			}
			return nil
		})
		c.Nodes[0].Signal(syscall.SIGSTOP)
		must(cl.EraseStore(e2e.Patiently(t), "s", api.StoreEraseRequest{}))
		c.Nodes[0].Signal(syscall.SIGCONT)
		for _, request := range []string{`{"after":20}`, "{}"} {
			if err := e2e.Call(nc, "es.s.read.all", request, new(api.ReadResponse)); !errors.Is(err, api.ErrNotReady) {
				t.Errorf("a read with %s gets %v", request, err)
			}
		}
	})
}

// TestAStoppingNodeIsNotAbsent: it leads a store that no other node can take over, and so answers reads to the end.
func TestAStoppingNodeIsNotAbsent(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		e2e.Succeeds(t)(c.Client().CreateStore(e2e.Patiently(t), "s", onNode("n1")))
		reading, stop := context.WithCancel(t.Context())
		var readers sync.WaitGroup
		for _, node := range c.Nodes[:2] {
			nc := node.Connect()
			readers.Go(func() {
				for tick := time.Tick(20 * time.Millisecond); reading.Err() == nil; <-tick {
					_ = nc.PublishRequest("es.s.read.all", nc.NewInbox(), nil) // only the stop is judged
				}
			})
		}
		began := time.Now()
		if code := c.Nodes[0].Stop(); code != 0 || time.Since(began) > 5*time.Second { // of virtual time
			t.Errorf("the node exits with %d after %v", code, time.Since(began))
		}
		stop()
		readers.Wait()
	})
}
