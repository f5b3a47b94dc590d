package transport

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"io"
	"math/big"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/base/nodetls"
)

// authority signs certificates for 127.0.0.1.
type authority struct {
	cert *x509.Certificate
	key  *ecdsa.PrivateKey
	pool *x509.CertPool
}

func newAuthority(t testing.TB, name string) *authority {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: name}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(time.Hour), IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}
	raw, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	cert, err := x509.ParseCertificate(raw)
	if err != nil {
		t.Fatal(err)
	}
	pool := x509.NewCertPool()
	pool.AddCert(cert)
	return &authority{cert, key, pool}
}

// mutual returns a member's TLS configuration. The member has its own certificate, and accepts only
// certificates that trust has signed.
func (a *authority) mutual(t testing.TB, trust *authority) *tls.Config {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(2), Subject: pkix.Name{CommonName: "node"}, NotBefore: time.Now().Add(-time.Hour),
		NotAfter: time.Now().Add(time.Hour), KeyUsage: x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	raw, err := x509.CreateCertificate(rand.Reader, tmpl, a.cert, &key.PublicKey, a.key)
	if err != nil {
		t.Fatal(err)
	}
	return &tls.Config{
		Certificates: []tls.Certificate{{Certificate: [][]byte{raw}, PrivateKey: key}},
		RootCAs:      trust.pool, ClientCAs: trust.pool,
		ClientAuth: tls.RequireAndVerifyClientCert, MinVersion: tls.VersionTLS13,
	}
}

func TestMutualTLS(t *testing.T) {
	var b book
	ours, theirs := newAuthority(t, "ours"), newAuthority(t, "theirs")
	link := func(cfg *tls.Config) *nodetls.Link { return &nodetls.Link{TLS: cfg} }
	secure := func(c *Config) { c.Link = link(ours.mutual(t, ours)) }
	ts := []*Transport{listen(t, &b, "n1~a", secure), listen(t, &b, "n2~b", secure), listen(t, &b, "n3~c", secure)}
	ctx := testContext(t)
	t.Run("call", func(t *testing.T) {
		if got, err := ts[0].Call(ctx, "n2~b", 1, []byte("hi")); err != nil || string(got) != "n1~a/1/hi" {
			t.Fatalf("got %q, %v", got, err)
		}
	})
	t.Run("group", func(t *testing.T) { replicate(t, ts, "1-1", 20) })
	for name, change := range map[string]func(*Config){
		"plain text is refused":           nil,
		"a certificate of another CA":     func(c *Config) { c.Link = link(theirs.mutual(t, ours)) },
		"we do not speak to another CA's": func(c *Config) { c.Link = link(ours.mutual(t, theirs)) },
		"no certificate is refused":       nil,
		"a certificate for another host name": func(c *Config) {
			c.Link = link(ours.mutual(t, ours))
			c.Link.TLS.ServerName = "elsewhere"
		},
	} {
		t.Run(name, func(t *testing.T) {
			short := func(c *Config) {
				if change != nil {
					change(c)
				}
				c.DialTimeout = 2 * time.Second
			}
			before := ts[1].Stats().Strangers
			defer func() {
				eventually(t, "the stranger is counted", func() bool { return ts[1].Stats().Strangers > before })
			}()
			if !strings.HasPrefix(name, "no cert") {
				stranger := listen(t, &b, "n9~x", short)
				if got, err := stranger.Call(ctx, "n2~b", 1, nil); err == nil {
					t.Fatalf("got %q, want a refusal", got)
				}
				return
			}
			cfg := ours.mutual(t, ours)
			cfg.Certificates = nil
			conn, err := tls.Dial("tcp", ts[1].Addr().String(), cfg)
			if err == nil { // TLS 1.3: the refusal comes with the first read
				_, err = conn.Read(make([]byte, 1))
				conn.Close()
			}
			if err == nil || err == io.EOF {
				t.Fatalf("got %v, want the server to ask for a certificate", err)
			}
		})
	}
}

// TestSharedSecret: servers that share a secret connect to each other without any files. A certificate that
// names one server is not valid for another.
func TestSharedSecret(t *testing.T) {
	secret, err := nodetls.NewSecret()
	if err != nil {
		t.Fatal(err)
	}
	as := func(node string) func(*Config) {
		cfg, err := nodetls.OfSecrets(node, secret)
		if err != nil {
			t.Fatal(err)
		}
		return func(c *Config) {
			c.Link = &nodetls.Link{TLS: cfg}
			c.Named = func(id string) string { return strings.Split(id, "~")[0] }
		}
	}
	var b book
	n1, n2 := listen(t, &b, "n1~a", as("n1")), listen(t, &b, "n2~b", as("n2"))
	ctx := testContext(t)
	if got, err := n1.Call(ctx, "n2~b", 1, []byte("hi")); err != nil || string(got) != "n1~a/1/hi" {
		t.Fatalf("got %q, %v", got, err)
	}
	before := n2.Stats().Strangers
	liar := listen(t, &b, "n3~c", as("n4"))
	if _, err := liar.Call(ctx, "n2~b", 1, nil); err == nil ||
		!strings.Contains(err.Error(), "certificate is that of node n4, not of n3") {
		t.Errorf("a server with another's certificate asks: got %v", err)
	}
	if _, err := n1.Call(ctx, "n3~c", 1, nil); err == nil ||
		!strings.Contains(err.Error(), "certificate is that of node n4, not of n3") {
		t.Errorf("a server with another's certificate is asked: got %v", err)
	}
	eventually(t, "the stranger is counted", func() bool { return n2.Stats().Strangers > before })
}

// TestOptionalTLS: while a cluster switches to TLS, servers with optional TLS can talk to servers with and
// without TLS. Those two kinds cannot talk to each other.
func TestOptionalTLS(t *testing.T) {
	ours := newAuthority(t, "ours")
	var b book
	both := func(c *Config) { c.Link = &nodetls.Link{TLS: ours.mutual(t, ours), Optional: true} }
	plain, half, other := listen(t, &b, "plain", nil), listen(t, &b, "half", both), listen(t, &b, "other", both)
	secure := listen(t, &b, "secure", func(c *Config) { c.Link = &nodetls.Link{TLS: ours.mutual(t, ours)} })
	ctx := testContext(t)
	for _, c := range []struct {
		from *Transport
		to   string
		ok   bool
	}{
		{plain, "half", true}, {half, "plain", true}, {half, "other", true}, {other, "half", true},
		{half, "secure", true}, {secure, "half", true},
		{plain, "secure", false}, {secure, "plain", false},
	} {
		if _, err := c.from.Call(ctx, c.to, 1, nil); (err == nil) != c.ok {
			t.Errorf("%s asks %s: got %v, want success: %v", c.from.cfg.LocalID, c.to, err, c.ok)
		}
	}
}
