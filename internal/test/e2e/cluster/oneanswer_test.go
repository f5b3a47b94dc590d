package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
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

// TestOneAnswerWhileAStoreIsDeleted: a request to a store that is being deleted is answered by exactly one
// node. If two nodes answered, they could contradict each other.
func TestOneAnswerWhileAStoreIsDeleted(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		nc := c.Nodes[0].Connect()
		for round := range 3 {
			store := fmt.Sprint("orders", round)
			c.CreateStore(cl, store)
			inbox := nats.NewInbox()
			sub, err := nc.SubscribeSync(inbox + ".*")
			if err != nil {
				t.Fatal(err)
			}
			sub.SetPendingLimits(-1, -1)
			const until = 200
			requests := []int{2800, 800, 800}[round] // the first round lasts longer than the subscription stays unused
			deleted := make(chan error, 1)
			pace := time.NewTicker(time.Millisecond)
			for i := range requests {
				if i == until {
					go func() { // exits when the delete returns
						_, err := cl.DeleteStore(context.Background(), store, api.ConfigDeleteRequest{})
						deleted <- err
					}()
				}
				if err := nc.PublishRequest("es."+store+".write.append.a", fmt.Sprintf("%s.%d", inbox, i),
					[]byte(`{"events":[{"type":"A"}]}`)); err != nil {
					t.Fatal(err)
				}
				<-pace.C
			}
			pace.Stop()
			if err := <-deleted; err != nil {
				t.Fatal(err)
			}
			answers := map[string][]string{}
			for { // until no answer has come for a while: the test is about extra answers
				quiet := time.Second
				if len(answers) < requests*9/10 {
					quiet = testcluster.Patience
				}
				m, err := sub.NextMsg(quiet)
				if err != nil {
					break
				}
				answers[m.Subject] = append(answers[m.Subject], string(m.Data))
			}
			twice := 0
			for subject, list := range answers {
				if len(list) > 1 {
					twice++
					if twice <= 3 {
						t.Errorf("request %s has %d answers: %s", subject, len(list), strings.Join(list, "\n   "))
					}
				}
			}
			if twice > 0 {
				t.Errorf("%d of %d requests have more than one answer", twice, requests)
			}
			if len(answers) < requests*9/10 { // a request that is in flight while a subscription is removed may be lost
				t.Errorf("only %d of %d requests were answered", len(answers), requests)
			}
		}
	})
}

// TestARefusalIsTrue: if the reply says "nothing was written", then nothing was. A leader that loses both
// followers cannot know what happens to its pending writes, and must report that if no other leader appears.
func TestARefusalIsTrue(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		leader := c.Node(c.Leader(cl, "orders").Leader)
		nc := leader.Connect()
		var mu sync.Mutex // guards answers
		answers := map[string]string{}
		var wg sync.WaitGroup
		send := func(n int) {
			pace := time.NewTicker(time.Millisecond)
			defer pace.Stop()
			for range n {
				mu.Lock()
				id := fmt.Sprint("e", len(answers))
				answers[id] = "none"
				mu.Unlock()
				wg.Go(func() {
					m, err := nc.Request("es.orders.write.append.a", []byte(`{"events":[{"id":"`+id+`","type":"A"}]}`),
						2*e2e.RequestTimeout)
					name := "no reply" // a missing reply claims nothing
					if err == nil {
						var reply api.AppendResponse
						name = "acknowledged"
						if json.Unmarshal(m.Data, &reply) != nil {
							name = string(m.Data)
						} else if reply.Error != nil {
							name = reply.Error.Name
						}
					}
					mu.Lock()
					defer mu.Unlock()
					answers[id] = name
				})
				<-pace.C
			}
		}
		send(300)
		wg.Wait()
		both := make(chan struct{})
		go func() { // exits when the nodes are dead
			defer close(both)
			for _, n := range c.Nodes {
				if n != leader {
					n.Signal(syscall.SIGKILL)
				}
			}
		}()
		send(300)
		<-both
		wg.Wait()
		for _, n := range c.Nodes {
			if n != leader {
				n.Kill() // the node is dead already; this lets it start again
				n.Start()
			}
		}
		c.WaitReady()
		there := map[string]bool{}
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		for e, err := range cl.Store("orders").ReadStream(ctx, "a", client.ReadOptions{}) {
			if err != nil {
				t.Fatal(err)
			}
			there[e.ID] = true
		}
		counts := map[string]int{}
		for id, name := range answers {
			counts[fmt.Sprintf("%s, written: %v", name, there[id])]++
			switch {
			case name == "acknowledged" && !there[id]:
				t.Errorf("append %s was acknowledged and is not there", id)
			case name != "acknowledged" && name != api.ErrOutcomeUnknown.Name && name != "no reply" && there[id]:
				t.Errorf("append %s was refused with %s, and it is there", id, name)
			}
		}
		t.Log(counts)
		if counts["acknowledged, written: true"] < 300 || len(counts) < 2 {
			t.Error("the test has seen too little")
		}
	})
}

// TestALeaderThatOnlyRaftReaches: the cluster port of the leader's host is closed but its Raft port is open,
// so it remains the leader. Requests at the other nodes are still answered, and those nodes stop when asked
// to. They must not search for the leader forever in a busy loop.
func TestALeaderThatOnlyRaftReaches(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		nw := testcluster.NewNetwork(t, 3)
		c := testcluster.NewAt(t, nw.Places())
		c.StartAll()
		cl := c.Client()
		c.CreateStore(cl, "orders")
		leader := c.Leader(cl, "orders").Leader
		other := c.Nodes[0]
		if other.Name == leader {
			other = c.Nodes[1]
		}
		_, port, err := net.SplitHostPort(other.Route)
		if err != nil {
			t.Fatal(err)
		}
		nc := other.Connect()
		echo := "echo" // this subject has a responder for as long as the route is up
		at := c.Node(leader).Connect()
		if _, err := at.Subscribe(echo, func(m *nats.Msg) { m.Respond(nil) }); err != nil {
			t.Fatal(err)
		}
		ping := func() error {
			_, err := nc.Request(echo, nil, time.Second)
			return err
		}
		testcluster.Eventually(t, "the route carries requests", ping)
		hostOf(nw, c, leader).Close(port)
		// Until the route is cut, a request may be lost in it.
		testcluster.Eventually(t, "the route is lost", func() error {
			if err := ping(); !errors.Is(err, nats.ErrNoResponders) {
				return fmt.Errorf("a request through it ends with %v", err)
			}
			return nil
		})
		testcluster.Eventually(t, "the node has noticed", func() error {
			_, err := nc.Request("es.orders.write.append.a", []byte(`no append`), time.Second)
			return err
		})
		for range 3 {
			if _, refused := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append.a",
				`{"events":[{"type":"A"}]}`); refused == nil {
				t.Error("an append reached the leader")
			}
		}
		// The node retries this for ten seconds.
		m, err := nc.Request("es.cluster.write.transfer.orders",
			fmt.Appendf(nil, `{"to":%q}`, leader), testcluster.Patience)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(m.Data), api.ErrOutcomeUnknown.Name) {
			t.Errorf("a leader that takes no requests counts as one: %s", m.Data)
		}
		if code := other.Stop(); code != 0 {
			t.Errorf("exit code %d", code)
		}
	})
}
