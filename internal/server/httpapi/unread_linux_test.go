package httpapi

import (
	"bytes"
	"errors"
	"net"
	"os"
	"strings"
	"testing"
	"time"
)

// TestAStalledConnectionCannotFillTheKernel, whether its request waits or its client takes no reply.
func TestAStalledConnectionCannotFillTheKernel(t *testing.T) {
	m := startMock(t, 1000)
	stuff := func(line string) net.Conn {
		conn := m.send(line, "\r\n")
		conn.SetDeadline(time.Now().Add(replyTime)) // the server's own limit for the reply begins later
		asked := <-m.asked
		m.connections.mu.Lock()
		for accepted := range m.connections.all { // as the kernel does for a connection that has carried much
			accepted.(*net.TCPConn).SetReadBuffer(4 * mostUnread) // fails for one that is closed
			accepted.(*net.TCPConn).SetWriteBuffer(4096)          // so that the reply does not fit
		}
		m.connections.mu.Unlock()
		if !strings.Contains(line, "wait_ms") {
			asked.Respond([]byte(`{"data":"` + strings.Repeat("x", 3<<20) + `"}`))
		}
		return conn
	}
	for _, line := range []string{"GET /v1/a.read.all?wait_ms=60000", "GET /v1/b.read.all"} {
		conn, more := stuff(line), bytes.Repeat([]byte("x"), mostUnread)
		var err error
		for err == nil {
			_, err = conn.Write(more)
		}
		if errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: the connection has stayed open", line)
		}
	}
}
