package clients

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// quorateIn runs a quorate command in the directory.
func quorateIn(t testing.TB, dir string, args ...string) string {
	t.Helper()
	cmd := exec.Command(testcluster.Binary(t), args...)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "HOME="+dir, "XDG_CONFIG_HOME="+dir)
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("quorate %s: %v\n%s", strings.Join(args, " "), err, out)
	}
	return string(out)
}

// TestUsersComeToAClusterThatRuns turns authentication on while clients are connected, and off again. No node
// is restarted before authentication is on.
func TestUsersComeToAClusterThatRuns(t *testing.T) {
	t.Parallel()
	c := testcluster.Start(t, 3)
	ctx, cancel := context.WithTimeout(context.Background(), 4*testcluster.Patience)
	defer cancel()
	open := c.Client()
	c.CreateStore(open, "orders")
	dir, server := t.TempDir(), "--server="+c.Nodes[0].URL()
	quorateIn(t, dir, "auth", "add", "boss", "--role", "cluster-admin", server)
	quorateIn(t, dir, "auth", "add", "alice", "--role", "writer", "--store", "orders", server)
	quorateIn(t, dir, "auth", "add", "old", "--role", "reader", "--store", "*", "--token", server)
	as := func(user string) nats.Option { return nats.UserCredentials(filepath.Join(dir, user+".creds")) }
	boss := "--creds=" + filepath.Join(dir, "boss.creds")

	// Both kinds of clients work side by side, and a user has its role already.
	alice := client.New(c.Nodes[1].Connect(as("alice")))
	e2e.AppendAs(t, open, "orders", "a")
	e2e.AppendAs(t, alice, "orders", "a")
	if _, err := alice.Users(ctx); !errors.Is(err, api.ErrForbidden) {
		t.Errorf("a writer lists users: %v", err)
	}

	lost := make(chan struct{}, 10)
	gone := nats.DisconnectErrHandler(func(*nats.Conn, error) { lost <- struct{}{} })
	// These clients have no user. One of them has a key that the cluster does not know.
	strangers := []*nats.Conn{c.Nodes[2].Connect(gone), c.Nodes[2].Connect(gone, e2e.NewIdentity(t).Login())}
	for _, nc := range strangers {
		if _, err := nc.SubscribeSync(">"); err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{
		"\nquorate_auth_required 0\n", "\nquorate_clients{user=\"alice\"} 1\n",
		"\nquorate_forbidden_total{user=\"alice\"} 1\n",
	} {
		if got := e2e.MetricsOf(t, c.Nodes[1]); !strings.Contains(got, want) {
			t.Errorf("the metrics lack %q", want)
		}
	}
	// The metric counts these two clients, and any other anonymous client of that node.
	if got := e2e.MetricsOf(t, c.Nodes[2]); !regexp.MustCompile(`\nquorate_clients\{user="anonymous"\} [2-9]\n`).
		MatchString(got) {
		t.Error("the metrics do not count who has no user")
	}
	for name, to := range map[string]string{"mail": "shop.mail", "bill": "es.orders.push.bill"} {
		if _, err := open.Store("orders").Subscription(name).
			Create(ctx, api.SubscriptionConfig{DeliverSubject: to}); err != nil {
			t.Fatal(err)
		}
	}
	said := quorateIn(t, dir, "auth", "require", server, boss)
	if !strings.Contains(said, "subscription mail of store orders pushes to shop.mail, where no user can receive it; "+
		"run quorate subscription update orders mail --deliver-subject es.orders.push.mail") ||
		strings.Contains(said, "bill") {
		t.Errorf("auth require says %q, want that subscription mail is heard by nobody", said)
	}
	if !strings.Contains(e2e.MetricsOf(t, c.Nodes[1]), "\nquorate_auth_required 1\n") {
		t.Error("the metrics do not say that users are required")
	}
	for range strangers {
		select {
		case <-lost:
		case <-time.After(testcluster.Patience):
			t.Fatal("a client without credentials stays connected")
		}
	}
	e2e.AppendAs(t, alice, "orders", "a")
	for _, n := range c.Nodes {
		if !e2e.Refused(t, n) {
			t.Errorf("%s lets a client in without credentials", n.Name)
		}
		if e2e.Refused(t, n, as("alice")) {
			t.Errorf("%s refuses alice", n.Name)
		}
		if !e2e.Refused(t, n, e2e.NewIdentity(t).Login()) || !e2e.Refused(t, n, nats.UserInfo("alice", "")) ||
			!e2e.Refused(t, n, nats.UserInfo("service", "x")) || !e2e.Refused(t, n, nats.Token("x")) {
			t.Errorf("%s lets a stranger in", n.Name)
		}
	}

	// A node admits no unauthorized client while it restarts.
	n := c.Nodes[2]
	n.Kill()
	n.Start()
	testcluster.Eventually(t, n.Name+" lets alice in again", func() error {
		if nc, err := nats.Connect(n.URL(), nats.NoReconnect()); err == nil {
			nc.Close()
			t.Fatalf("%s lets a client in without credentials while it starts", n.Name)
		}
		nc, err := nats.Connect(n.URL(), as("alice"), nats.NoReconnect())
		if err == nil {
			nc.Close()
		}
		if errors.Is(err, nats.ErrAuthorization) {
			t.Fatalf("%s refuses alice while it starts, which clients take for final", n.Name)
		}
		return err
	})
	c.WaitReady()
	for _, other := range c.Nodes[:2] { // changes wait for the nodes that are known to be up
		cl := client.New(other.Connect(as("boss")))
		testcluster.Eventually(t, other.Name+" knows that "+n.Name+" is back", func() error {
			info, err := cl.ClusterInfo(ctx)
			if err == nil && slices.ContainsFunc(info.Nodes, func(m api.NodeInfo) bool { return !m.Up }) {
				err = fmt.Errorf("%+v", info.Nodes)
			}
			return err
		})
	}

	// Add a new key beside the old one, and then remove the old one.
	quorateIn(t, dir, "auth", "rotate", "alice", server, boss)
	if e2e.Refused(t, n, as("alice")) || e2e.Refused(t, n, as("alice-2")) {
		t.Error("while keys change, one of them is refused")
	}
	quorateIn(t, dir, "auth", "rotate", "alice", "--drop-old", server, boss)
	if !e2e.Refused(t, n, as("alice")) || e2e.Refused(t, n, as("alice-2")) {
		t.Error("after keys have changed, the old one works or the new one does not")
	}
	quorateIn(t, dir, "auth", "remove", "alice", server, boss)
	for _, n := range c.Nodes {
		if !e2e.Refused(t, n, as("alice-2")) {
			t.Errorf("%s lets alice in, who was removed", n.Name)
		}
	}

	admin := client.New(c.Nodes[0].Connect(as("boss")))
	if _, err := admin.DeleteUser(ctx, "boss", api.UserDeleteRequest{}); err == nil {
		t.Error("the last admin could remove itself")
	}
	quorateIn(t, dir, "auth", "require", "--off", server, boss)
	if e2e.Refused(t, n) {
		t.Error("authentication is off, and a client without credentials is refused")
	}
}

// TestTokens logs in with a client that supports only user names and passwords.
func TestTokens(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g := e2e.StartGuarded(t, 1)
		ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
		defer cancel()
		const token = "qt_0123456789"
		if _, err := g.Admin.PutUser(ctx, "old", api.UserPutRequest{
			Tokens: []string{sha256Of(token)},
			Grants: []api.Grant{{Role: api.Monitor}},
		}); err != nil {
			t.Fatal(err)
		}
		n := g.Nodes[0]
		for _, row := range []struct {
			how  string
			opt  nats.Option
			want bool // whether the login is refused
		}{
			{"user and token", nats.UserInfo("old", token), false},
			{"the token alone", nats.Token(token), false},
			{"another user", nats.UserInfo("boss", token), true},
			{"the hash", nats.UserInfo("old", sha256Of(token)), true},
			{"no token", nats.UserInfo("old", ""), true},
		} {
			if got := e2e.Refused(t, n, row.opt); got != row.want {
				t.Errorf("%s: refused is %v, want %v", row.how, got, row.want)
			}
		}
		if me, err := client.New(n.Connect(nats.UserInfo("old", token))).Whoami(ctx); err != nil || me.User != "old" {
			t.Errorf("whoami: %v, %v", me, err)
		}
	})
}

func sha256Of(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

// TestANodeLearnsThatUsersAreRequired starts one node without an admin, beside two nodes that have one. It
// learns of the admin from them, and then also refuses clients without a user.
func TestANodeLearnsThatUsersAreRequired(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		boss := e2e.NewIdentity(t)
		c := testcluster.New(t, 3)
		for _, n := range c.Nodes[:2] {
			n.Flags("--admin", boss.Key)
		}
		c.StartAll()
		last := c.Nodes[2]
		testcluster.Eventually(t, last.Name+" refuses clients without a user", func() error {
			nc, err := nats.Connect(last.URL(), nats.NoReconnect())
			if errors.Is(err, nats.ErrAuthorization) {
				return nil
			}
			if err == nil {
				nc.Close()
			}
			return errors.New("it lets one in")
		})
		c.Login = boss.Login()
		g := &e2e.Guarded{Cluster: c, Boss: boss, Admin: client.New(c.Nodes[0].Connect())}
		g.CreateStore(g.Admin, "orders")
		alice := g.AddUser("alice", api.Grant{Role: api.Writer, Stores: []string{"orders"}})
		e2e.AppendAs(t, client.New(last.Connect(alice.Login())), "orders", "a")

		// The node remembers that users are required, even when it is the first to start.
		c.KillAll()
		last.Start()
		testcluster.Eventually(t, last.Name+" looks for the newest users", func() error {
			if nc, err := nats.Connect(last.URL(), nats.NoReconnect()); err == nil {
				nc.Close()
				t.Fatal("it lets a client in without a user, since it hears nobody")
			}
			if !strings.Contains(last.Log(), "clients wait until it is known who may use the cluster") {
				return errors.New("its log does not say so")
			}
			return nil
		})
		for _, n := range c.Nodes[:2] {
			n.Start()
		}
		c.WaitReady()
		e2e.AppendAs(t, client.New(last.Connect(alice.Login())), "orders", "a")
		if !e2e.Refused(t, last) {
			t.Error("all are back, and a client is let in without a user")
		}
	})
}

// TestAnAdminOfOneNodeShutsNobodyOut configures an admin on one new disk of a cluster without users, as an
// operator does who prepares one machine first. The clients of all nodes stay connected.
func TestAnAdminOfOneNodeShutsNobodyOut(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		ctx, cancel := context.WithTimeout(context.Background(), 2*testcluster.Patience)
		defer cancel()
		nc := c.Nodes[0].Connect(nats.DisconnectErrHandler(func(_ *nats.Conn, err error) {
			t.Errorf("a client of n1 is cut off: %v", err)
		}))
		cl := client.New(nc)
		c.CreateStore(cl, "orders")
		last := c.Nodes[2]
		last.Kill()
		last.Wipe()
		last.Flags("--admin", e2e.NewIdentity(t).Key)
		last.Start()
		testcluster.Eventually(t, "the new disk is let in", func() error {
			_, err := cl.ChangeMember(ctx, "replace", last.Name, api.MemberRequest{})
			return err
		})
		c.WaitReady()
		for _, n := range c.Nodes {
			testcluster.Eventually(t, n.Name+" lets a client in without a user", func() error {
				nc, err := nats.Connect(n.URL(), nats.NoReconnect())
				if err == nil {
					nc.Close()
				}
				return err
			})
		}
		e2e.AppendAs(t, cl, "orders", "a")
		nc.SetDisconnectErrHandler(nil)
	})
}

func TestAChangeOfUsersNamesANodeThatIsAway(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := client.New(c.Nodes[0].Connect())
		put, err := cl.PutUser(e2e.Patiently(t), "a", api.UserPutRequest{
			Keys: []string{e2e.NewIdentity(t).Key}, Grants: []api.Grant{e2e.GrantOf(api.Reader, "*")},
		})
		if err != nil || put.Warning != "" {
			t.Fatalf("with all nodes: %+v, %v", put, err)
		}
		c.Nodes[2].Stop()
		if res, err := cl.DeleteUser(e2e.Patiently(t), "a", api.UserDeleteRequest{}); err != nil ||
			!strings.Contains(res.Warning, "has not reached n3;") {
			t.Errorf("without n3: %+v, %v", res, err)
		}
	})
}
