package server

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// A subscription that outlives its connection would be mistaken for the client's return.
func TestDisconnectLeavesNoSubscription(t *testing.T) {
	s := start(t, Config{Name: "n1"})
	for range 5 {
		nc, err := nats.Connect(s.NATS.ClientURL(), nats.NoReconnect(), nats.SyncQueueLen(1))
		if err != nil {
			t.Fatal(err)
		}
		defer nc.Close()
		for i := range 20_000 { // so that the server takes a while to remove them
			if _, err := nc.SubscribeSync(fmt.Sprint("_INBOX.", i)); err != nil {
				t.Fatal(err)
			}
		}
		if err := nc.Flush(); err != nil {
			t.Fatal(err)
		}
		if s.Clients.Interest("_INBOX.0") != 1 {
			t.Fatal("the client is not subscribed")
		}
		s.DisconnectAll(t.Context())
		if s.Clients.Interest("_INBOX.0") != 0 {
			t.Fatal("the connection has ended, and its subscription is still there")
		}
	}
}

// slowClient is subscribed to _INBOX.slow, and reads and writes only when a test does.
type slowClient struct {
	t      *testing.T
	server *Server
	conn   net.Conn
	in     *bufio.Reader
}

func newSlowClient(t *testing.T) *slowClient {
	s := start(t, Config{Name: "n1"})
	conn, err := net.Dial("tcp", s.NATS.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(time.Minute))
	c := &slowClient{t, s, conn, bufio.NewReader(conn)}
	c.write(`CONNECT {"verbose":false}` + "\r\nSUB _INBOX.slow 1\r\nPING\r\n")
	for line := ""; line != "PONG\r\n"; {
		if line, err = c.in.ReadString('\n'); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

func (c *slowClient) write(text string) {
	c.t.Helper()
	if _, err := io.WriteString(c.conn, text); err != nil {
		c.t.Fatal(err)
	}
}

// reply returns when the server has queued the data for the client.
func (c *slowClient) reply(data []byte) {
	c.t.Helper()
	if err := c.server.Clients.Publish("_INBOX.slow", data); err != nil {
		c.t.Fatal(err)
	}
	if err := c.server.Clients.Flush(c.t.Context()); err != nil {
		c.t.Fatal(err)
	}
}

func (c *slowClient) listed() []*natsd.ConnInfo {
	return c.server.ClientConns(natsd.ConnzOptions{Subscriptions: true})
}

func (c *slowClient) endSending() {
	c.t.Helper()
	await(c.t, "the sending ends", func() bool { return len(c.server.endSending(c.listed())) == 0 })
}

// A reply that arrives after the server has stopped sending must not cost the client its last requests.
func TestTheNodeStillReceivesAfterALateReply(t *testing.T) {
	c := newSlowClient(t)
	c.endSending()
	if _, err := io.ReadAll(c.in); err != nil {
		t.Fatal(err)
	}
	c.reply([]byte("late"))
	await(t, "the server has tried to write the reply", func() bool {
		conns := c.listed()
		return len(conns) == 0 || conns[0].Pending == 0
	})
	c.write("SUB _INBOX.last 2\r\n")
	await(t, "the server has read the client's last line", func() bool {
		if len(c.listed()) == 0 {
			t.Fatal("the server has closed the connection")
		}
		return c.server.Clients.Interest("_INBOX.last") == 1
	})
}

func TestQueuedRepliesAreSentBeforeTheEnd(t *testing.T) {
	c := newSlowClient(t)
	const replies = 64 // more than the buffers of the sockets hold
	for range replies {
		c.reply(make([]byte, 512<<10))
	}
	if len(c.server.endSending(c.listed())) != 1 {
		t.Fatal("the sending has ended while replies were queued")
	}
	received := make(chan []byte, 1)
	go func() { // exits when the connection reaches EOF
		all, _ := io.ReadAll(c.in)
		received <- all
	}()
	c.endSending()
	if n := bytes.Count(<-received, []byte("\x00\r\n")); n != replies {
		t.Errorf("%d of %d replies have arrived", n, replies)
	}
}
