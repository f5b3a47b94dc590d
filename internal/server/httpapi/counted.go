package httpapi

import (
	"io"
	"net"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/nodetls"
)

// counted is a client's connection, beneath net/http, with what the server must know of its present request.
type counted struct {
	net.Conn
	lines atomic.Int32 // of the present request; negative once its headers have ended
	// encoded is set if the present request has the header Transfer-Encoding, which net/http drops in HTTP/1.0.
	encoded atomic.Bool
	judged  atomic.Bool  // a request has been admitted or refused
	refused atomic.Bool  // the present request is refused
	handled atomic.Bool  // the present request has reached the handler
	unread  atomic.Int64 // what the kernel had at the last sweep, less what was read since
	matched int          // how much of transferEncoding begins the present line; -1 if it begins otherwise
	text    bool         // the present line is not empty
}

// expectRequest is called before a request's first byte is read.
func (c *counted) expectRequest() {
	c.lines.Store(0)
	c.encoded.Store(false)
	c.handled.Store(false)
}

const transferEncoding = "transfer-encoding:"

// endHeaders is also called before a body is read, since the headers may have come with the request before.
func (c *counted) endHeaders() { c.lines.Store(-1) }

func (c *counted) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.unread.Add(int64(-n))
	for i := 0; i < n && c.lines.Load() >= 0; i++ {
		c.match(p[i])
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

func (c *counted) match(b byte) {
	switch {
	case b == '\n':
		c.matched = 0
	case c.matched < 0:
	case b|0x20 != transferEncoding[c.matched]:
		c.matched = -1
	case c.matched == len(transferEncoding)-1:
		c.matched = -1
		c.encoded.Store(true)
	default:
		c.matched++
	}
}

type countedKey struct{}

// hasDroppedEncoding reports whether the request's body is in chunks that net/http does not read.
func hasDroppedEncoding(r *http.Request) bool {
	c, _ := r.Context().Value(countedKey{}).(*counted)
	return !r.ProtoAtLeast(1, 1) && c != nil && c.encoded.Load()
}

func (c *counted) judge(refused bool) {
	c.judged.Store(true)
	c.refused.Store(refused)
}

// mostDiscarded bounds the body of a refused request that is read.
const mostDiscarded = 4 * api.MaxAppendRequest

// Write does for net/http's own refusal of a request what discardLargeBody does for others. nginx would otherwise take
// the broken connection for a dead node.
func (c *counted) Write(p []byte) (int, error) {
	if c.handled.Load() {
		return c.Conn.Write(p)
	}
	c.judge(true)
	n, err := c.Conn.Write(p) // such a refusal is one write, and ends the connection
	if err == nil && c.CloseWrite() == nil && c.SetReadDeadline(time.Now().Add(discardTime)) == nil {
		io.CopyN(io.Discard, c.Conn, mostDiscarded)
	}
	return n, err
}

// CloseWrite lets net/http end a reply before it closes a connection with unread data.
func (c *counted) CloseWrite() error { return nodetls.CloseWrite(c.Conn) }
