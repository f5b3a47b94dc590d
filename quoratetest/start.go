package quoratetest

import (
	"context"
	"fmt"
	"path/filepath"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/server/node"
	"github.com/quorate/quorate/internal/test/testports"
)

// patience bounds each wait. It is long, since machines that run tests are busy.
const patience = time.Minute

// Option changes what Start and StartCluster set up.
type Option func(*settings)

type settings struct {
	stores []string
	users  []*user
	prefix string
}

// WithStores creates stores, with default options. Without this option, the cluster has no stores.
func WithStores(names ...string) Option {
	return func(s *settings) { s.stores = append(s.stores, names...) }
}

// WithPrefix sets the prefix of the cluster's subjects. Default: es.
func WithPrefix(prefix string) Option { return func(s *settings) { s.prefix = prefix } }

// Start runs one node until the test ends, and returns a client for it. Code that opens its own connection
// gets the address from the client's Conn().ConnectedUrl(). To act as a user of WithUser, call StartCluster
// instead.
func Start(t testing.TB, options ...Option) *client.Client {
	t.Helper()
	return StartCluster(t, 1, options...).Client()
}

// StartCluster runs a cluster until the test ends, and returns once it is ready. Its nodes are
// named n1, n2 and so on.
func StartCluster(t testing.TB, nodes int, options ...Option) *Cluster {
	t.Helper()
	if runtime.GOOS == "windows" {
		t.Fatal("quoratetest: a node does not run on Windows; run the tests in WSL, or the node in a container")
	}
	if nodes < 1 || nodes > api.MaxNodes {
		t.Fatalf("quoratetest: %d nodes were asked for; a cluster has 1 to %d, and 3 survive the death of one",
			nodes, api.MaxNodes)
	}
	s := settings{prefix: api.DefaultPrefix}
	for _, option := range options {
		option(&s)
	}
	if err := api.CheckPrefix(s.prefix); err != nil {
		t.Fatalf("quoratetest: WithPrefix: %s", err.Description)
	}
	c := &Cluster{t: t, prefix: s.prefix}
	c.makeKeys(s.users)
	c.configure(nodes, s.prefix)
	t.Cleanup(c.close) // runs before the ports and the folder are given up
	c.start(c.members)
	if len(s.users) == 0 {
		c.client = c.connect()
	} else {
		c.client = c.As(api.AdminUser)
	}
	for _, name := range s.stores {
		c.createStore(name)
	}
	for _, u := range s.users {
		c.createUser(u)
	}
	return c
}

// configure gives each node its folder and ports, which it keeps through restarts.
func (c *Cluster) configure(nodes int, prefix string) {
	c.t.Helper()
	dir := c.t.TempDir()
	clients, routes, rafts := addresses(c.t, nodes), addresses(c.t, nodes), addresses(c.t, nodes)
	var admins []string
	if len(c.users) > 0 {
		admins = []string{c.user(api.AdminUser).key}
	}
	for i := range nodes {
		name := fmt.Sprintf("n%d", i+1)
		c.members = append(c.members, &member{config: node.Config{
			Name: name, Data: filepath.Join(dir, name), Prefix: prefix, Admins: admins,
			Listen: clients[i], ClusterListen: routes[i], RaftListen: rafts[i],
			Expect: nodes, Join: slices.Concat(routes[:i], routes[i+1:]),
			DiskReserve: -1, // a test needs little space, and should pass on a nearly full disk
			SleepAfter:  -1, // no store sleeps, so each has a leader that a test can look up and kill
			Embedded:    true,
			Logger:      c.log.of(name),
			OnFatal:     func(err error) { c.t.Errorf("quoratetest: node %s has failed: %v", name, err) },
		}})
	}
}

func addresses(t testing.TB, n int) (all []string) {
	t.Helper()
	for _, port := range testports.Free(t, n) {
		all = append(all, fmt.Sprintf("127.0.0.1:%d", port))
	}
	return all
}

func (c *Cluster) connect(login ...nats.Option) *client.Client {
	c.t.Helper()
	nc, err := nats.Connect(c.URL(), append(login, nats.Name("quoratetest"), nats.Timeout(patience),
		nats.MaxReconnects(-1), nats.ReconnectWait(20*time.Millisecond), nats.ReconnectJitter(0, 0),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			c.log.of("client").Warn(err.Error())
		}))...)
	if err != nil {
		c.t.Fatalf("quoratetest: connect: %v", err)
	}
	c.conns = append(c.conns, nc)
	return client.New(nc, client.WithPrefix(c.prefix))
}

func (c *Cluster) createStore(name string) {
	c.t.Helper()
	if err := api.CheckStoreName(name); err != nil {
		c.t.Fatalf("quoratetest: WithStores: %s", err.Description)
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	if _, err := c.client.CreateStore(ctx, name, api.ConfigPutRequest{}); err != nil {
		c.t.Fatalf("quoratetest: create store %s: %v", name, err)
	}
}
