package server

import (
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"

	natsd "github.com/nats-io/nats-server/v2/server"

	"github.com/quorate/quorate/internal/base/nodetls"
)

// Secure configures how the embedded server's listeners are secured. The zero value is plain TCP.
type Secure struct {
	Nodes        *nodetls.Link // routes between nodes
	Clients      *tls.Config   // the certificate that clients see; nil for plain TCP
	PlainClients bool          // clients may come without TLS too

	LeafListen string // host:port for users' leaf servers; empty for none

	Websocket string // host:port for clients in browsers; empty for none

	// The host:port at which LeafListen and Websocket are reached from outside, if that differs. Port 0 means
	// the listener's port.
	LeafAdvertise, WebsocketAdvertise string

	// Web pages that may use the WebSocket listener, as https://shop.example; pages of its own host always may.
	Origins []string
}

// tlsTimeout is how many seconds a handshake may take. The server's default is 2, too short for a
// machine that has just started and whose clients all come at once.
const tlsTimeout = 5

// apply copies s into the server's options. If nodes may connect both with and without TLS, it also opens a
// route listener in place of the server's, which accepts only one kind.
func (s *Secure) apply(opts *natsd.Options, log *slog.Logger) (*routeFront, error) {
	if s.Clients != nil {
		opts.TLSConfig, opts.TLS, opts.TLSTimeout, opts.AllowNonTLS = s.Clients, true, tlsTimeout, s.PlainClients
	}
	if s.Websocket != "" {
		host, port, err := SplitAddr(s.Websocket)
		if err != nil {
			return nil, fmt.Errorf("--websocket-listen: %w", err)
		}
		opts.Websocket = natsd.WebsocketOpts{
			Host: host, Port: port, Advertise: s.WebsocketAdvertise, TLSConfig: s.Clients, NoTLS: s.Clients == nil,
			AllowedOrigins: s.Origins, SameOrigin: len(s.Origins) == 0,
		}
	}
	if s.LeafListen != "" {
		host, port, err := SplitAddr(s.LeafListen)
		if err != nil {
			return nil, fmt.Errorf("--leaf-listen: %w", err)
		}
		opts.LeafNode.Host, opts.LeafNode.Port, opts.LeafNode.TLSConfig, opts.LeafNode.TLSTimeout = host,
			port, s.Clients, tlsTimeout
		opts.LeafNode.Advertise = s.LeafAdvertise
	}
	if !s.Nodes.Secures() {
		return nil, nil
	}
	if !s.Nodes.Optional {
		opts.Cluster.TLSConfig, opts.Cluster.TLSTimeout = s.Nodes.TLS, tlsTimeout
		return nil, nil
	}
	front, err := openFront(net.JoinHostPort(opts.Cluster.Host, portText(opts.Cluster.Port)), s.Nodes, log)
	if err != nil {
		return nil, fmt.Errorf("--cluster-listen: %w", err)
	}
	advertised, err := front.reachedAt(opts.Cluster.Advertise)
	if err != nil {
		front.close()
		return nil, fmt.Errorf("--cluster-advertise: %w", err)
	}
	opts.Cluster.Host, opts.Cluster.Port, opts.Cluster.Advertise = "127.0.0.1", -1, advertised
	return front, nil
}
