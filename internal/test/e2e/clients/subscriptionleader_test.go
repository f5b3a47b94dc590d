package clients

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestCatchUp: a reader that begins anywhere sees every later position once and in order, from history into
// newly written events, even while leaders die.
func TestCatchUp(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		load := testcluster.StartLoad(e2e.Clients(c, 2), "orders", 4)
		load.WaitAcks(t, 200)
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		info, err := cl.Store("orders").Info(ctx)
		if err != nil {
			t.Fatal(err)
		}
		read, stop := context.WithCancel(context.Background())
		defer stop()
		var mu sync.Mutex
		var wg sync.WaitGroup
		starts := []uint64{0, info.LastPosition / 2, info.LastPosition}
		reached := make([]uint64, len(starts))
		for i, after := range starts {
			reached[i] = after
			reader := c.Client()
			wg.Go(func() { // exits when read is done
				for e, err := range reader.Store("orders").ReadAll(read,
					client.ReadOptions{From: after, Follow: true, Consistency: api.Local}) {
					if read.Err() != nil {
						return
					}
					if err != nil {
						t.Errorf("the reader from %d: %v", after, err)
						return
					}
					mu.Lock()
					if e.Position != reached[i]+1 {
						t.Errorf("the reader from %d got %d after %d", after, e.Position, reached[i])
					}
					reached[i] = e.Position
					mu.Unlock()
				}
			})
		}
		n := c.Node(c.Leader(cl, "orders").Leader)
		n.Kill()
		load.WaitAcks(t, 200)
		n.Start()
		c.WaitReady()
		load.WaitAcks(t, 100)
		load.Stop(t)
		if info, err = cl.Store("orders").Info(e2e.Patiently(t)); err != nil {
			t.Fatal(err)
		}
		testcluster.Eventually(t, "all readers are at the end", func() error {
			mu.Lock()
			defer mu.Unlock()
			for i := range reached {
				if reached[i] < info.LastPosition {
					return fmt.Errorf("the reader from %d is at %d of %d", starts[i], reached[i], info.LastPosition)
				}
			}
			return nil
		})
		stop()
		wg.Wait()
	})
}

// TestPausedLeaderDeliversNothingOld: a leader that was paused, and does not know yet that another one took
// over, must not deliver what was acknowledged at the new leader.
func TestPausedLeaderDeliversNothingOld(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		for try := 1; pauseLeader(t, c, fmt.Sprint("orders", try)) == 0; try++ {
			if try == 3 {
				t.Fatal("no fetch was answered: the test has seen nothing")
			}
		}
	})
}

// pauseLeader returns how many fetches were answered by a node that was the leader before it was paused.
func pauseLeader(t *testing.T, c *testcluster.Cluster, store string) (answered int) {
	cl := c.Client()
	c.CreateStore(cl, store)
	const events = 40
	old := c.Node(c.Leader(cl, store).Leader)
	atOld := old.Connect()
	for i := range events {
		if _, failed := e2e.Request[api.Reply](t, atOld, "es."+store+".write.append.s",
			fmt.Sprintf(`{"events":[{"type":"T","data":%d}]}`, i)); failed != nil {
			t.Fatal(failed)
		}
	}
	sub := e2e.Subscription{T: t, NC: atOld, Store: store, Name: "work"}
	sub.Create(`{}`)
	if got := sub.Fetch(`{"limit":1}`); len(got) != 1 { // the other events stay in the leader's memory
		t.Fatal(got)
	}
	old.Signal(syscall.SIGSTOP)
	defer old.Signal(syscall.SIGCONT)
	var rest *nats.Conn
	for _, node := range c.Nodes {
		if node != old {
			rest = node.Connect()
		}
	}
	acked := 0
	testcluster.Eventually(t, "the next leader delivers all, and all is acknowledged", func() error {
		var page api.SubscriptionFetchResponse
		k := &consumers{}
		if !k.ask(rest, sub.Subject("fetch"), `{"limit":100}`, &page) || len(page.Events) == 0 {
			var info api.SubscriptionResponse // the last ack may have been carried out without an answer
			if k.refused == 0 && k.ask(rest, "es."+store+".read.subscription."+sub.Name, ``, &info) &&
				info.Cursor >= events {
				return nil
			}
			return fmt.Errorf("%d are acknowledged", acked)
		}
		var r api.SubscriptionAckRequest
		for _, e := range page.Events {
			r.Positions = append(r.Positions, e.Position)
		}
		payload, _ := json.Marshal(r)
		var ack api.SubscriptionAckResponse
		if !k.ask(rest, sub.Subject("ack"), string(payload), &ack) || ack.Cursor < events {
			acked += ack.Done
			return fmt.Errorf("%d are acknowledged", acked)
		}
		return nil
	})
	// These fetches wait in the paused node's socket, and the node sees them as soon as it resumes.
	const fetches = 20
	answers := make(chan *nats.Msg, fetches)
	inbox, err := atOld.ChanSubscribe(nats.NewInbox(), answers)
	if err != nil {
		t.Fatal(err)
	}
	for range fetches {
		if err := atOld.PublishRequest(sub.Subject("fetch"), inbox.Subject, []byte(`{"limit":1}`)); err != nil {
			t.Fatal(err)
		}
	}
	old.Signal(syscall.SIGCONT)
	for range fetches {
		select {
		case m := <-answers:
			// No responders: the server routed the request to a node whose route it has just found to be broken.
			if len(m.Data) == 0 && m.Header.Get("Status") == "503" {
				continue
			}
			answered++
			var page api.SubscriptionFetchResponse
			if err := json.Unmarshal(m.Data, &page); err != nil {
				t.Fatal(err)
			}
			if len(page.Events) > 0 {
				t.Errorf("delivered again, though it is acknowledged: %s", m.Data)
			}
		// NATS delivers at most once, and the node's routes broke while it was paused.
		case <-time.After(e2e.RequestTimeout):
			return answered
		}
	}
	return answered
}

// TestWaitingFetches: a fetch that waits is not lost when leadership moves, and does not keep a node from
// stopping. Either it is answered, or, if a node that stood in for the old leader has it, it continues to
// wait at the new leader and gets the next event.
func TestWaitingFetches(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		nc := c.Node("n1").Connect()
		for _, to := range []string{"n2", "n3"} {
			sub := e2e.Subscription{T: t, NC: nc, Store: "orders", Name: "work-" + to}
			sub.Create(`{"from_end":true}`)
			answers := make(chan *nats.Msg, 1)
			inbox, err := nc.ChanSubscribe(nats.NewInbox(), answers)
			if err == nil {
				err = nc.PublishRequest(sub.Subject("fetch"), inbox.Subject, []byte(`{"wait_ms":60000}`))
			}
			if err != nil {
				t.Fatal(err)
			}
			// Find the leader. Only the leader knows about fetches, and the other nodes' idea of the leader
			// may be slightly out of date.
			var at *testcluster.Node
			testcluster.Eventually(t, "the fetch waits", func() error {
				for _, node := range c.Nodes {
					info, failed := e2e.Request[api.SubscriptionResponse](t, node.Connect(),
						"es.orders.read.subscription."+sub.Name, `{"consistency":"local"}`)
					if failed == nil && info.Waiting != nil && *info.Waiting == 1 {
						at = node
						return nil
					}
				}
				return fmt.Errorf("nobody says so")
			})
			if to == "n2" {
				leader := "n2"
				if at.Name == "n2" {
					leader = "n3"
				}
				if _, err := cl.Transfer(ctx, "orders", leader); err != nil {
					t.Fatal(err)
				}
			} else {
				begun := time.Now()
				if code := at.Stop(); code != 0 || time.Since(begun) > 15*time.Second {
					t.Errorf("the node stopped with %d after %v", code, time.Since(begun))
				}
			}
			if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.s",
				`{"events":[{"type":"A"}]}`); failed != nil {
				t.Errorf("an append after the change of leader: %v", failed)
			}
			select {
			case m := <-answers:
				var page api.SubscriptionFetchResponse
				if err := json.Unmarshal(m.Data, &page); err != nil || page.Error != nil || len(page.Events) > 1 {
					t.Errorf("the fetch that waited: %v %s", err, m.Data)
				}
			case <-time.After(testcluster.Patience):
				t.Fatalf("the fetch that waited was not answered (%s; the client is at n1)", to)
			}
		}
	})
}
