package clients

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAccountsOfAHubAreUsers: the clients in each account of a hub have the current rights of one user.
// Nothing that they publish is ever taken as an event of the cluster.
func TestAccountsOfAHubAreUsers(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		h := e2e.NewHub(t, "web", "post").Start()
		g := e2e.StartGuarded(t, 3, "--leaf-remote", h.Remote(), "--leaf-creds", h.Creds["web"], "--leaf-user", "shop",
			"--leaf-creds", h.Creds["post"], "--leaf-user", "mailer")
		h.Serves("web", 3)
		h.Serves("post", 3)
		for _, store := range []string{"orders", "mails"} {
			g.CreateStore(g.Admin, store)
		}
		web, post := h.Connect("web"), h.Connect("post")
		_, failed := e2e.Request[api.Reply](t, web, "es.orders.read.info", "")
		if err := e2e.WantError(failed, api.ErrForbidden); err != nil ||
			!strings.Contains(failed.Description, "quorate auth add shop") {
			t.Errorf("the user does not exist yet: %v, %v", err, failed)
		}
		writer := func(stores ...string) api.Grant { return api.Grant{Role: api.Writer, Stores: stores} }
		g.AddUser("shop", writer("orders"))
		g.AddUser("mailer", writer("mails"))
		is := func(nc *nats.Conn, store string, want bool) {
			t.Helper()
			subject := "es." + store + ".write.append.s"
			// Each node learns of the change independently.
			testcluster.Eventually(t, fmt.Sprintf("%s is allowed: %v", subject, want), func() error {
				for range 12 { // any of the nodes may be asked
					_, failed := e2e.Request[api.Reply](t, nc, subject, `{"events":[{"type":"T"}]}`,
						"Nats-Request-Info", `{"acc":"QUORATE_ADMIN"}`)
					if want && failed != nil || !want && !errors.Is(failed, api.ErrForbidden) {
						return fmt.Errorf("the answer was %v", failed)
					}
				}
				return nil
			})
		}
		is(web, "orders", true)
		is(web, "mails", false)
		is(post, "mails", true)
		is(post, "orders", false)
		page, failed := e2e.Request[api.ReadResponse](t, web, "es.orders.read.stream.s", `{"limit":1}`)
		if failed != nil || string(page.Events[0].Metadata) != `{"quorate-user":"shop"}` {
			t.Errorf("who has appended: %v, %+v", failed, page)
		}

		// Every client subscribes to all that it may, and a client of the hub publishes on all of those subjects.
		listen := func(who string, nc *nats.Conn, subjects ...string) (subs []*nats.Subscription) {
			t.Helper()
			for _, subject := range subjects {
				sub, err := nc.SubscribeSync(subject)
				if err == nil {
					err = nc.Flush()
				}
				if err != nil {
					t.Fatalf("%s: %v", who, err)
				}
				subs = append(subs, sub)
			}
			return subs
		}
		var heard []*nats.Subscription
		for _, n := range g.Nodes {
			heard = append(heard, listen(n.Name, n.Connect(), "es.*.event.>", "es.*.cloudevent.>", "es.*.push.>")...)
		}
		heard = append(heard, listen("the other account", post, ">")...)
		for _, subject := range []string{
			"es.orders.event.s", "es.orders.cloudevent.s", "es.mails.event.s", "es.orders.push.mail",
			"es.config.event.orders", "es.cluster.event.leader.orders", "es.cluster.event.alert.disk",
			"_INBOX.x", "_R_.x", "$QUORATE.post.orders",
			"_QUORATE_READ.n1.es.orders.event.s", "QUORATE.es.orders.event.s",
		} {
			for _, reply := range []string{"", web.NewInbox(), "es.orders.event.s"} {
				if err := web.PublishMsg(&nats.Msg{
					Subject: subject, Reply: reply, Data: []byte("forged"),
				}); err != nil {
					t.Fatal(err)
				}
			}
		}
		// A reply to this request would look like an event.
		if err := web.PublishRequest("es.orders.read.info", "es.orders.event.s", nil); err != nil {
			t.Fatal(err)
		}
		// Messages from the hub to a node arrive in order, so a node that answers has seen the forged messages.
		for answered := map[string]bool{}; len(answered) < len(g.Nodes); {
			info, failed := e2e.Request[api.StoreInfoResponse](t, web, "es.orders.read.info", "")
			if failed != nil {
				t.Fatal(failed)
			}
			answered[info.Node] = true
		}
		testcluster.Eventually(t, "all hear a true event", func() error {
			e2e.AppendAs(t, g.Admin, "mails", "true")
			for _, sub := range heard {
				if strings.HasSuffix(sub.Subject, ".push.>") {
					continue
				}
				if n, _, err := sub.Pending(); err != nil || n == 0 {
					return fmt.Errorf("%s has heard nothing: %v", sub.Subject, err)
				}
			}
			return nil
		})
		for _, sub := range heard {
			for n, _, _ := sub.Pending(); n > 0; n-- {
				m, err := sub.NextMsg(testcluster.Patience)
				if err != nil {
					t.Fatal(err)
				}
				forged := string(m.Data) == "forged" || strings.Contains(string(m.Data), api.TypeStoreInfo)
				// The admin receives every genuine message.
				if forged || sub.Subject == ">" && !strings.HasPrefix(m.Subject, "es.mails.") {
					t.Errorf("%s hears %s: %s", sub.Subject, m.Subject, m.Data)
				}
			}
		}

		// A change of rights takes effect immediately, also on subscriptions.
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		if _, err := g.Admin.PutUser(ctx, "mailer", api.UserPutRequest{
			Keys:   []string{e2e.NewIdentity(t).Key},
			Grants: []api.Grant{writer("orders")},
		}); err != nil {
			t.Fatal(err)
		}
		is(post, "mails", false)
		is(post, "orders", true)
		all := listen("the other account", post, "es.>")[0]
		testcluster.Eventually(t, "the other store is heard", func() error {
			e2e.AppendAs(t, g.Admin, "mails", "secret")
			e2e.AppendAs(t, g.Admin, "orders", "news")
			_, err := all.NextMsg(100 * time.Millisecond)
			return err
		})
		e2e.AppendAs(t, g.Admin, "mails", "secret")
		e2e.AppendAs(t, g.Admin, "orders", "last")
		for last := false; !last; {
			m, err := all.NextMsg(testcluster.Patience)
			if err != nil {
				t.Fatal(err)
			}
			if strings.HasPrefix(m.Subject, "es.mails.event.") {
				t.Errorf("%s is heard", m.Subject)
			}
			last = m.Subject == "es.orders.event.last"
		}
		if _, err := g.Admin.DeleteUser(ctx, "mailer", api.UserDeleteRequest{}); err != nil {
			t.Fatal(err)
		}
		is(post, "orders", false)
		is(web, "orders", true)
	})
}

// TestAHubThatComesLater: a node starts without its hub, logs that once, and serves the hub's clients once
// the hub is up. The hub requires TLS, and the commands connect through it.
func TestAHubThatComesLater(t *testing.T) {
	t.Parallel()
	ca := e2e.NewAuthority(t, "hub's")
	cert, key := ca.Issue(t, "hub")
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	h := e2e.NewHub(t, "app")
	h.Opts.LeafNode.TLSConfig, h.Opts.LeafNode.TLSTimeout = &tls.Config{
		Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12,
	}, 5
	c := testcluster.Start(t, 1, "--leaf-remote", strings.Replace(h.Remote(), "nats-leaf", "tls", 1),
		"--leaf-creds", h.Creds["app"], "--leaf-ca", ca.File, "--log-level", "debug")
	const trouble = "there is no connection to the hub"
	log := func(what string, times int) {
		t.Helper()
		testcluster.Eventually(t, fmt.Sprintf("the log says %q", what), func() error {
			if n := strings.Count(c.Nodes[0].Log(), what); n < times {
				return fmt.Errorf("%d times", n)
			}
			return nil
		})
	}
	log("connection refused", 1)
	log(trouble, 1)
	h.Start()
	h.Serves("app", 1)
	log("clients of the hub are served", 1)

	direct := c.Client()
	c.CreateStore(direct, "orders")
	run := func(program string, args ...string) string {
		t.Helper()
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		cmd := exec.CommandContext(ctx, program, args...)
		cmd.Env = append(os.Environ(), "NATS_URL="+h.URL(), "NATS_CREDS="+h.Creds["app"], "HOME="+t.TempDir(),
			"XDG_CACHE_HOME="+t.TempDir())
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Errorf("%s %v: %v\n%s", program, args, err, out)
		}
		return string(out)
	}
	run(testcluster.Binary(t), "append", "orders", "order-1", "Placed", `{"total":12}`)
	if out := run(testcluster.Binary(t), "read",
		"orders", "order-1"); !strings.Contains(out, `order-1@0  Placed  {"total":12}`) {
		t.Errorf("the command line reads %s", out)
	}
	if cli := os.Getenv("NATS_CLI"); cli != "" {
		if out := run(cli, "req", "es.orders.read.stream.order-1", ""); !strings.Contains(out, `"total":12`) {
			t.Errorf("the nats CLI reads %s", out)
		}
	}

	// The hub comes back without the node's account.
	h.Stop()
	stranger := e2e.NewHub(t, "app")
	stranger.Opts.LeafNode, stranger.Opts.Port = h.Opts.LeafNode, h.Opts.Port
	stranger.Start()
	log("Authorization Violation", 4) // the node is refused every second
	if n := strings.Count(c.Nodes[0].Log(), trouble); n > 3 {
		t.Errorf("the log says %d times that %s", n, trouble)
	}
	if h, err := c.Nodes[0].Health(); err != nil || !h.Ready {
		t.Errorf("the node is not ready without its hub: %v, %+v", err, h)
	}
	if _, err := client.New(c.Nodes[0].Connect()).ClusterInfo(t.Context()); err != nil {
		t.Error(err)
	}
}
