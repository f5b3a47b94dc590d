package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestALostErasureBehindAHub: a view has followed an erasure that the store loses, and another gets its number. The
// view's connection never breaks, and it does not see the store in between.
func TestALostErasureBehindAHub(t *testing.T) {
	for _, name := range []string{"", "reports"} {
		t.Run(name, func(t *testing.T) {
			e2e.Virtual(t, e2e.Never, func(t *testing.T) { lostErasureBehindAHub(t, name) })
		})
	}
}

func lostErasureBehindAHub(t *testing.T, name string) {
	h := e2e.NewHub(t, "app").Start()
	s := newSleepers(t, testcluster.Start(t, 1, "--leaf-remote", h.Remote(), "--leaf-creds", h.Creds["app"]))
	s.run("store", "create", "orders")
	s.run("append", "orders", "a", "T", "0")
	s.run("append", "orders", "b", "T", "0")
	restore := s.snapshotMachines(s.Nodes...)
	h.Serves("app", 1)

	var mu sync.Mutex // guards erased
	var erased []api.Digest
	follows := func(stream string) {
		testcluster.Eventually(t, "the view erases "+stream, func() error {
			mu.Lock()
			defer mu.Unlock()
			if !slices.Contains(erased, api.StreamHash(stream)) {
				return fmt.Errorf("it has had %d erasures", len(erased))
			}
			return nil
		})
	}
	line := new(mutedLine)
	v := &client.View{
		Store: client.New(h.Connect("app", nats.SetCustomDialer(line))).Store("orders"), Name: name,
		Apply: func(context.Context, client.Batch) error { return nil },
		Erase: func(_ context.Context, some []api.Erasure, _ client.ErasureMark) error {
			mu.Lock()
			defer mu.Unlock()
			for _, e := range some {
				erased = append(erased, e.Hash)
			}
			return nil
		},
	}
	e2e.Background(t, func(ctx context.Context) { v.Run(ctx) })
	s.run("stream", "erase", "orders", "a")
	follows("a")

	line.muted.Store(true)
	restore()
	s.run("stream", "erase", "orders", "b")
	if name == "" { // nothing else makes it look
		s.run("append", "orders", "c", "T", "0")
	}
	line.muted.Store(false)
	<-time.After(time.Minute) // in virtual time: an idle view checks its entry that often
	follows("b")
}

// mutedLine is one connection, which loses what is sent while it is muted.
type mutedLine struct {
	net.Conn
	muted atomic.Bool
}

func (l *mutedLine) Dial(network, address string) (_ net.Conn, err error) {
	if l.Conn != nil {
		return nil, errors.New("the connection has broken")
	}
	l.Conn, err = net.Dial(network, address)
	return l, err
}

func (l *mutedLine) Write(p []byte) (int, error) {
	if l.muted.Load() {
		return len(p), nil
	}
	return l.Conn.Write(p)
}

// TestASubscriptionThatARecoveryHasLost: its consumer has had the events of a stream that is erased while it is away.
func TestASubscriptionThatARecoveryHasLost(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3))
		left := s.Nodes[0]
		s.run("store", "create", "gone") // the remaining node has it by the time that it has the next one
		s.run("store", "create", "older")
		s.run("append", "older", "a", "T", "0")
		s.awaitCopy(left, "older", 1)
		left.Stop()
		s.Asks(s.Nodes[1], "older.write.subscription.create.crm", "")
		s.KillAll()
		s.run("recover", "--data", left.Data, "--lost", "n2,n3", "--accept-loss")
		left.Start()
		s.WaitReady()
		for _, n := range s.Nodes[1:] { // while a node is down, no consumer counts as new
			s.Must(nil, os.RemoveAll(n.Data))
			n.Start()
			testcluster.Eventually(t, n.Name+" is replaced", func() error {
				if _, stderr, code := s.Run(t, "", "cluster", "replace", n.Name); code != 0 {
					return errors.New(stderr)
				}
				return nil
			})
		}
		s.WaitReady()
		s.run("store", "create", "younger")
		s.run("append", "younger", "a", "T", "0")
		for store, want := range map[string]uint64{"older": 1, "younger": 0} {
			s.Asks(left, store+".write.erase.a", "")
			s.run("subscription", "create", store, "crm")
			s.Asks(left, store+".write.subscription.fetch.crm", `{"erasures":true}`)
			info, err := client.New(left.Connect()).Store(store).Subscription("crm").Info(e2e.Patiently(t))
			if err != nil || info.ErasuresOwed != want {
				t.Errorf("%s: %+v, %v; want %d erasures owed", store, info, err, want)
			}
		}
		s.Asks(left, "config.write.erase.gone", "")
		nc := left.Connect()
		testcluster.Eventually(t, "a pattern's consumer is told of the erased store", func() error {
			var got api.FetchResponse
			err := e2e.Call(nc, "es.cluster.write.fetch.all", `{"stores":"*","erasures":true,"config":{}}`, &got)
			isGone := func(e api.FetchedEvent) bool { return e.Store == "gone" }
			if err == nil && !slices.ContainsFunc(got.Events, isGone) {
				err = fmt.Errorf("it gets %+v", got.Events)
			}
			return err
		})
	})
}

// TestAnAckFromBeforeARecovery: another event has taken the position of the lost one, and is with another consumer.
func TestAnAckFromBeforeARecovery(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		s, ctx := newSleepers(t, testcluster.Start(t, 3)), t.Context()
		left := s.Nodes[0]
		at := func(n *testcluster.Node) *client.Subscription {
			return client.New(n.Connect()).Store("orders").Subscription("mail")
		}
		s.run("store", "create", "orders")
		s.run("subscription", "create", "orders", "mail")
		s.run("append", "orders", "a", "Kept", "0")
		s.awaitCopy(left, "orders", 1) // and so the subscription
		left.Stop()
		s.Asks(s.Nodes[1], "orders.write.append.a", `{"events":[{"type":"Lost"}]}`)
		old, err := at(s.Nodes[1]).Fetch(ctx, 2, 0)
		s.Must(nil, err)
		s.KillAll()
		s.run("recover", "--data", left.Data, "--lost", "n2,n3", "--accept-loss")
		left.Start()
		s.WaitReady()
		s.run("append", "orders", "a", "New", "0")
		sub := at(left)
		fresh, err := sub.Fetch(ctx, 2, 0)
		s.Must(nil, err)
		if before, after := old.Events[0].Recoveries, fresh.Events[0].Recoveries; before != 0 || after == 0 {
			t.Errorf("the events count %d recoveries, and then %d", before, after)
		}
		if res, err := sub.AckFetched(ctx, old, 2); err != nil || res.Done != 0 || len(old.Events) != 2 {
			t.Errorf("the ack of the lost event: %+v, %v", res, err)
		}
		if res, err := sub.AckFetched(ctx, fresh, 2); err != nil || res.Done != 1 {
			t.Errorf("the ack of the new event: %+v, %v", res, err)
		}
		if info, err := sub.Info(ctx); err != nil || info.ID != fresh.ID {
			t.Errorf("the fetch has the id %d, and the subscription is %+v, %v", fresh.ID, info, err)
		}
	})
}
