package clients

import (
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	server "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestServersOfUsers: a NATS server that connects as a leaf with a user's credentials gives all its clients
// the rights of that user. A server without credentials is refused.
func TestServersOfUsers(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		boss := e2e.NewIdentity(t)
		c := testcluster.New(t, 3, "--admin", boss.Key)
		var remotes []*url.URL
		for i, port := range testcluster.FreePorts(t, 3) {
			addr := net.JoinHostPort("127.0.0.1", fmt.Sprint(port))
			c.Nodes[i].Flags("--leaf-listen", addr)
			c.Nodes[i].Start()
			remotes = append(remotes, &url.URL{Scheme: "nats-leaf", Host: addr})
		}
		c.Login = boss.Login()
		c.WaitReady()
		g := &e2e.Guarded{Cluster: c, Boss: boss, Admin: c.Client()}
		c.CreateStore(g.Admin, "orders")
		c.CreateStore(g.Admin, "salaries")
		team := g.AddUser("team", api.Grant{Role: api.Writer, Stores: []string{"orders"}})

		routes := testcluster.FreePorts(t, 2)
		start := func(name, creds string, route, other int) *nats.Conn {
			t.Helper()
			srv, err := server.NewServer(&server.Options{
				ServerName: name, Host: "127.0.0.1", Port: testcluster.FreePorts(t, 1)[0], NoSigs: true, NoLog: true,
				Cluster: server.ClusterOpts{Name: "theirs", Host: "127.0.0.1", Port: route},
				Routes:  []*url.URL{{Scheme: "nats-route", Host: net.JoinHostPort("127.0.0.1", fmt.Sprint(other))}},
				LeafNode: server.LeafNodeOpts{
					ReconnectInterval: 50 * time.Millisecond,
					Remotes:           []*server.RemoteLeafOpts{{URLs: slices.Clone(remotes), Credentials: creds}},
				},
			})
			if err != nil {
				t.Fatal(err)
			}
			srv.Start()
			t.Cleanup(func() { srv.Shutdown(); srv.WaitForShutdown() })
			if !srv.ReadyForConnections(testcluster.Patience) {
				t.Fatalf("%s does not listen", name)
			}
			nc, err := nats.Connect(srv.ClientURL(), nats.Timeout(testcluster.Patience))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(nc.Close)
			return nc
		}
		nc := start("theirs-1", e2e.CredsOf(t, team), routes[0], routes[1])
		second := start("theirs-2", e2e.CredsOf(t, team), routes[1], routes[0])
		for _, nc := range []*nats.Conn{nc, second} {
			testcluster.Eventually(t, "clients of the team's server are served", func() error {
				m, err := nc.Request("es.config.read.whoami", nil, testcluster.Patience)
				if err == nil && !strings.Contains(string(m.Data), `"user":"team"`) {
					t.Fatalf("they are %s", m.Data)
				}
				return err
			})
		}
		live, err := nc.SubscribeSync("es.orders.event.>")
		if err != nil {
			t.Fatal(err)
		}
		others, err := nc.SubscribeSync("es.salaries.event.>")
		if err == nil {
			err = nc.Flush()
		}
		if err != nil {
			t.Fatal(err)
		}
		theirs := client.New(nc)
		var heard int
		// This succeeds once the leaders know about the subscription.
		testcluster.Eventually(t, "an event is heard live", func() error {
			e2e.AppendAs(t, theirs, "orders", "a")
			e2e.AppendAs(t, g.Admin, "salaries", "b")
			_, err := live.NextMsg(100 * time.Millisecond)
			if err == nil {
				heard++
			}
			return err
		})
		if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.salaries.write.append.b",
			`{"events":[{"type":"Raised"}]}`); failed == nil || failed.Code != api.ErrForbidden.Code {
			t.Errorf("they write to another store: %v", failed)
		}
		if m, err := others.NextMsg(100 * time.Millisecond); err == nil {
			t.Errorf("they hear of another store: %s", m.Subject)
		}
		// A team's servers are a cluster too, and each is a leaf of a different node. A request is still
		// executed only once.
		for i, nc := range []*nats.Conn{nc, second} {
			stream := fmt.Sprint("once-", i)
			for range 20 {
				if _, failed := e2e.Request[api.AppendResponse](t, nc, "es.orders.write.append."+stream,
					`{"events":[{"type":"Counted"}]}`); failed != nil {
					t.Fatal(failed)
				}
			}
			read, failed := e2e.Request[api.ReadResponse](t, nc, "es.orders.read.stream."+stream, "")
			if failed != nil || len(read.Events) != 20 {
				t.Errorf("20 appends have written %d events: %v", len(read.Events), failed)
			}
		}
		more := testcluster.FreePorts(t, 2)
		audit := start("audit", e2e.CredsOf(t, g.AddUser("audit", api.Grant{Role: api.Reader, Stores: []string{"*"}})),
			more[0], more[1])
		all, err := audit.SubscribeSync("es.>")
		if err != nil {
			t.Fatal(err)
		}
		testcluster.Eventually(t, "who may hear all stores hears them by es.>", func() error {
			e2e.AppendAs(t, g.Admin, "salaries", "b")
			_, err := all.NextMsg(100 * time.Millisecond)
			return err
		})
		leader := c.Node(c.Leader(g.Admin, "orders").Leader)
		leader.Kill()
		e2e.AppendAs(t, theirs, "orders", "a")

		alone := testcluster.FreePorts(t, 2)
		stranger := start("strangers", "", alone[0], alone[1])
		if m, err := stranger.Request("es.config.read.whoami", nil, time.Second); err == nil {
			t.Errorf("clients of a server without credentials are answered: %s", m.Data)
		}
	})
}
