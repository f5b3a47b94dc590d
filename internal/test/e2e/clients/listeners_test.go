package clients

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/hex"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// both combines several connection options into one.
func both(options ...nats.Option) nats.Option {
	return func(o *nats.Options) error {
		for _, option := range options {
			if err := option(o); err != nil {
				return err
			}
		}
		return nil
	}
}

// TestListeners: with a certificate, clients need TLS at every listener, and may identify themselves with a
// client certificate. HTTP requests from other machines need a token.
func TestListeners(t *testing.T) {
	t.Parallel()
	ca, boss := e2e.NewAuthority(t, "clients"), e2e.NewIdentity(t)
	cert, key := ca.Issue(t, "node")
	port := testcluster.FreePorts(t, 2)
	web, page := net.JoinHostPort("127.0.0.1", strconv.Itoa(port[0])),
		net.JoinHostPort("127.0.0.1", strconv.Itoa(port[1]))
	c := testcluster.New(t, 1, "--admin", boss.Key, "--tls-cert", cert, "--tls-key", key, "--tls-client-ca", ca.File,
		"--websocket-listen", web, "--websocket-origin", "https://shop.example", "--pprof",
		"--http", "0.0.0.0:"+strconv.Itoa(port[1]))
	node := c.Nodes[0]
	node.HTTP = page
	node.Start()
	c.WaitReady()
	c.Login = both(boss.Login(), nats.RootCAs(ca.File))
	g := &e2e.Guarded{Cluster: c, Boss: boss, Admin: c.Client()}
	c.CreateStore(g.Admin, "orders")

	shop := g.AddUser("shop", api.Grant{Role: api.Writer, Stores: []string{"orders"}})
	whois := func(name, url string, options ...nats.Option) {
		t.Helper()
		nc, err := nats.Connect(url, both(options...), nats.Timeout(testcluster.Patience))
		if err != nil {
			t.Errorf("%s: %v", name, err)
			return
		}
		defer nc.Close()
		who, failed := e2e.Request[api.WhoamiResponse](t, nc, "es.config.read.whoami", "")
		if failed != nil || who.User != "shop" {
			t.Errorf("%s: got %+v, %v; want shop", name, who, failed)
		}
	}
	whois("a key over TLS", node.URL(), shop.Login(), nats.RootCAs(ca.File))
	whois("a key over a websocket", "wss://"+web, shop.Login(), nats.RootCAs(ca.File))
	if nc, err := nats.Connect(node.URL(), shop.Login()); err == nil {
		nc.Close()
		t.Error("a client that does not know the authority trusts the node")
	}
	if nc, err := net.Dial("tcp", node.NATS); err == nil {
		io.WriteString(nc, "CONNECT {}\r\nPING\r\n")
		if answer, _ := io.ReadAll(nc); strings.Contains(string(answer), "PONG") {
			t.Error("a client without TLS is let in")
		}
		nc.Close()
	}

	if _, _, code := e2e.Quorate(t, c, "", "auth", "whoami"); code == 0 {
		t.Error("a command without the authority's certificate reaches the node")
	}
	clientCert, clientKey := ca.Issue(t, "till-7")
	strange, strangeKey := e2e.NewAuthority(t, "strangers").Issue(t, "till-7")
	ctx := t.Context()
	if _, err := g.Admin.PutUser(ctx, "shop", api.UserPutRequest{Certificates: []string{"till-7"}}); err != nil {
		t.Fatal(err)
	}
	whois("a certificate", node.URL(), nats.RootCAs(ca.File), nats.ClientCert(clientCert, clientKey))
	if nc, err := nats.Connect(node.URL(), nats.RootCAs(ca.File), nats.ClientCert(strange, strangeKey)); err == nil {
		nc.Close()
		t.Error("a certificate of another authority is taken for the user's")
	}
	if cli := os.Getenv("NATS_CLI"); cli != "" {
		out, err := exec.CommandContext(ctx, cli, "--server", node.URL(), "--tlsca", ca.File, "--tlscert", clientCert,
			"--tlskey", clientKey, "req", "es.config.read.whoami", "").CombinedOutput()
		if err != nil || !strings.Contains(string(out), `"user":"shop"`) {
			t.Errorf("the nats CLI with the certificate: %v\n%s", err, out)
		}
	}

	for origin, want := range map[string]int{
		"https://shop.example":      http.StatusSwitchingProtocols,
		"https://elsewhere.example": http.StatusForbidden,
		"":                          http.StatusSwitchingProtocols,
	} {
		if got := upgrade(t, web, ca, origin); got != want {
			t.Errorf("a page of %q opens a websocket: got status %d, want %d", origin, got, want)
		}
	}
	testPaths(t, g, page, ca)
}

// upgrade asks for a websocket as a browser does for a page of the origin.
func upgrade(t *testing.T, addr string, ca *e2e.Authority, origin string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+addr+"/", nil)
	if err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{
		"Connection":            "Upgrade",
		"Upgrade":               "websocket",
		"Sec-WebSocket-Version": "13",
		"Sec-WebSocket-Key":     "dGhlIHNhbXBsZSBub25jZQ==",
		"Origin":                origin,
	} {
		if value != "" {
			req.Header.Set(name, value)
		}
	}
	res, err := (&http.Client{Transport: &http.Transport{TLSClientConfig: trusting(ca)}}).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	res.Body.Close()
	return res.StatusCode
}

func trusting(ca *e2e.Authority) *tls.Config {
	cfg := &tls.Config{RootCAs: x509.NewCertPool()}
	cfg.RootCAs.AddCert(ca.Cert)
	return cfg
}

// testPaths checks who may see each path of --http, both over TLS and, from this machine, without TLS.
func testPaths(t *testing.T, g *e2e.Guarded, page string, ca *e2e.Authority) {
	t.Helper()
	tokens := map[string]string{"": ""}
	for name, role := range map[string]api.Role{"grafana": api.Monitor, "root": api.ClusterAdmin, "clerk": api.Writer} {
		tokens[name] = "qt_" + strings.Repeat(name, 5)
		hash := sha256.Sum256([]byte(tokens[name]))
		grant := api.Grant{Role: role}
		if role.OfStores() {
			grant.Stores = []string{"orders"}
		}
		if _, err := g.Admin.PutUser(t.Context(), name,
			api.UserPutRequest{Tokens: []string{hex.EncodeToString(hash[:])}, Grants: []api.Grant{grant}}); err != nil {
			t.Fatal(err)
		}
	}
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: trusting(ca)}}
	get := func(url, user string, bearer bool) (status int, body string) {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
		if err != nil {
			t.Fatal(err)
		}
		if bearer {
			req.Header.Set("Authorization", "Bearer "+tokens[user])
		} else if user != "" {
			req.SetBasicAuth(user, tokens[user])
		}
		res, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		defer res.Body.Close()
		raw, err := io.ReadAll(io.LimitReader(res.Body, 1<<20))
		if err != nil {
			t.Fatal(err)
		}
		return res.StatusCode, string(raw)
	}
	for path, want := range map[string]map[string]int{
		"/healthz":      {"": 200, "clerk": 200, "grafana": 200, "root": 200},
		"/readyz":       {"": 200, "clerk": 200, "grafana": 200, "root": 200},
		"/metrics":      {"": 401, "clerk": 403, "grafana": 200, "root": 200},
		"/":             {"": 401, "clerk": 403, "grafana": 200, "root": 200},
		"/debug/pprof/": {"": 401, "clerk": 403, "grafana": 403, "root": 200},
	} {
		for user, status := range want {
			for _, scheme := range []string{"http://", "https://"} {
				for _, bearer := range []bool{false, true} {
					if got, body := get(scheme+page+path, user, bearer); got != status {
						t.Errorf("%s%s for %q: got status %d, want %d: %.100s", scheme, path, user, got, status, body)
					}
				}
			}
		}
	}
	if _, body := get("http://"+page+"/readyz", "", false); strings.Contains(body, "leaders") ||
		!strings.Contains(body, `"ready":true`) {
		t.Errorf("/readyz tells strangers %s", body)
	}
}
