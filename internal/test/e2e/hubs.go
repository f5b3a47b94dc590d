package e2e

import (
	"fmt"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	server "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// Hub is a stock NATS server as a team runs it: with accounts, and users who have credentials
// files.
type Hub struct {
	T     testing.TB
	Opts  *server.Options
	Srv   *server.Server
	Creds map[string]string // by account
	keys  map[string]string // the accounts' keys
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

// NewHub prepares a server with the accounts. Its ports are free when it returns.
func NewHub(t testing.TB, accounts ...string) *Hub {
	t.Helper()
	operator, operatorKey := keyPair(t, nkeys.CreateOperator)
	claims := jwt.NewOperatorClaims(operatorKey)
	if _, err := claims.Encode(operator); err != nil {
		t.Fatal(err)
	}
	resolver := &server.MemAccResolver{}
	ports := testcluster.FreePorts(t, 2)
	h := &Hub{T: t, Creds: map[string]string{}, keys: map[string]string{}, Opts: &server.Options{
		ServerName: "hub", Host: "127.0.0.1", Port: ports[0], NoSigs: true, NoLog: true,
		LeafNode:         server.LeafNodeOpts{Host: "127.0.0.1", Port: ports[1]},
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
		h.Creds[name] = filepath.Join(dir, name+".creds")
		if err := os.WriteFile(h.Creds[name], file, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	h.Opts.SystemAccount = h.keys["system"]
	return h
}

// Start starts the server, which stops with the test.
func (h *Hub) Start() *Hub {
	h.T.Helper()
	srv, err := server.NewServer(h.Opts)
	if err != nil {
		h.T.Fatal(err)
	}
	h.Srv = srv
	srv.Start()
	h.T.Cleanup(h.Stop)
	if !srv.ReadyForConnections(testcluster.Patience) {
		h.T.Fatal("the hub does not listen")
	}
	return h
}

// Second starts another server of the same system, in a cluster with the first, which must not be running yet.
func (h *Hub) Second() *Hub {
	h.T.Helper()
	ports := testcluster.FreePorts(h.T, 4)
	other := *h.Opts
	other.ServerName, other.Port, other.LeafNode.Port = "hub2", ports[0], ports[1]
	h.Opts.Cluster = server.ClusterOpts{Name: "hubs", Host: "127.0.0.1", Port: ports[2]}
	other.Cluster = server.ClusterOpts{Name: "hubs", Host: "127.0.0.1", Port: ports[3]}
	other.Routes = server.RoutesFromStr(fmt.Sprintf("nats-route://127.0.0.1:%d", ports[2]))
	return (&Hub{T: h.T, Opts: &other, Creds: h.Creds, keys: h.keys}).Start()
}

// Stop shuts the server down and waits until it has stopped.
func (h *Hub) Stop() {
	h.Srv.Shutdown()
	h.Srv.WaitForShutdown()
}

// URL is where clients connect to the hub.
func (h *Hub) URL() string { return "nats://" + net.JoinHostPort(h.Opts.Host, fmt.Sprint(h.Opts.Port)) }

// Remote returns the URL at which nodes connect to the hub as leaves.
func (h *Hub) Remote() string { return fmt.Sprintf("nats-leaf://127.0.0.1:%d", h.Opts.LeafNode.Port) }

// Serves waits until the given number of nodes accept requests from the account's clients.
func (h *Hub) Serves(account string, nodes int) {
	h.T.Helper()
	testcluster.Eventually(h.T, fmt.Sprintf("%d nodes serve account %s of the hub", nodes, account), func() error {
		acc, err := h.Srv.LookupAccount(h.keys[account])
		if err != nil {
			return err
		}
		if n := acc.Interest("es.orders.read.info"); n != nodes {
			return fmt.Errorf("%d do", n)
		}
		return nil
	})
}

// Connect connects a client of the account to the hub.
func (h *Hub) Connect(account string, more ...nats.Option) *nats.Conn {
	h.T.Helper()
	nc, err := nats.Connect(h.URL(),
		append(more, nats.UserCredentials(h.Creds[account]), nats.Timeout(testcluster.Patience))...)
	if err != nil {
		h.T.Fatal(err)
	}
	h.T.Cleanup(nc.Close)
	return nc
}

// Through makes the cluster's clients connect to the hub from then on.
func (h *Hub) Through(c *testcluster.Cluster, account string) {
	c.Via, c.Login = h.URL(), nats.UserCredentials(h.Creds[account])
	h.Serves(account, len(c.Nodes))
}

// StartLeaf starts a stock server as a team would run it: a leaf that connects with the user's credentials.
func StartLeaf(t *testing.T, creds string, remotes []*url.URL) *server.Server {
	t.Helper()
	srv, err := server.NewServer(&server.Options{
		ServerName: "team", Host: "127.0.0.1", Port: testcluster.FreePorts(t, 1)[0], NoSigs: true, NoLog: true,
		MaxPayload: api.MaxPayload,
		LeafNode: server.LeafNodeOpts{ReconnectInterval: 50 * time.Millisecond,
			Remotes: []*server.RemoteLeafOpts{{URLs: remotes, Credentials: creds}}},
	})
	if err != nil {
		t.Fatal(err)
	}
	srv.Start()
	t.Cleanup(func() { srv.Shutdown(); srv.WaitForShutdown() })
	if !srv.ReadyForConnections(testcluster.Patience) {
		t.Fatal("the team's server does not listen")
	}
	return srv
}
