package e2e

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// hub is a stock NATS server as a team runs it: with accounts, and users who have credentials
// files.
type hub struct {
	t     testing.TB
	opts  *server.Options
	srv   *server.Server
	creds map[string]string // by account
	keys  map[string]string // of the accounts
}

// keyPair returns a new key and its public part.
func keyPair(t testing.TB, create func() (nkeys.KeyPair, error)) (nkeys.KeyPair, string) {
	t.Helper()
	pair, err := create()
	if err != nil {
		t.Fatal(err)
	}
	public, err := pair.PublicKey()
	if err != nil {
		t.Fatal(err)
	}
	return pair, public
}

// newHub prepares a server with the accounts. Its ports are free now.
func newHub(t testing.TB, accounts ...string) *hub {
	t.Helper()
	operator, operatorKey := keyPair(t, nkeys.CreateOperator)
	claims := jwt.NewOperatorClaims(operatorKey)
	if _, err := claims.Encode(operator); err != nil {
		t.Fatal(err)
	}
	resolver := &server.MemAccResolver{}
	ports := testcluster.FreePorts(t, 2)
	h := &hub{t: t, creds: map[string]string{}, keys: map[string]string{}, opts: &server.Options{
		ServerName: "hub", Host: "127.0.0.1", Port: ports[0], NoSigs: true, NoLog: true, LeafNode: server.LeafNodeOpts{Host: "127.0.0.1", Port: ports[1]},
		TrustedOperators: []*jwt.OperatorClaims{claims}, AccountResolver: resolver,
	}}
	dir := t.TempDir()
	for _, name := range append(accounts, "system") {
		pair, key := keyPair(t, nkeys.CreateAccount)
		account := jwt.NewAccountClaims(key)
		account.Name = name
		token, err := account.Encode(operator)
		if err == nil {
			err = resolver.Store(key, token)
		}
		if err != nil {
			t.Fatal(err)
		}
		h.keys[name] = key
		user, userKey := keyPair(t, nkeys.CreateUser)
		token, err = jwt.NewUserClaims(userKey).Encode(pair)
		if err != nil {
			t.Fatal(err)
		}
		seed, err := user.Seed()
		if err != nil {
			t.Fatal(err)
		}
		file, err := jwt.FormatUserConfig(token, seed)
		if err != nil {
			t.Fatal(err)
		}
		h.creds[name] = filepath.Join(dir, name+".creds")
		if err := os.WriteFile(h.creds[name], file, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	h.opts.SystemAccount = h.keys["system"]
	return h
}

func (h *hub) start() *hub {
	h.t.Helper()
	srv, err := server.NewServer(h.opts)
	if err != nil {
		h.t.Fatal(err)
	}
	h.srv = srv
	srv.Start()
	h.t.Cleanup(h.stop)
	if !srv.ReadyForConnections(testcluster.Patience) {
		h.t.Fatal("the hub does not listen")
	}
	return h
}

// second starts another server of the same system, in a cluster with the first, which must not run
// yet.
func (h *hub) second() *hub {
	h.t.Helper()
	ports := testcluster.FreePorts(h.t, 4)
	other := *h.opts
	other.ServerName, other.Port, other.LeafNode.Port = "hub2", ports[0], ports[1]
	h.opts.Cluster = server.ClusterOpts{Name: "hubs", Host: "127.0.0.1", Port: ports[2]}
	other.Cluster = server.ClusterOpts{Name: "hubs", Host: "127.0.0.1", Port: ports[3]}
	other.Routes = server.RoutesFromStr(fmt.Sprintf("nats-route://127.0.0.1:%d", ports[2]))
	return (&hub{t: h.t, opts: &other, creds: h.creds, keys: h.keys}).start()
}

func (h *hub) stop() {
	h.srv.Shutdown()
	h.srv.WaitForShutdown()
}

func (h *hub) url() string { return "nats://" + net.JoinHostPort(h.opts.Host, fmt.Sprint(h.opts.Port)) }

// remote is what nodes are told of the hub.
func (h *hub) remote() string { return fmt.Sprintf("nats-leaf://127.0.0.1:%d", h.opts.LeafNode.Port) }

// serves waits until so many nodes take requests of the account's clients.
func (h *hub) serves(account string, nodes int) {
	h.t.Helper()
	testcluster.Eventually(h.t, fmt.Sprintf("%d nodes serve account %s of the hub", nodes, account), func() error {
		acc, err := h.srv.LookupAccount(h.keys[account])
		if err != nil {
			return err
		}
		if n := acc.Interest("es.orders.read.info"); n != nodes {
			return fmt.Errorf("%d do", n)
		}
		return nil
	})
}

// connect connects a client of the account to the hub.
func (h *hub) connect(account string, more ...nats.Option) *nats.Conn {
	h.t.Helper()
	nc, err := nats.Connect(h.url(), append(more, nats.UserCredentials(h.creds[account]), nats.Timeout(testcluster.Patience))...)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(nc.Close)
	return nc
}

// through has the cluster's clients connect to the hub from now on.
func (h *hub) through(c *testcluster.Cluster, account string) {
	c.Via, c.Login = h.url(), nats.UserCredentials(h.creds[account])
	h.serves(account, len(c.Nodes))
}

// TestContractThroughAHub tries the API as clients of a NATS system meet it of which the nodes are
// leaves. Clients and some of the nodes are connected to different servers of it. It leaves out
// what is different there: any node may answer a read, and events are pushed to es.<store>.push
// only, see TestEventsForAHub.
func TestContractThroughAHub(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		h := newHub(t, "app")
		h.opts.MaxPayload = api.MaxPayload
		second := h.second()
		h.start()
		c := testcluster.New(t, 3, "--leaf-creds", h.creds["app"], "--leaf-max-payload", "8MiB")
		for i, n := range c.Nodes {
			n.Flags("--leaf-remote", []string{h.remote(), second.remote(), h.remote()}[i])
			n.Start()
		}
		c.WaitReady()
		h.through(c, "app")
		contract(t, c, "every node reads", "pushes")
	})
}

// TestNodesEndUnderAHub: what a hub's clients were told to be written is there, once, also when the
// leader dies. When nodes are stopped one after the other, every request of any client is answered.
func TestNodesEndUnderAHub(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		h := newHub(t, "app").start()
		c := testcluster.Start(t, 3, "--leaf-remote", h.remote(), "--leaf-creds", h.creds["app"])
		direct := c.Client()
		c.CreateStore(direct, "orders")
		h.through(c, "app")
		load := testcluster.StartLoad(clients(c, 4), "orders", 8)
		load.WaitAcks(t, 500)
		killed := c.Node(c.Leader(direct, "orders").Leader)
		killed.Kill()
		load.WaitAcks(t, 500)
		killed.Start()
		h.serves("app", 3)
		load.WaitAcks(t, 100)
		load.Stop(t)
		t.Logf("%d appends were acknowledged", load.Acks())
		load.Check(t, client.New(h.connect("app")), "")

		c.WaitReady()
		stop, ended := make(chan struct{}), make(chan int)
		var again atomic.Int64
		const askers = 8
		for i := range askers {
			nc := h.connect("app")
			go func() { // ends with stop, or with a request that fails
				answered := 0
				defer func() { ended <- answered }()
				for {
					select {
					case <-stop:
						return
					default:
					}
					m, err := nc.Request(fmt.Sprintf("es.orders.write.append.plain-%d", i), []byte(`{"events":[{"type":"T"}]}`), requestTimeout)
					if errors.Is(err, nats.ErrNoResponders) { // the hub has chosen a node in the moment in which it left
						again.Add(1)
						continue
					}
					if err != nil || m.Header.Get(api.HeaderError) != "" {
						t.Errorf("request %d of client %d: %v, %+v", answered, i, err, m)
						return
					}
					answered++
				}
			}()
		}
		for _, n := range c.Nodes {
			if code := n.Stop(); code != 0 {
				t.Errorf("%s exits with %d", n.Name, code)
			}
			n.Start()
			c.WaitReady()
			h.serves("app", 3)
		}
		close(stop)
		answered := 0
		for range askers {
			answered += <-ended
		}
		if answered < 100*len(c.Nodes) {
			t.Errorf("only %d requests were answered: the test has seen too little", answered)
		}
		if n := again.Load(); n > 1 {
			t.Errorf("%d requests found no responders", n)
		}
		c.Via, c.Login = "", nil
		c.WaitSame("orders")
		streams, failed := request[api.StreamsResponse](t, c.Nodes[0].Connect(), "es.orders.read.streams", `{"prefix":"plain-"}`)
		if failed != nil {
			t.Fatal(failed)
		}
		written := 0
		for _, s := range streams.Streams {
			written += int(s.Events)
		}
		if written != answered {
			t.Errorf("%d appends were answered, and %d events are there", answered, written)
		}
	})
}

// TestEventsForAHub: clients of a hub hear live events once, whichever node leads, and have those
// of subscriptions pushed. What is too large for the hub does not cut the nodes off.
func TestEventsForAHub(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		h := newHub(t, "app").start()
		c := testcluster.Start(t, 3, "--leaf-remote", h.remote(), "--leaf-creds", h.creds["app"])
		direct := c.Client()
		c.CreateStore(direct, "orders")
		h.serves("app", 3)
		nc := h.connect("app")
		subscribe := func(subject string) *nats.Subscription {
			t.Helper()
			sub, err := nc.SubscribeSync(subject)
			if err != nil {
				t.Fatal(err)
			}
			return sub
		}
		live, structured := subscribe("es.orders.event.>"), subscribe("es.orders.cloudevent.>")
		hear(t, c, direct, "orders", live, structured)
		const each = 20
		for round, n := range c.Nodes {
			lead(t, c, direct, "orders", n.Name)
			for i := range each {
				if _, failed := request[api.AppendResponse](t, nc, "es.orders.write.append.s", fmt.Sprintf(`{"events":[{"type":"T","data":%d}]}`, round*each+i)); failed != nil {
					t.Fatal(failed)
				}
			}
		}
		for i := range each * len(c.Nodes) {
			m, err := live.NextMsg(testcluster.Patience)
			if err != nil || string(m.Data) != fmt.Sprint(i) || m.Header.Get("ce-version") != fmt.Sprint(i) {
				t.Fatalf("live event %d: %v, %+v", i, err, m)
			}
			if m, err = structured.NextMsg(testcluster.Patience); err != nil || !strings.Contains(string(m.Data), fmt.Sprintf(`"data":%d`, i)) {
				t.Fatalf("live event %d as JSON: %v, %+v", i, err, m)
			}
		}

		large := func(stream string, size int) {
			t.Helper()
			ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
			defer cancel()
			data := []byte(`"` + strings.Repeat("x", size) + `"`)
			if _, err := direct.Store("orders").Append(ctx, stream, []api.NewEvent{{Type: "Large", Data: data}}, client.Any); err != nil {
				t.Fatal(err)
			}
		}
		before := h.srv.NumLeafNodes()
		large("huge", api.MaxEventData-len(`""`))
		_, failed := request[api.ReadResponse](t, nc, "es.orders.read.stream.huge", "")
		if err := wantError(failed, api.ErrTooLarge); err != nil {
			t.Error(err)
		}
		for range 7 {
			large("pages", 300_000)
		}
		for _, way := range []struct{ subject, from, more string }{
			{"stream.pages", "from", ""}, {"stream.pages", "from", `,"backward":true`},
			{"query", "after", `,"query":{"items":[{"stream_prefixes":["pages"]}]}`}, {"query", "after", `,"query":{"items":[{"stream_prefixes":["pages"]}]},"backward":true`},
		} {
			got, pages, from := map[uint64]bool{}, 0, ""
			for end := false; !end; pages++ {
				page, failed := request[api.ReadResponse](t, nc, "es.orders.read."+way.subject, "{"+strings.TrimPrefix(from+way.more, ",")+"}")
				if failed != nil {
					t.Fatalf("%+v: %v", way, failed)
				}
				for _, e := range page.Events {
					if got[e.Version] {
						t.Fatalf("%+v: version %d came twice", way, e.Version)
					}
					got[e.Version] = true
				}
				end, from = page.End, fmt.Sprintf(`,%q:%d`, way.from, page.Next)
			}
			if len(got) != 7 || pages < 3 {
				t.Errorf("%+v: %d of 7 events came on %d pages", way, len(got), pages)
			}
		}
		if after := h.srv.NumLeafNodes(); before != 3 || after != 3 {
			t.Errorf("the hub had %d leaf connections, and has %d", before, after)
		}

		create := func(subject string) *api.Error {
			_, failed := request[api.Reply](t, nc, "es.orders.write.subscription.create.mail", `{"deliver_subject":"`+subject+`","query":{"items":[{"stream_prefixes":["s"]}]}}`)
			return failed
		}
		if err := wantError(create("mail"), api.ErrBadRequest); err != nil {
			t.Errorf("a subject where it could publish to programs of the hub: %v", err)
		}
		if failed := create("es.orders.push.mail"); failed != nil {
			t.Fatal(failed)
		}
		pushed := make(chan *nats.Msg, each*len(c.Nodes))
		for range 2 { // consumers that share the work
			if _, err := h.connect("app").ChanQueueSubscribe("es.orders.push.mail", "mailers", pushed); err != nil {
				t.Fatal(err)
			}
		}
		late := time.NewTimer(testcluster.Patience)
		defer late.Stop()
		for got := map[string]bool{}; len(got) < each*len(c.Nodes); {
			select {
			case m := <-pushed:
				if got[string(m.Data)] || m.Header.Get("Quorate-Attempt") != "1" {
					t.Fatalf("event %s was pushed again: %v", m.Data, m.Header)
				}
				got[string(m.Data)] = true
				if ack, failed := request[api.SubscriptionAckResponse](t, nc, m.Reply, ""); failed != nil || ack.Done != 1 {
					t.Fatalf("acknowledge %s: %v %+v", m.Data, failed, ack)
				}
			case <-late.C:
				t.Fatalf("%d events were pushed", len(got))
			}
		}
	})
}

// hear returns when every node knows of the hub's clients who listen to the store's events, which is
// a moment after the hub does. What they have heard until then is taken.
func hear(t testing.TB, c *testcluster.Cluster, cl *client.Client, store string, live ...*nats.Subscription) {
	t.Helper()
	for _, n := range c.Nodes {
		lead(t, c, cl, store, n.Name)
		testcluster.Eventually(t, n.Name+" knows who listens at the hub", func() error {
			appendAs(t, cl, store, "warm")
			_, err := live[len(live)-1].NextMsg(100 * time.Millisecond) // the last to subscribe
			return err
		})
	}
	appendAs(t, cl, store, "begin")
	for _, sub := range live {
		skip(t, sub, "begin")
	}
}

// lead has a node lead the store, and returns its term. The list of leaders follows a moment later.
func lead(t testing.TB, c *testcluster.Cluster, cl *client.Client, store, node string) (term uint64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), testcluster.Patience)
	defer cancel()
	c.Leader(cl, store)
	moved, err := cl.Transfer(ctx, store, node) // nothing moves if it leads already
	if err != nil {
		t.Fatal(err)
	}
	return moved.Term
}

// skip takes events until one of the stream has come.
func skip(t testing.TB, sub *nats.Subscription, stream string) {
	t.Helper()
	for {
		m, err := sub.NextMsg(testcluster.Patience)
		if err != nil {
			t.Fatal(err)
		}
		if strings.HasSuffix(m.Subject, "."+stream) {
			return
		}
	}
}
