package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestKillLeaderUnderLoad tests the main promise: an acknowledged append is stored once, at the reported
// position, however often its leader dies. Appends that clients of the other nodes send without waiting
// stay in their order.
func TestKillLeaderUnderLoad(t *testing.T) {
	e2e.Virtual(t, e2e.Always, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		load := testcluster.StartLoad(e2e.Clients(c, 4), "orders", 8)
		load.WaitAcks(t, 100)
		const kills = 3
		for range kills {
			leader := c.Leader(cl, "orders")
			n := c.Node(leader.Leader)
			inOrder(t, slices.DeleteFunc(slices.Clone(c.Nodes), func(o *testcluster.Node) bool { return o == n }),
				"orders", func() {
					n.Kill()
					load.WaitAcks(t, 100) // the others have taken over
				})
			n.Start()
			c.WaitReady()
			load.WaitAcks(t, 50)
		}
		load.Stop(t)
		if load.Acks() < kills*150 {
			t.Fatalf("only %d appends were acknowledged: the test has seen too little", load.Acks())
		}
		c.WaitSame("orders")
		for _, n := range c.Nodes {
			load.Check(t, client.New(n.Connect()), api.Local)
		}
		testcluster.Eventually(t, "the view has the last election", func() error {
			if got := c.Leader(cl, "orders"); got.Term < 2+kills {
				return fmt.Errorf("term is %d after %d kills: were they leaders?", got.Term, kills)
			}
			return nil
		})
	})
}

// TestOnlyTheDeadNodesStoresMove spreads three stores over three nodes, and kills one node. The store that
// the node did not lead is unaffected.
func TestOnlyTheDeadNodesStoresMove(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		place := map[string]string{"store_a": "n1", "store_b": "n1", "store_c": "n2", api.ConfigStore: "n3"}
		for store, node := range place {
			if store != api.ConfigStore {
				c.CreateStore(cl, store)
			}
			res, err := cl.Transfer(ctx, store, node)
			if err != nil {
				t.Fatalf("transfer %s to %s: %v", store, node, err)
			}
			if res.Leader != node {
				t.Fatalf("store %s is led by %s, wanted %s", store, res.Leader, node)
			}
		}
		testcluster.Eventually(t, "the view has the transfers", func() error {
			for store, node := range place {
				if l := c.Leader(cl, store); l.Leader != node {
					return fmt.Errorf("%+v", l)
				}
			}
			return nil
		})
		before := c.Leader(cl, "store_c")
		// The writer of store_c is at n3, so it sees neither the dead node nor a new leader.
		load := testcluster.StartLoad([]*client.Client{client.New(c.Node("n3").Connect())}, "store_c", 4)
		load.WaitAcks(t, 50)
		watch := c.Node("n3").Connect()
		events, err := watch.SubscribeSync("es.cluster.event.>")
		if err != nil {
			t.Fatal(err)
		}
		if err := watch.Flush(); err != nil {
			t.Fatal(err)
		}

		c.Node("n1").Kill()
		survivor := client.New(c.Node("n3").Connect())
		for _, store := range []string{"store_a", "store_b"} {
			if l := c.Leader(survivor, store); l.Leader == "n1" || l.Term < 3 {
				t.Errorf("store %s is led by %s in term %d after n1 died", store, l.Leader, l.Term)
			}
			if _, err := survivor.Store(store).Append(ctx, "s", []api.NewEvent{{Type: "After"}},
				client.Any); err != nil {
				t.Errorf("append to %s: %v", store, err)
			}
		}
		load.WaitAcks(t, 50)
		load.Stop(t)
		load.Check(t, survivor, "")
		// A subscriber is notified of both elections, each with the previous leader, and of the node being down.
		told := map[string]bool{}
		for len(told) < 3 {
			m, err := events.NextMsg(e2e.RequestTimeout)
			if err != nil {
				t.Fatalf("only these were told: %v: %v", told, err)
			}
			var leader api.LeaderEvent
			var member api.MemberEvent
			json.Unmarshal(m.Data, &leader)
			json.Unmarshal(m.Data, &member)
			switch {
			case leader.Store == api.ConfigStore, leader.Store == "store_c" && leader.Term <= before.Term:
				// The case above skips late events from the transfers.
			case leader.Kind == api.LeaderElected && leader.Previous == "n1":
				told[leader.Store] = true
			case member.Kind == "down" && member.Node == "n1":
				told["down"] = true
			case leader.Store == "store_c":
				t.Errorf("store_c's leadership moved: %s", m.Data)
			}
		}
		if !told["store_a"] || !told["store_b"] || !told["down"] {
			t.Errorf("these were told: %v", told)
		}
		// leaderships_moved is 3 if the config store moved a moment earlier.
		warns := regexp.MustCompile(
			`level=WARN msg="a member is down" member=n1 leaderships_moved=[23] without_leader=0`,
		)
		testcluster.Eventually(t, "the others' logs warn of it", func() error {
			for _, name := range []string{"n2", "n3"} {
				if log := c.Node(name).Log(); !warns.MatchString(log) {
					return fmt.Errorf("%s does not: %s", name, log)
				}
			}
			return nil
		})
		after := c.Leader(survivor, "store_c")
		if after.Leader != "n2" || after.Term != before.Term {
			t.Errorf("store_c was led by %s in term %d, now by %s in term %d: it should not have noticed",
				before.Leader, before.Term, after.Leader, after.Term)
		}
	})
}

// TestPausedLeader: a process that hangs (SIGSTOP) loses its stores, and what it sends afterwards does no harm.
func TestPausedLeader(t *testing.T) {
	e2e.Virtual(t, e2e.Always, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		leader := c.Leader(cl, "orders")
		hung := c.Node(leader.Leader)
		var others []*client.Client
		for _, n := range c.Nodes {
			if n != hung {
				others = append(others, client.New(n.Connect()))
			}
		}
		load := testcluster.StartLoad(others, "orders", 4)
		load.WaitAcks(t, 50)
		hung.Signal(syscall.SIGSTOP)
		load.WaitAcks(t, 50)
		hung.Signal(syscall.SIGCONT)
		load.WaitAcks(t, 50)
		load.Stop(t)
		c.WaitReady()
		c.WaitSame("orders")
		for _, n := range c.Nodes {
			load.Check(t, client.New(n.Connect()), api.Local)
		}
	})
}

// TestNoMajority: a store that has lost its majority refuses writes with a clear error, still answers local
// reads, and resumes when the majority is back.
func TestNoMajority(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		if _, err := cl.Store("orders").Append(ctx, "s", []api.NewEvent{{Type: "A"}}, client.NoStream); err != nil {
			t.Fatal(err)
		}
		c.WaitSame("orders")
		c.Nodes[0].Kill()
		c.Nodes[1].Kill()
		nc := c.Nodes[2].Connect()
		// The first attempt may reach the leader before it notices the loss. The entry is then in its log,
		// and may be committed when the majority is back.
		unknown := false
		testcluster.Eventually(t, "the write is refused with no_leader", func() error {
			var failed *api.Error
			err := e2e.Call(nc, "es.orders.write.append.s", `{"events":[{"id":"b","type":"B"}]}`,
				new(api.AppendResponse))
			if err != nil && !errors.As(err, &failed) {
				return err // the request was routed to a dead node
			}
			unknown = unknown || failed != nil && errors.Is(failed, api.ErrOutcomeUnknown)
			return e2e.WantError(failed, api.ErrNoLeader)
		})
		_, failed := e2e.Request[api.ReadResponse](t, nc, "es.orders.read.stream.s", "")
		if err := e2e.WantError(failed, api.ErrNoLeader); err != nil {
			t.Errorf("linearizable read: %v", err)
		}
		began := time.Now()
		_, failed = e2e.Request[api.TransferResponse](t, nc, "es.cluster.write.transfer.orders", "")
		if err := e2e.WantError(failed, api.ErrNoLeader); err != nil || time.Since(began) > 5*time.Second {
			t.Errorf("transfer: %v after %v", err, time.Since(began))
		}
		read, failed := e2e.Request[api.ReadResponse](t, nc, "es.orders.read.stream.s", `{"consistency":"local"}`)
		if failed != nil || len(read.Events) != 1 {
			t.Errorf("local read: %v, %d events", failed, len(read.Events))
		}
		if stdout, stderr, code := e2e.Quorate(t, c, "", "read", "orders", "--consistency", "local",
			"--server", c.Nodes[2].URL()); code != 0 || strings.Count(stdout, "\n") != 1 {
			t.Errorf("quorate read --consistency local: exit code %d, %s%s", code, stdout, stderr)
		}
		c.Nodes[0].Start()
		c.Nodes[1].Start()
		c.WaitReady()
		res, err := client.New(nc).Store("orders").Append(ctx, "s", []api.NewEvent{{ID: "b", Type: "B"}}, 0)
		if err != nil || res.Version != 1 || res.Duplicate && !unknown {
			t.Errorf("append after the majority is back: %v %+v (outcome unknown before: %v)", err, res, unknown)
		}
	})
}

// TestTransferUnderLoad moves a store's leadership back and forth under plain requests with fresh ids, from a
// client that does not retry. No request may be answered twice, and none may take effect twice.
func TestTransferUnderLoad(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		ctx, cancel := context.WithCancel(context.Background())
		defer cancel()
		type tally struct{ sent, acked, silent, refused int }
		results := make(chan tally, 6)
		var acks atomic.Int64
		for i := range cap(results) {
			nc := c.Nodes[i%3].Connect()
			go func() { // exits when ctx is done
				var sum tally
				for ; ctx.Err() == nil; sum.sent++ {
					m, err := nc.Request(fmt.Sprintf("es.orders.write.append.t-%d", i),
						[]byte(`{"events":[{"type":"A"}]}`), e2e.RequestTimeout)
					switch {
					case err != nil:
						sum.silent++
					case m.Header.Get(api.HeaderErrorCode) != "":
						sum.refused++
					default:
						sum.acked++
						acks.Add(1)
					}
				}
				results <- sum
			}()
		}
		const moves = 12
		for i := range int64(moves) {
			testcluster.Eventually(t, "20 appends are acknowledged for each move", func() error {
				if n := acks.Load(); n < 20*(i+1) {
					return fmt.Errorf("%d are", n)
				}
				return nil
			})
			move, stop := context.WithTimeout(ctx, testcluster.Patience)
			if _, err := cl.Transfer(move, "orders", ""); err != nil {
				t.Error(err)
			}
			stop()
		}
		cancel()
		var sum tally
		for range cap(results) {
			r := <-results
			sum.sent, sum.acked, sum.silent, sum.refused = sum.sent+r.sent, sum.acked+r.acked,
				sum.silent+r.silent, sum.refused+r.refused
		}
		t.Logf("%d moves, %+v", moves, sum)
		info, failed := e2e.Request[api.StoreInfoResponse](t, cl.Conn(), "es.orders.read.info", "")
		if failed != nil {
			t.Fatal(failed)
		}
		if got := int(info.Events); got < sum.acked || got > sum.acked+sum.silent {
			t.Errorf("%d events, %d acknowledged and %d unanswered: something was lost or doubled",
				got, sum.acked, sum.silent)
		}
		// A request that is on its way to the old leader's server in the instant in which its subscription is
		// withdrawn gets no answer, because NATS delivers at most once. Such losses must stay rare.
		if sum.silent > moves/4 || sum.refused > 0 {
			t.Errorf("%d requests got no answer and %d were refused while leadership moved %d times",
				sum.silent, sum.refused, moves)
		}
	})
}
