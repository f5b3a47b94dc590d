package sim

import (
	"bytes"
	"io"
	"net"
	"net/netip"
	"os"
	"syscall"
	"time"
)

// socketBuffer is how many unread bytes a connection holds before a write waits.
const socketBuffer = 4 << 20

type listener struct {
	net     *Network
	owner   *Process
	at      netip.AddrPort
	waiting chan *conn
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

func (l *listener) Accept() (net.Conn, error) {
	if c, open := <-l.waiting; open {
		return c, nil
	}
	return nil, opError("accept", l.at, net.ErrClosed)
}

func (l *listener) Close() error {
	l.net.mu.Lock()
	defer l.net.mu.Unlock()
	l.close()
	return nil
}

func (l *listener) close() {
	if l.net.listeners[l.at] != l {
		return
	}
	delete(l.net.listeners, l.at)
	close(l.waiting)
	for c := range l.waiting {
		c.close()
	}
}

// pipe is one direction of a connection. The network's mutex guards it.
type pipe struct {
	link     link
	packets  []packet
	unread   int   // number of bytes not yet read
	readErr  error // if set, reads fail immediately
	writeErr error

	readDeadline, writeDeadline time.Time
	readable, writable          chan struct{} // each has room for one notification
}

type packet struct {
	due  time.Time
	data []byte // nil marks the end of the stream
}

func newPipe(l link) *pipe {
	return &pipe{link: l, readable: make(chan struct{}, 1), writable: make(chan struct{}, 1)}
}

func notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// fail discards what is in flight, and makes reads return the error.
func (p *pipe) fail(err error) {
	if p.readErr != net.ErrClosed {
		p.readErr = err
	}
	p.packets, p.unread = nil, 0
	notify(p.readable)
	notify(p.writable)
}

// conn is one end of a connection.
type conn struct {
	net           *Network
	owner         *Process
	local, remote netip.AddrPort
	in, out       *pipe
}

// wait releases the network's mutex until a notification comes, or until the given time if that is not zero.
func (c *conn) wait(notified <-chan struct{}, until time.Time) {
	c.net.mu.Unlock()
	defer c.net.mu.Lock()
	if until.IsZero() {
		<-notified
		return
	}
	timer := time.NewTimer(time.Until(until))
	defer timer.Stop()
	select {
	case <-notified:
	case <-timer.C:
	}
}

func expired(deadline time.Time) bool { return !deadline.IsZero() && !time.Now().Before(deadline) }

func (c *conn) Read(b []byte) (int, error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for p := c.in; ; {
		until := p.readDeadline
		switch {
		case p.readErr == io.EOF:
			return 0, io.EOF
		case p.readErr != nil:
			return 0, opError("read", c.remote, p.readErr)
		case expired(until):
			return 0, opError("read", c.remote, os.ErrDeadlineExceeded)
		case len(p.packets) == 0 || c.net.holds(p.link, c.local, c.remote):
		case !expired(p.packets[0].due):
			if until.IsZero() || p.packets[0].due.Before(until) {
				until = p.packets[0].due
			}
		case p.packets[0].data == nil:
			return 0, io.EOF
		default:
			return p.take(b), nil
		}
		c.wait(p.readable, until)
	}
}

// take fills b from the packets that have arrived.
func (p *pipe) take(b []byte) (n int) {
	for n < len(b) && len(p.packets) > 0 && p.packets[0].data != nil && expired(p.packets[0].due) {
		first := &p.packets[0]
		copied := copy(b[n:], first.data)
		n, first.data = n+copied, first.data[copied:]
		if len(first.data) == 0 {
			first.data, p.packets = nil, p.packets[1:]
		}
	}
	p.unread -= n
	notify(p.writable)
	return n
}

func (c *conn) Write(b []byte) (n int, _ error) {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	for p := c.out; ; {
		switch {
		case p.writeErr != nil:
			return n, opError("write", c.remote, p.writeErr)
		case p.readErr == syscall.ECONNRESET:
			return n, opError("write", c.remote, p.readErr)
		case expired(p.writeDeadline):
			return n, opError("write", c.remote, os.ErrDeadlineExceeded)
		case n == len(b) || p.readErr != nil: // the writer learns of a closed peer by reading
			return len(b), nil
		case p.unread < socketBuffer:
			part := b[n:min(len(b), n+socketBuffer-p.unread)]
			c.send(bytes.Clone(part))
			n += len(part)
		default:
			c.wait(p.writable, p.writeDeadline)
		}
	}
}

func (c *conn) send(data []byte) {
	p := c.out
	if c.net.holds(p.link, c.local, c.remote) {
		c.net.dropped++
	}
	if c.net.tap != nil {
		c.net.tap(c.local, c.remote, data)
	}
	p.packets = append(p.packets, packet{time.Now().Add(c.net.delay(p.link)), data})
	p.unread += len(data)
	if len(p.packets) == 1 { // otherwise the reader waits for an earlier packet
		notify(p.readable)
	}
}

// CloseWrite shuts down the sending side, like CloseWrite of a TCP connection.
func (c *conn) CloseWrite() error { return c.change(c.closeWrite) }

func (c *conn) closeWrite() {
	if c.out.writeErr == nil {
		c.out.writeErr = syscall.EPIPE
		c.send(nil)
		notify(c.out.writable)
	}
}

func (c *conn) Close() error { return c.change(c.close) }

func (c *conn) close() {
	c.closeWrite()
	c.out.writeErr = net.ErrClosed
	c.in.fail(net.ErrClosed)
	delete(c.net.conns, c)
}

func (c *conn) SetDeadline(t time.Time) error {
	c.SetReadDeadline(t)
	return c.SetWriteDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	return c.change(func() { c.in.readDeadline = t; notify(c.in.readable) })
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	return c.change(func() { c.out.writeDeadline = t; notify(c.out.writable) })
}

func (c *conn) change(apply func()) error {
	c.net.mu.Lock()
	defer c.net.mu.Unlock()
	apply()
	return nil
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }
