package nodetls

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
)

// errPlain ends a connection that came without TLS where it is required.
var errPlain = errors.New("the connection came without TLS")

// Listen returns an HTTP listener whose connections use TLS. Connections from this machine may also be plain,
// so that health checks and Prometheus next to a node need no certificate. With optional, any connection may
// be plain.
func Listen(l net.Listener, cfg *tls.Config, optional bool) net.Listener {
	return &listener{l, cfg, optional}
}

type listener struct {
	net.Listener
	cfg      *tls.Config
	optional bool
}

func (l *listener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	from, _ := nc.RemoteAddr().(*net.TCPAddr)
	return &either{Conn: nc, cfg: l.cfg, plain: l.optional || from != nil && from.IP.IsLoopback()}, nil
}

// either is a connection whose first byte, when it is read, shows whether it has TLS.
type either struct {
	net.Conn
	cfg   *tls.Config
	plain bool // a connection without TLS is allowed

	begin sync.Once
	above atomic.Pointer[net.Conn] // the TLS or plain connection to use, once the first byte has been read
	err   error
}

// State returns the TLS state of a connection from Listen that has been read from, or nil if it has no TLS.
func State(c net.Conn) *tls.ConnectionState {
	if e, ok := c.(*either); ok && e.above.Load() != nil {
		if secured, ok := (*e.above.Load()).(*tls.Conn); ok {
			return new(secured.ConnectionState())
		}
	}
	return nil
}

type connKey struct{}

// WithConn is the ConnContext of an HTTP server whose handlers call StateOf.
func WithConn(ctx context.Context, c net.Conn) context.Context {
	return context.WithValue(ctx, connKey{}, c)
}

// StateOf is State for the context of an HTTP request.
func StateOf(ctx context.Context) *tls.ConnectionState { return State(ConnOf(ctx)) }

// ConnOf returns the connection of an HTTP request, given its context.
func ConnOf(ctx context.Context) net.Conn { return ctx.Value(connKey{}).(net.Conn) }

// ClientNames returns the names in the certificate that a client has presented, if a trusted authority has
// signed it: the common name, host names, mail addresses and URIs. The state may be nil.
func ClientNames(state *tls.ConnectionState) []string {
	if state == nil || len(state.VerifiedChains) == 0 {
		return nil
	}
	cert := state.PeerCertificates[0]
	names := append(append([]string{cert.Subject.CommonName}, cert.DNSNames...), cert.EmailAddresses...)
	for _, u := range cert.URIs {
		names = append(names, u.String())
	}
	return names
}

// refusal is the answer to a browser or a program that does not begin with TLS.
const refusal = "HTTP/1.0 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\r\n" +
	"this address speaks TLS: use https://\n"

func (e *either) start() {
	first := make([]byte, 1)
	if _, e.err = io.ReadFull(e.Conn, first); e.err != nil {
		return
	}
	var above net.Conn = &begun{e.Conn, first}
	switch {
	case first[0] == recordHandshake:
		above = tls.Server(above, e.cfg)
	case !e.plain:
		io.WriteString(e.Conn, refusal)
		e.err = errPlain
		return
	}
	e.above.Store(&above)
}

func (e *either) Read(p []byte) (int, error) {
	e.begin.Do(e.start)
	if e.err != nil {
		return 0, e.err
	}
	return (*e.above.Load()).Read(p)
}

func (e *either) Write(p []byte) (int, error) {
	above := e.above.Load()
	if above == nil {
		return 0, errPlain
	}
	return (*above).Write(p)
}

// NetConn returns the connection beneath TLS.
func (e *either) NetConn() net.Conn { return e.Conn }

// CloseWrite ends the sending half of the connection, if that is possible.
func (e *either) CloseWrite() error {
	if above := e.above.Load(); above != nil {
		if secured, is := (*above).(*tls.Conn); is {
			return secured.CloseWrite()
		}
	}
	return CloseWrite(e.Conn)
}

// CloseWrite ends the sending half of any connection, if that is possible.
func CloseWrite(conn net.Conn) error {
	if half, can := conn.(interface{ CloseWrite() error }); can {
		return half.CloseWrite()
	}
	return nil
}

func (e *either) Close() error {
	if above := e.above.Load(); above != nil {
		return (*above).Close()
	}
	return e.Conn.Close()
}
