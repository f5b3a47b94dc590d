package cluster

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestTLSBetweenNodesWithoutAnOutage turns TLS on in two rolling restarts while clients write. No request is
// lost or refused. The long form of the test then changes the secret in two more restarts.
func TestTLSBetweenNodesWithoutAnOutage(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "cluster.secret")
		var secrets []string
		for range 2 {
			s, err := nodetls.NewSecret()
			if err != nil {
				t.Fatal(err)
			}
			secrets = append(secrets, s)
		}
		write := func(lines ...string) {
			if err := os.WriteFile(file, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		c := testcluster.Start(t, 3)
		tr := startTraffic(t, c, 6, 6, 2)
		tr.waitCalls(200)
		step := func(name string, flags ...string) {
			for _, n := range c.Nodes {
				n.Flags(flags...)
			}
			roll(t, c, tr, testcluster.Binary(t), name)
		}

		write(secrets[0])
		step("TLS and none", "--cluster-secret", file, "--node-tls-optional")
		for _, n := range c.Nodes {
			if !speaksPlain(t, n.Route) {
				t.Errorf("%s takes no routes without TLS, while others have none", n.Name)
			}
		}
		step("TLS only", "--node-tls-optional=false")
		for _, n := range c.Nodes {
			if speaksPlain(t, n.Route) {
				t.Errorf("%s takes routes without TLS", n.Name)
			}
			stranger, err := nodetls.OfSecrets("n1", secrets[1])
			if err != nil {
				t.Fatal(err)
			}
			for _, addr := range []string{n.Route, n.Raft} {
				if err := shake(addr, stranger); err == nil {
					t.Errorf("%s at %s lets somebody in who does not know the secret", n.Name, addr)
				}
			}
			insider, err := nodetls.OfSecrets("n1", secrets[0])
			if err != nil {
				t.Fatal(err)
			}
			if err := shake(n.Route, insider); err != nil {
				t.Fatalf("who knows the secret is refused as well, so the strangers' refusals say nothing: %v", err)
			}
		}
		if compat {
			write(secrets[0], secrets[1])
			step("another secret is trusted")
			write(secrets[1], secrets[0])
			step("another secret is used")
		}
		tr.stop()
		tr.check()
		if lost, refused := tr.tries(); lost+refused > 0 {
			t.Errorf("%d tries got no answer and %d were refused", lost, refused)
		}
	})
}

// speaksPlain reports whether a NATS server answers in clear text.
func speaksPlain(t *testing.T, addr string) bool {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testcluster.Patience)
	defer cancel()
	nc, err := (&net.Dialer{}).DialContext(ctx, "tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	if _, err := fmt.Fprint(nc, "PING\r\n"); err != nil {
		return false
	}
	line, _ := bufio.NewReader(nc).ReadString('\n') // a server that requires TLS hangs up
	return strings.HasPrefix(line, "INFO ")
}

// shake connects with TLS, and returns the reason why the connection was refused.
func shake(addr string, cfg *tls.Config) error {
	nc, err := tls.Dial("tcp", addr, cfg)
	if err != nil {
		return err
	}
	defer nc.Close()
	if _, err = fmt.Fprint(nc, "PING\r\n"); err == nil {
		_, err = nc.Read(make([]byte, 1)) // TLS 1.3: a refusal comes with the first read
	}
	return err
}
