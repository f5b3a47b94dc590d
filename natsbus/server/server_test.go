package server

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
)

func start(t *testing.T, cfg Config) *Server {
	t.Helper()
	cfg.ClusterName, cfg.Listen, cfg.ClusterListen, cfg.Prefix = "c", "127.0.0.1:-1", "127.0.0.1:-1", "es"
	cfg.Logger = cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	s, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// The old peer is reported whichever of the two opens the route.
func TestAnOldPeerIsReported(t *testing.T) {
	for _, nodeJoins := range []bool{true, false} {
		reports := make(chan error, 2)
		cfg := Config{Name: "n1", OnOldPeer: func(err error) { reports <- err }}
		opts := &natsd.Options{
			ServerName: "old", Host: "127.0.0.1", Port: -1, NoSigs: true, NoLog: true,
			Accounts: []*natsd.Account{natsd.NewAccount(ClientAccount)},
			Cluster:  natsd.ClusterOpts{Name: "c", Host: "127.0.0.1", Port: -1, PoolSize: -1},
		}
		var s *Server
		if !nodeJoins {
			s = start(t, cfg)
			start(t, Config{Name: "n2", Routes: []string{s.NATS.ClusterAddr().String()}})
			await(t, "the nodes are linked", func() bool { return len(s.Links()) == 1 })
			if s.MetOldPeer() {
				t.Fatal("a node of this build counts as old")
			}
			opts.Routes = natsd.RoutesFromStr("nats-route://" + s.NATS.ClusterAddr().String())
		}
		old, err := natsd.NewServer(opts)
		if err != nil {
			t.Fatal(err)
		}
		old.Start()
		t.Cleanup(old.Shutdown)
		if err := awaitListening(old, nil); err != nil {
			t.Fatal(err)
		}
		if nodeJoins {
			cfg.Routes = []string{old.ClusterAddr().String()}
			s = start(t, cfg)
		}
		await(t, "the peer is reported", func() bool { return len(reports) > 0 })
		s.Links()
		if err := <-reports; !errors.Is(err, ErrOldPeer) || !strings.Contains(err.Error(), "node old ") ||
			len(reports) > 0 || !s.MetOldPeer() {
			t.Errorf("the report is %q, and %d more follow", err, len(reports))
		}
	}
}

func await(t *testing.T, what string, ok func() bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if watch.Poll(ctx, time.Millisecond, ok) != nil {
		t.Fatalf("waited in vain until %s", what)
	}
}

// closedRoutes counts the log lines that report a lost route.
type closedRoutes struct{ atomic.Int64 }

func (c *closedRoutes) Write(line []byte) (int, error) {
	c.Add(int64(bytes.Count(line, []byte("Router connection closed"))))
	return len(line), nil
}

// The server logs the loss of a route, and that log line makes Tick fire fast.
func TestTheServerSaysThatARouteIsLost(t *testing.T) {
	var said closedRoutes
	a := start(t, Config{
		Name: "a", Logger: slog.New(slog.NewTextHandler(&said, &slog.HandlerOptions{Level: slog.LevelDebug})),
	})
	b := start(t, Config{Name: "b", Routes: []string{a.NATS.ClusterAddr().String()}})
	await(t, "there is a route", func() bool { return a.NATS.NumRoutes() == 1 })
	before, tick := said.Load(), a.Tick()
	b.Close()
	await(t, "the server says so", func() bool { return said.Load() > before })
	<-tick
}

// HiddenFromHub relies on internals of nats-server, so a new version of the server may break this test. 2.15.4 does;
// see DESIGN.md.
func TestASubscriptionHiddenFromTheHub(t *testing.T) {
	opts := &natsd.Options{
		Host: "127.0.0.1", Port: -1, NoSigs: true, NoLog: true,
		LeafNode: natsd.LeafNodeOpts{Host: "127.0.0.1", Port: -1},
	}
	other, err := natsd.NewServer(opts)
	if err != nil {
		t.Fatal(err)
	}
	other.Start()
	defer other.Shutdown()
	if !other.ReadyForConnections(time.Minute) {
		t.Fatal("the hub does not listen")
	}
	s := start(t, Config{Name: "a", Leaf: LeafConfig{Remotes: []string{fmt.Sprint("127.0.0.1:", opts.LeafNode.Port)}}})
	c, err := s.Connect(HubAccount(0, "a"), "test")
	if err != nil {
		t.Fatal(err)
	}
	for _, subject := range []string{"first", s.HiddenFromHub(), "es.last.read.all"} {
		if _, err := c.Listen(subject, LeafGroup, func(*nats.Msg) {}); err != nil {
			t.Fatal(err)
		}
		if subject != s.HiddenFromHub() {
			await(t, "the hub knows "+subject, func() bool { return other.GlobalAccount().Interest(subject) > 0 })
		}
	}
	const request = "es.orders.write.append.a"
	if here, there := c.Interest(request), other.GlobalAccount().Interest(request); here != 1 || there != 0 {
		t.Errorf("the node knows %d subscriptions, the hub %d", here, there)
	}
}

// A port that is in use is reported at once, by number.
func TestAPortInUse(t *testing.T) {
	taken, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer taken.Close()
	const free = "127.0.0.1:-1"
	for _, row := range []struct{ listen, cluster string }{
		{taken.Addr().String(), free},
		{free, taken.Addr().String()},
	} {
		began := time.Now()
		e, err := Start(Config{
			Name: "a", ClusterName: "c", Listen: row.listen, ClusterListen: row.cluster,
			Prefix: "es", Logger: slog.New(slog.DiscardHandler),
		})
		if err == nil {
			e.Close()
		}
		if took := time.Since(began); err == nil || !strings.Contains(err.Error(), "in use") || took > startTimeout/2 {
			t.Errorf("%+v: %v after %v", row, err, took)
		}
	}
}
