package httpapi

import (
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

// stuff sends a request, and once the node has it, further bytes that stay in the kernel.
func (m *mock) stuff(line, rest string, bytes int) (net.Conn, *nats.Msg) {
	conn := m.send(line, rest)
	asked := <-m.asked
	must(io.WriteString(conn, strings.Repeat("\n", bytes)))
	return conn, asked
}

func (m *mock) awaitClose(conn net.Conn) {
	m.t.Helper()
	conn.SetDeadline(time.Now().Add(replyTime / 2)) // before any limit of the server's
	if _, err := io.Copy(io.Discard, conn); errors.Is(err, os.ErrDeadlineExceeded) {
		m.t.Fatal("the connection has stayed open")
	}
}

func (m *mock) awaitAbandoned(asked *nats.Msg) {
	m.t.Helper()
	for id, limit := "", time.After(50*time.Second); id != asked.Header.Get(server.HeaderWaiter); {
		select {
		case id = <-m.left:
		case <-limit:
			m.t.Fatal("the request waits on")
		}
	}
}

// TestUnreadInputHasABudget: the caller that has the most loses a connection, and its wait ends.
func TestUnreadInputHasABudget(t *testing.T) {
	m := startMock(t, 1000)
	go m.connections.sweepUnread(t.Context(), 80_000)
	other, ofOther := m.stuff("GET /v1/other.read.all?wait_ms=60000", "\r\n", 35_000)
	small, ofSmall := m.stuff("GET /v1/a.read.all?wait_ms=60000", "\r\n", 25_000)
	large, ofLarge := m.stuff("GET /v1/a.read.all?wait_ms=60000", "\r\n", 30_000)
	m.awaitClose(large)
	m.awaitAbandoned(ofLarge)
	for _, asked := range []*nats.Msg{ofOther, ofSmall, ofLarge} {
		must(0, asked.Respond([]byte("{}")))
	}
	m.gets(other, 200)
	m.gets(small, 200)
}

func TestInputThatIsReadIsNoBacklog(t *testing.T) {
	listener := must(net.Listen("tcp", "127.0.0.1:0"))
	defer listener.Close()
	client := must(net.Dial("tcp", listener.Addr().String()))
	defer client.Close()
	cs, conn := newConnections(), &counted{Conn: must(listener.Accept())}
	defer conn.Close()
	cs.track(conn, http.StateNew)
	for _, step := range []struct{ sent, read, backlog int }{{1000, 0, 0}, {1000, 300, 700}, {1000, 2000, 0}} {
		want := unread(conn.Conn) + step.sent
		must(client.Write(make([]byte, step.sent)))
		must(0, watch.Poll(t.Context(), time.Millisecond, func() bool { return unread(conn.Conn) == want }))
		must(io.ReadFull(conn, make([]byte, step.read)))
		got := 0
		for _, b := range cs.backlogs() {
			got += b.bytes
		}
		if got != step.backlog {
			t.Errorf("%+v: the backlog is %d", step, got)
		}
	}
}

func TestAFetchDoesNotWaitWhereACloseCannotArrive(t *testing.T) {
	m := startMock(t, 1000)
	conn, asked := m.stuff("POST /v1/a.write.subscription.fetch.s", aFetch, muchUnread+10_000)
	m.awaitAbandoned(asked)
	must(0, asked.Respond([]byte("{}")))
	m.gets(conn, 200)
}

func TestAStreamKeepsNoInput(t *testing.T) {
	m := startMock(t, 1000)
	conn, asked := m.stuff("GET /v1/a.read.all", following, muchUnread+10_000)
	must(0, watch.Poll(t.Context(), time.Millisecond, func() bool { return len(m.connections.backlogs()) > 0 }))
	must(0, asked.Respond([]byte(`{"end":true}`)))
	if n, err := conn.Read(make([]byte, 1)); n > 0 || errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the stream has begun, or the connection has stayed open: %v", err)
	}
}
