package nodetls

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"time"
)

// Link configures the connections between a node and the others. The zero value, and nil, mean plain TCP.
type Link struct {
	TLS *tls.Config // for both directions; nil means plain TCP
	// Optional also allows connections to and from nodes without TLS. It is for the first of the two rolling
	// restarts in which a cluster switches to TLS.
	Optional bool
}

// NodeURI begins the URI of a certificate that is valid for one node only; the node's name follows.
const NodeURI = "quorate:node:"

// recordHandshake is the first byte of a TLS connection. No protocol of ours begins with it.
const recordHandshake = 0x16

// Secures reports whether there is TLS at all.
func (l *Link) Secures() bool { return l != nil && l.TLS != nil }

// Accept wraps an accepted connection for the protocol above it. It returns a connection even with an error.
// Reading the first byte takes as long as nc's deadline allows.
func (l *Link) Accept(nc net.Conn) (net.Conn, error) {
	if !l.Secures() {
		return nc, nil
	}
	if l.Optional {
		first := make([]byte, 1)
		if _, err := io.ReadFull(nc, first); err != nil {
			return nc, err
		}
		nc = &begun{nc, first}
		if first[0] != recordHandshake {
			return nc, nil
		}
	}
	return tls.Server(nc, l.TLS), nil
}

// begun is a connection whose first bytes have been read already.
type begun struct {
	net.Conn
	first []byte
}

func (b *begun) Read(p []byte) (int, error) {
	if len(b.first) > 0 {
		n := copy(p, b.first)
		b.first = b.first[n:]
		return n, nil
	}
	return b.Conn.Read(p)
}

// Dial connects to another node, with TLS if that node supports it. ctx bounds all of it.
func (l *Link) Dial(ctx context.Context, d *net.Dialer, addr string) (net.Conn, error) {
	nc, err := d.DialContext(ctx, "tcp", addr)
	if err != nil || !l.Secures() {
		return nc, err
	}
	cfg := l.TLS
	if cfg.ServerName == "" {
		cfg = cfg.Clone()
		cfg.ServerName, _, _ = net.SplitHostPort(addr)
	}
	secure := tls.Client(nc, cfg)
	if !l.Optional {
		return secure, nil
	}
	// A node without TLS cuts the connection at its first byte.
	try, cancel := context.WithTimeout(ctx, optionalTry)
	defer cancel()
	if err = secure.HandshakeContext(try); err == nil {
		return secure, nil
	}
	nc.Close()
	var untrusted *tls.CertificateVerificationError
	if errors.As(err, &untrusted) { // the other node speaks TLS, so do not fall back to plain TCP
		return nil, err
	}
	return d.DialContext(ctx, "tcp", addr)
}

// optionalTry is how long a node has to answer in TLS before Dial falls back to plain TCP.
const optionalTry = time.Second

// SpeaksFor returns an error when the certificate at the other end of a connection names nodes, and the given
// node is not among them.
func SpeaksFor(nc net.Conn, node string) error {
	secure, ok := nc.(*tls.Conn)
	if !ok {
		return nil
	}
	certs := secure.ConnectionState().PeerCertificates
	if len(certs) == 0 {
		return nil
	}
	var named []string
	for _, uri := range certs[0].URIs {
		if name, ok := strings.CutPrefix(uri.String(), NodeURI); ok {
			if name == node {
				return nil
			}
			named = append(named, name)
		}
	}
	if len(named) == 0 {
		return nil
	}
	return fmt.Errorf("its certificate is that of node %s, not of %s", strings.Join(named, " and "), node)
}
