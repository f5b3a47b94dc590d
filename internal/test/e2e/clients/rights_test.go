package clients

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestRightsThatGrow: a user who gets another role keeps its connections, along with their pending requests,
// and immediately receives more on them. Reducing a user's rights closes its connections.
func TestRightsThatGrow(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		g.CreateStore(g.Admin, "orders")
		g.CreateStore(g.Admin, "bills")
		reader := func(stores ...string) api.Grant { return api.Grant{Role: api.Reader, Stores: stores} }
		shop := g.AddUser("shop", reader("orders"))
		lost := make(chan struct{}, 10)
		nc := g.Nodes[0].Connect(shop.Login(),
			nats.DisconnectErrHandler(func(*nats.Conn, error) { lost <- struct{}{} }))
		answers := make(chan error, 10)
		for range cap(answers) {
			go func() { // exits when the answer arrives
				_, err := nc.Request("es.orders.read.all", []byte(`{"after":0,"wait_ms":20000}`), testcluster.Patience)
				answers <- err
			}()
		}
		// This request is processed after the earlier ones.
		if _, err := nc.Request("es.config.read.whoami", nil, testcluster.Patience); err != nil {
			t.Fatal(err)
		}
		put := func(grants ...api.Grant) {
			t.Helper()
			if _, err := g.Admin.PutUser(t.Context(), "shop",
				api.UserPutRequest{Keys: []string{shop.Key}, Grants: grants}); err != nil {
				t.Fatal(err)
			}
		}
		put(reader("orders", "bills"))
		live, err := nc.SubscribeSync("es.bills.event.>")
		if err == nil {
			err = nc.Flush()
		}
		if err == nil {
			err = nc.LastError()
		}
		if err != nil {
			t.Fatalf("the other store is not heard: %v", err)
		}
		e2e.AppendAs(t, g.Admin, "bills", "a")
		if _, err := live.NextMsg(testcluster.Patience); err != nil {
			t.Errorf("the other store is not heard: %v", err)
		}
		e2e.AppendAs(t, g.Admin, "orders", "a")
		for range cap(answers) {
			if err := <-answers; err != nil {
				t.Errorf("a request that was under way: %v", err)
			}
		}
		if len(lost) > 0 {
			t.Error("the connection was closed")
		}
		put(reader("bills"))
		select {
		case <-lost:
		case <-time.After(testcluster.Patience):
			t.Error("a connection outlives the user's role")
		}
	})
}

// recordingDialer creates connections that record the ids of the events that a client tries to write to them.
type recordingDialer struct{ sent sync.Map }

func (d *recordingDialer) Dial(network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, address)
	if err != nil {
		return nil, err
	}
	return recordingConn{conn, d}, nil
}

type recordingConn struct {
	net.Conn
	dialer *recordingDialer
}

var requestID = regexp.MustCompile(`request-\d+`)

func (c recordingConn) Write(p []byte) (int, error) {
	for _, id := range requestID.FindAll(p, -1) {
		c.dialer.sent.Store(string(id), true)
	}
	return c.Conn.Write(p)
}

// TestStoresComeWhileUsersWork: a user's connections are closed because a store was created whose events it
// may receive. Every request that it has sent is answered, at any node. Its library drops the few requests
// that it still buffers at that moment.
func TestStoresComeWhileUsersWork(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 3)
		g.CreateStore(g.Admin, "orders")
		shop := g.AddUser("shop", api.Grant{Role: api.Reader, Stores: []string{"*"}},
			api.Grant{Role: api.Writer, Stores: []string{"orders", "tenant-*"}})
		var busy sync.WaitGroup
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		back := make(chan struct{}, 1000)
		var ids, unsent atomic.Int64
		dialer := new(recordingDialer)
		for i := range 12 {
			nc := g.Nodes[i%3].Connect(shop.Login(), nats.SetCustomDialer(dialer), nats.MaxReconnects(-1),
				nats.ReconnectHandler(func(*nats.Conn) { back <- struct{}{} }))
			for range 3 {
				busy.Go(func() {
					for ctx.Err() == nil {
						id := fmt.Sprint("request-", ids.Add(1))
						_, err := nc.Request(fmt.Sprint("es.orders.write.append.s", i),
							fmt.Appendf(nil, `{"events":[{"id":%q,"type":"T"}]}`, id), e2e.RequestTimeout)
						switch _, sent := dialer.sent.LoadAndDelete(id); {
						case sent && err != nil:
							t.Errorf("%s was sent, and has no answer: %v", id, err)
						case err != nil:
							unsent.Add(1)
						case !sent:
							t.Errorf("%s was answered, but the dialer has not seen it", id)
						}
					}
				})
			}
		}
		for i := range 2 {
			g.CreateStore(g.Admin, fmt.Sprint("tenant-", i))
			for range 12 {
				select {
				case <-back:
				case <-time.After(testcluster.Patience):
					t.Fatal("connections stay that do not hear the new store")
				}
			}
		}
		stop()
		busy.Wait()
		if n := unsent.Load(); n > 5 {
			t.Errorf("%d requests were never sent", n)
		}
	})
}

// ears connects and subscribes to the subject. Like some programs, it keeps a refused subscription, and so
// subscribes again on its next connection.
func ears(
	t *testing.T, connect func(...nats.Option) *nats.Conn, subject string, options ...nats.Option,
) *nats.Subscription {
	t.Helper()
	nc := connect(append(options, nats.MaxReconnects(-1),
		nats.ErrorHandler(func(*nats.Conn, *nats.Subscription, error) {}))...)
	sub, err := nc.SubscribeSync(subject)
	if err == nil {
		err = nc.Flush()
	}
	if err != nil {
		t.Fatal(err)
	}
	return sub
}

// TestListenersBeforeTheStore: a client that subscribes to a store's events before the store exists receives
// them, also through a server that is a leaf of the cluster.
func TestListenersBeforeTheStore(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		boss, port := e2e.NewIdentity(t), testcluster.FreePorts(t, 1)[0]
		addr := net.JoinHostPort("127.0.0.1", fmt.Sprint(port))
		c := testcluster.Start(t, 1, "--admin", boss.Key, "--leaf-listen", addr)
		c.Login = boss.Login()
		g := &e2e.Guarded{Cluster: c, Boss: boss, Admin: c.Client()}
		heard := map[string]*nats.Subscription{}
		for user, stores := range map[string]string{"named": "shop-1", "pattern": "shop-*", "all": "*"} {
			i := g.AddUser(user, api.Grant{Role: api.Reader, Stores: []string{stores}})
			team := e2e.StartLeaf(t, e2e.CredsOf(t, i), []*url.URL{{Scheme: "nats-leaf", Host: addr}})
			through := func(options ...nats.Option) *nats.Conn {
				nc, err := nats.Connect(team.ClientURL(), append(options, nats.Timeout(testcluster.Patience))...)
				if err != nil {
					t.Fatal(err)
				}
				t.Cleanup(nc.Close)
				return nc
			}
			testcluster.Eventually(t, "clients of "+user+"'s server are served", func() error {
				_, err := through().Request("es.config.read.whoami", nil, testcluster.Patience)
				return err
			})
			for _, subject := range []string{"es.shop-1.event.>", "es.*.event.>"} {
				heard[user+"'s server, "+subject] = ears(t, through, subject)
			}
			heard[user] = ears(t, c.Nodes[0].Connect, "es.shop-1.event.>", i.Login())
		}
		g.CreateStore(g.Admin, "shop-1")
		for who, sub := range heard {
			testcluster.Eventually(t, who+" hears the store", func() error {
				e2e.AppendAs(t, g.Admin, "shop-1", "a")
				_, err := sub.NextMsg(100 * time.Millisecond)
				return err
			})
		}
	})
}

// TestListenerOfAllStores: a role for all stores is enough to receive all their events with one subscription.
// That subscription reveals nothing of the configuration. Two tenants who subscribe to the same subject
// receive nothing of each other's, whatever roles they get later.
func TestListenerOfAllStores(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		for _, store := range []string{"alice-1", "bob-1"} {
			g.CreateStore(g.Admin, store)
		}
		reader := func(stores ...string) api.Grant { return api.Grant{Role: api.Reader, Stores: stores} }
		users := map[string]e2e.Identity{
			"alice": g.AddUser("alice", reader("alice-*")),
			"bob":   g.AddUser("bob", reader("bob-*")),
			"lake":  g.AddUser("lake", reader("*")),
		}
		subs := map[string][]*nats.Subscription{}
		for name, i := range users {
			for _, subject := range []string{
				"es.*.event.>", "es.config.event.>", "es.cluster.event.>", "es.alice-1.event.>",
				"es.bob-1.event.>", "es.alice-2.event.>", ">",
			} {
				subs[name] = append(subs[name], ears(t, g.Nodes[0].Connect, subject, i.Login()))
			}
		}
		// The user is allowed to receive more while its connections are open.
		ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
		defer cancel()
		if _, err := g.Admin.PutUser(ctx, "lake", api.UserPutRequest{
			Keys:   []string{users["lake"].Key},
			Grants: []api.Grant{reader("*"), {Role: api.Consumer, Stores: []string{"*"}}},
		}); err != nil {
			t.Fatal(err)
		}
		g.CreateStore(g.Admin, "alice-2") // the store config publishes an event for this change
		for _, heard := range []struct {
			user string
			sub  int
		}{{"lake", 0}, {"alice", 3}, {"bob", 4}, {"alice", 5}} {
			testcluster.Eventually(t, heard.user+" hears "+subs[heard.user][heard.sub].Subject, func() error {
				for _, store := range []string{"alice-1", "bob-1", "alice-2"} {
					e2e.AppendAs(t, g.Admin, store, "a")
				}
				_, err := subs[heard.user][heard.sub].NextMsg(100 * time.Millisecond)
				return err
			})
		}
		g.CreateStore(g.Admin, "carol-1")
		may := map[string]string{"alice": "es.alice-", "bob": "es.bob-", "lake": "es."}
		for name, all := range subs {
			for _, sub := range all {
				for n, _, _ := sub.Pending(); n > 0; n-- {
					m, err := sub.NextMsg(testcluster.Patience)
					if err != nil {
						t.Fatal(err)
					}
					if !strings.HasPrefix(m.Subject, may[name]) || strings.HasPrefix(m.Subject, "es.config.") ||
						strings.HasPrefix(m.Subject, "es.cluster.") {
						t.Errorf("%s hears %s", name, m.Subject)
					}
				}
			}
		}
	})
}

// TestCommandsOfAUser: the commands that a user may run send no request that the user is not allowed to send.
// Otherwise each such request would be counted in quorate_forbidden_total.
func TestCommandsOfAUser(t *testing.T) {
	t.Parallel()
	g := e2e.StartGuarded(t, 1)
	g.CreateStore(g.Admin, "orders")
	creds := "--creds=" + e2e.CredsOf(t, g.AddUser("shop", api.Grant{Role: api.Writer, Stores: []string{"orders"}}))
	server := "--server=" + g.Nodes[0].URL()
	quorateIn(t, t.TempDir(), "append", "orders", "a", "T", "1", server, creds)
	for _, consistency := range []string{"linearizable", "local"} {
		if out := quorateIn(t, t.TempDir(), "read", "orders", "a",
			"--consistency", consistency, server, creds); !strings.Contains(out, "a@0") {
			t.Errorf("a %s read says %q", consistency, out)
		}
	}
	g.CreateStore(g.Admin, "copy")
	keeper := "--creds=" + e2e.CredsOf(t,
		g.AddUser("keeper", api.Grant{Role: api.Admin, Stores: []string{"orders", "copy"}}))
	backup := filepath.Join(t.TempDir(), "orders.backup")
	quorateIn(t, t.TempDir(), "backup", "orders", backup, server, keeper)
	if out := quorateIn(t, t.TempDir(), "restore", "copy", backup, server, keeper); !strings.Contains(out, "1 event") {
		t.Errorf("a restore says %q", out)
	}
	for line := range strings.Lines(e2e.MetricsOf(t, g.Nodes[0])) {
		if strings.HasPrefix(line, `quorate_forbidden_total{user=`) && !strings.HasSuffix(line, " 0\n") {
			t.Errorf("the metrics say %s", line)
		}
	}
}
