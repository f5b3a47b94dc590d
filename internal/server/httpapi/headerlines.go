package httpapi

import (
	"errors"
	"net"
	"sync/atomic"
)

// counted is a connection that fails once a request has too many header lines. net/http bounds only their bytes,
// and 16 KiB of short headers take 500 KB while the client withholds the last one.
type counted struct {
	net.Conn
	lines atomic.Int32 // of the present request; negative once its headers have ended
	text  bool         // the present line is not empty
}

var errHeaderLines = errors.New("too many header lines")

// expectRequest is called before a request's first byte is read.
func (c *counted) expectRequest() { c.lines.Store(0) }

// endHeaders is also called before a body is read, since the headers may have come with the request before.
func (c *counted) endHeaders() { c.lines.Store(-1) }

func (c *counted) Read(p []byte) (int, error) {
	if c.lines.Load() > maxHeaders+1 {
		return 0, errHeaderLines
	}
	n, err := c.Conn.Read(p)
	for i := 0; i < n && c.lines.Load() >= 0; i++ {
		switch {
		case p[i] != '\n':
			c.text = c.text || p[i] != '\r'
		case c.text:
			c.lines.Add(1)
			c.text = false
		case c.lines.Load() > 0: // empty lines may also precede a request
			c.endHeaders()
		}
	}
	return n, err
}

// CloseWrite lets net/http end a reply before it closes a connection with unread data.
func (c *counted) CloseWrite() error {
	if half, can := c.Conn.(interface{ CloseWrite() error }); can {
		return half.CloseWrite()
	}
	return nil
}
