package server

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"strconv"
	"sync"
	"time"

	"github.com/quorate/quorate/internal/base/nodetls"
)

// routeFront accepts routes both with and without TLS, and proxies them to the server's own listener, which
// is on loopback. It is used while a cluster switches to or from TLS. The nodes that require TLS connect to
// this node, since its own outgoing routes use none.
type routeFront struct {
	listener net.Listener
	link     *nodetls.Link
	log      *slog.Logger

	mu     sync.Mutex // guards what follows
	open   map[net.Conn]bool
	closed bool
	wg     sync.WaitGroup
}

func openFront(listen string, link *nodetls.Link, log *slog.Logger) (*routeFront, error) {
	l, err := net.Listen("tcp", listen)
	if err != nil {
		return nil, err
	}
	return &routeFront{listener: l, link: link, log: log, open: make(map[net.Conn]bool)}, nil
}

// reachedAt returns the address at which other nodes reach this listener. If advertised has no port, or port
// 0, the listener's port is used.
func (f *routeFront) reachedAt(advertised string) (string, error) {
	own := f.listener.Addr().(*net.TCPAddr)
	if advertised == "" {
		return own.String(), nil
	}
	host, port, err := net.SplitHostPort(advertised)
	if port == "0" {
		port = strconv.Itoa(own.Port)
	}
	return net.JoinHostPort(host, port), err
}

// serve accepts connections until the front is closed.
func (f *routeFront) serve(to net.Addr) {
	if f == nil {
		return
	}
	f.wg.Go(func() { // ends when the listener is closed
		for {
			nc, err := f.listener.Accept()
			if errors.Is(err, net.ErrClosed) {
				return
			}
			if err != nil { // out of file descriptors, most likely
				f.log.Warn("route listener", "error", err)
				time.Sleep(100 * time.Millisecond)
				continue
			}
			f.wg.Go(func() { f.pass(nc, to.String()) }) // ends with the connection, which close closes
		}
	})
}

// pass copies data between the connecting node and the server until either ends the connection.
func (f *routeFront) pass(nc net.Conn, to string) {
	defer f.track(nc)()
	nc.SetDeadline(time.Now().Add(tlsTimeout * time.Second))
	outer, err := f.link.Accept(nc)
	if secure, ok := outer.(interface{ Handshake() error }); ok && err == nil {
		err = secure.Handshake()
	}
	if err != nil {
		f.log.Debug("a route is refused", "remote", nc.RemoteAddr(), "error", err)
		return
	}
	nc.SetDeadline(time.Time{})
	inner, err := net.Dial("tcp", to)
	if err != nil {
		f.log.Warn("a route does not reach the server", "error", err)
		return
	}
	defer f.track(inner)()
	done := make(chan struct{}, 2)
	for _, pair := range [][2]net.Conn{{outer, inner}, {inner, outer}} {
		f.wg.Go(func() { // ends with either connection
			io.Copy(pair[0], pair[1])
			done <- struct{}{}
		})
	}
	<-done
}

// track registers the connection so that close closes it, and returns a function that closes it earlier.
func (f *routeFront) track(nc net.Conn) func() {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.closed {
		nc.Close()
	}
	f.open[nc] = true
	return func() {
		nc.Close()
		f.mu.Lock()
		defer f.mu.Unlock()
		delete(f.open, nc)
	}
}

// close ends all connections. It does nothing if f is nil.
func (f *routeFront) close() {
	if f == nil {
		return
	}
	f.listener.Close()
	f.mu.Lock()
	f.closed = true
	for nc := range f.open {
		nc.Close()
	}
	f.mu.Unlock()
	f.wg.Wait()
}

// portText formats a port for net.Listen. SplitAddr uses -1 for "choose one", where net.Listen needs 0.
func portText(port int) string { return strconv.Itoa(max(port, 0)) }
