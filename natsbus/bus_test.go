package natsbus

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/route"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores"
	"github.com/quorate/quorate/stores/replica"
)

// alone returns a bus without peers or a backend.
func alone(t *testing.T) *Bus { return startAs(t, "n1~a") }

func startAs(t *testing.T, serverID string) *Bus {
	t.Helper()
	b, err := Start(Config{
		Server: server.Config{
			Name: "n1", ClusterName: "c", Listen: "127.0.0.1:-1", ClusterListen: "127.0.0.1:-1", Prefix: "es",
		},
		ServerID: serverID,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(b.Close)
	return b
}

// nothing is a stub of a cluster that has no other members and no stores.
type nothing struct{ self string }

func (n nothing) Nodes() (_, _ []api.NodeInfo) {
	return []api.NodeInfo{{ServerID: n.self, Up: true}}, nil
}
func (nothing) Silent() []string                          { return nil }
func (nothing) Record(string) (_ api.StoreRecord, _ bool) { return }
func (nothing) Records() []api.StoreRecord                { return nil }

// asked returns a request, and a function that waits for its reply.
func asked(t *testing.T, b *Bus, subject, data string) (*request, func() *nats.Msg) {
	t.Helper()
	sub, err := b.Server.Clients.SubscribeSync(nats.NewInbox())
	if err != nil {
		t.Fatal(err)
	}
	return b.writes.admit(&nats.Msg{Subject: subject, Reply: sub.Subject, Sub: sub, Data: []byte(data)},
			false), func() *nats.Msg {
			t.Helper()
			m, err := sub.NextMsg(time.Minute)
			if err != nil {
				t.Fatal(err)
			}
			return m
		}
}

func owns(b *Bus, store route.Store) bool {
	return b.node.routes.Owns(b.node.ctx, b.node.cfg.ServerID, store)
}

// lone returns the bus of a node that leads all of its stores. open opens a store, and returns once the store
// serves and has its write subscription.
func lone(t *testing.T) (b *Bus, m *stores.Manager, open func(name string, id uint64) *stores.Store) {
	t.Helper()
	dir := t.TempDir()
	identity, err := raftnode.OpenIdentity(dir, "n1", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { identity.Close() })
	b = startAs(t, identity.ServerID())
	node, err := raftnode.Open(raftnode.Config{
		Identity: identity, Listen: "127.0.0.1:0", ClusterID: func() string { return "c" },
		Resolve: func(string) (string, error) { return "", errors.New("there is no other member") },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { node.Close() })
	m = stores.NewManager(stores.Config{
		Node:         node,
		Dir:          dir,
		OnLeadership: b.OnLeadership,
		OnClosing:    b.OnClosing,
		OnFatal:      func(err error) { t.Error(err) },
	})
	t.Cleanup(func() { m.Close(); m.CloseConfig() })
	// It has no configuration that it could lag behind.
	b.node.superseded.standing = func(string) configsvc.Standing { return configsvc.Standing{} }
	b.node.absence.pulse = watch.NewPulse(math.MaxInt64)
	b.node.absence.settled.Store(b.node.absence.stops())
	b.node.backend.Store(&Backend{Stores: m})
	if err := b.node.routes.Serve(nothing{identity.ServerID()}, nothing{}, func() {}); err != nil {
		t.Fatal(err)
	}
	return b, m, func(name string, id uint64) *stores.Store {
		t.Helper()
		s, err := m.Open(replica.Spec{Name: name, ID: id, Incarnation: 1, Members: []string{identity.ServerID()}})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := s.WaitLeadership(t.Context(), func(l raftnode.Leadership) bool {
			return l.Role == raftnode.Serving
		}); err != nil {
			t.Fatal(err)
		}
		await(t, func() bool { return owns(b, storeOf(s)) }, "a serving store gets no route")
		return s
	}
}

func await(t *testing.T, ok func() bool, otherwise string) {
	t.Helper()
	tick, deadline := time.NewTicker(time.Millisecond), time.After(time.Minute)
	defer tick.Stop()
	for !ok() {
		select {
		case <-tick.C:
		case <-deadline:
			t.Fatal(otherwise)
		}
	}
}

// A stopping node does not wait for long-polling questions from other nodes, however often they are repeated.
func TestQuestionsDoNotKeepANodeFromStopping(t *testing.T) {
	b := alone(t)
	waits := make(chan struct{}, 1)
	err := b.OnQuestion("news", func(ctx context.Context, _ []byte) (any, error) {
		select {
		case waits <- struct{}{}:
		default:
		}
		<-ctx.Done()
		return "none", nil
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Server.Peers.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	answered := make(chan error, 1)
	go func() { // ends with the answer, or with ctx
		raw, err := b.Ask(ctx, b.node.cfg.ServerID, "news", nil)
		if err == nil {
			t.Errorf("a node that stops answers %s", raw)
		}
		answered <- err
	}()
	<-waits
	if err := b.StopServing(ctx); err != nil {
		t.Error(err)
	}
	if err := <-answered; err == nil || err.Error() != errStopping.Error() {
		t.Errorf("who asked got %v", err)
	}
}

// The server may cut the node's own connections, as it does with any slow consumer. Each connection is
// restored with all its subscriptions, and requests are answered as before.
func TestACutConnectionComesBack(t *testing.T) {
	b, _, open := lone(t)
	const stores = 20
	for i := range stores {
		open(fmt.Sprint("s", i), uint64(i+1))
	}
	nc, err := nats.Connect("", nats.InProcessServer(b.Server.NATS))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	for _, user := range []string{"service", "peer", "answers"} {
		for round := range 3 {
			cut(t, b, user)
			await(t, func() bool {
				for i := range stores {
					if !b.node.routes.Reaches(fmt.Sprint("s", i)) {
						return false
					}
				}
				return len(b.node.routes.Subscriptions()) == stores && b.Server.Flush(t.Context()) == nil
			}, "a store is out of reach")
			for i := range stores {
				m, err := nc.Request(b.node.subjects.Write(fmt.Sprint("s", i), "append", "a"),
					[]byte(`{"events":[{"type":"T"}]}`), 10*time.Second)
				if err != nil || strings.Contains(string(m.Data), `"error"`) {
					t.Fatalf("store %d, when the connection of %s was cut %d times: %v %v", i, user, round+1, err, m)
				}
			}
		}
	}
}

// cut has the server close the connection of the user, and returns when it is gone.
func cut(t *testing.T, b *Bus, user string) {
	t.Helper()
	find := func() uint64 {
		all, err := b.Server.NATS.Connz(&natsd.ConnzOptions{Username: true, User: user})
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range all.Conns {
			if !strings.Contains(c.Name, "markers") { // that connection receives nothing, so it never lags
				return c.Cid
			}
		}
		return 0
	}
	await(t, func() bool { return find() != 0 }, "there is no connection")
	before := find()
	if err := b.Server.NATS.DisconnectClientByID(before); err != nil {
		t.Fatal(err)
	}
	await(t, func() bool { now := find(); return now != 0 && now != before }, "the connection does not come back")
}
