package cli

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"math/big"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/quorate/quorate/internal/base/nodetls"
	"github.com/quorate/quorate/internal/server/node"
)

// certificate writes a self-signed certificate and its key as PEM files.
func certificate(t *testing.T) (cert, key string) {
	t.Helper()
	k, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	tmpl := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IsCA: true, BasicConstraintsValid: true, KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	raw, err := x509.CreateCertificate(rand.Reader, tmpl, tmpl, &k.PublicKey, k)
	if err != nil {
		t.Fatal(err)
	}
	der, err := x509.MarshalECPrivateKey(k)
	if err != nil {
		t.Fatal(err)
	}
	write := func(name, kind string, data []byte) string {
		path := filepath.Join(t.TempDir(), name)
		if err := os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: data}), 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	return write("cert.pem", "CERTIFICATE", raw), write("key.pem", "EC PRIVATE KEY", der)
}

func TestTLSFlags(t *testing.T) {
	cert, key := certificate(t)
	drawn, err := nodetls.NewSecret()
	if err != nil {
		t.Fatal(err)
	}
	secret := filepath.Join(t.TempDir(), "cluster.secret")
	if err := os.WriteFile(secret, []byte(drawn+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		flags tlsFlags
		want  string // whether nodes, raft and clients use TLS; or the error message
	}{
		{tlsFlags{}, "- - -"},
		{tlsFlags{ClusterSecret: secret}, "nodes raft -"},
		{tlsFlags{NodeTLSCert: cert, NodeTLSKey: key, NodeTLSCA: cert}, "nodes raft -"},
		{tlsFlags{RaftTLSCert: cert, RaftTLSKey: key, RaftTLSCA: cert}, "- raft -"},
		{tlsFlags{
			TLSCert: cert, TLSKey: key, TLSClientCA: cert, WebsocketListen: ":8443",
			WebsocketOrigin: []string{"https://shop.example"},
		}, "- - clients"},

		{tlsFlags{ClusterSecret: key, NodeTLSCert: cert, NodeTLSKey: key, NodeTLSCA: cert}, "give one of them"},
		{tlsFlags{ClusterSecret: "nowhere"}, "--cluster-secret"},
		{tlsFlags{ClusterSecret: cert}, "--cluster-secret"},
		{tlsFlags{NodeTLSOptional: true}, "give --cluster-secret or --node-tls-cert"},
		{tlsFlags{NodeTLSCert: cert}, "--node-tls-cert, --node-tls-key and --node-tls-ca belong together"},
		{tlsFlags{RaftTLSCert: cert, RaftTLSKey: key},
			"--raft-tls-cert, --raft-tls-key and --raft-tls-ca belong together"},
		{tlsFlags{RaftTLSCA: cert}, "belong together"},
		{tlsFlags{RaftTLSCert: cert, RaftTLSKey: cert, RaftTLSCA: cert}, "--raft-tls-key"},
		{tlsFlags{RaftTLSCert: cert, RaftTLSKey: key, RaftTLSCA: key}, "no PEM certificate"},
		{tlsFlags{RaftTLSCert: cert, RaftTLSKey: key, RaftTLSCA: "nowhere.pem"}, "--raft-tls-ca"},
		{tlsFlags{TLSCert: cert}, "--tls-cert and --tls-key belong together"},
		{tlsFlags{TLSCert: key, TLSKey: cert}, "--tls-cert, --tls-key"},
		{tlsFlags{TLSOptional: true}, "give --tls-cert"},
		{tlsFlags{TLSClientCA: cert}, "give --tls-cert"},
		{tlsFlags{TLSCert: cert, TLSKey: key, TLSClientCA: key}, "--tls-client-ca"},
		{tlsFlags{WebsocketOrigin: []string{"https://shop.example"}}, "--websocket-listen"},
		{tlsFlags{WebsocketListen: ":8443", WebsocketOrigin: []string{"shop.example"}}, "https://shop.example"},
	} {
		cfg := node.Config{Name: "n1"}
		got := ""
		if err := c.flags.apply(&cfg, slog.New(slog.DiscardHandler)); err != nil {
			got = err.Error()
			if !errors.As(err, new(usageError)) {
				t.Errorf("%+v: %v is no usage error", c.flags, err)
			}
		} else {
			on := []string{"-", "-", "-"}
			if cfg.Nodes.Secures() {
				on[0] = "nodes"
			}
			if cfg.RaftNodes.Secures() {
				on[1] = "raft"
			}
			if cfg.ClientTLS != nil {
				on[2] = "clients"
			}
			got = strings.Join(on, " ")
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %q, want %q", c.flags, got, c.want)
		}
	}
}
