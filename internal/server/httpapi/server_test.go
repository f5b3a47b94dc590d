package httpapi

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/internal/base/watch"
)

// mock is a node without users, whose requests the test answers.
type mock struct {
	*Server
	t     *testing.T
	nats  *natsd.Server
	asked chan *nats.Msg
	heads chan api.Head
}

func (m *mock) Users() *configsvc.Users           { return &configsvc.Users{} }
func (m *mock) AuthRequired() bool                { return false }
func (m *mock) NoteForbidden(string, api.Subject) {}
func (m *mock) Head(string) api.Head              { return api.Head{Incarnation: 1} }
func (m *mock) Heads(ctx context.Context, _ api.HeadsRequest) (*api.HeadsResponse, *api.Error) {
	select {
	case h := <-m.heads:
		return &api.HeadsResponse{Heads: []api.Head{h}}, nil
	case <-ctx.Done():
		return nil, api.ErrShuttingDown
	}
}

func (m *mock) Connect(string) (*nats.Conn, error) {
	return nats.Connect("", nats.InProcessServer(m.nats), nats.NoReconnect())
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func startMock(t *testing.T, descriptors uint64) *mock {
	m := &mock{
		t:     t,
		nats:  must(natsd.NewServer(&natsd.Options{DontListen: true, NoSigs: true, MaxPayload: api.MaxPayload})),
		asked: make(chan *nats.Msg, 1000),
		heads: make(chan api.Head),
	}
	m.nats.Start()
	t.Cleanup(m.nats.Shutdown)
	nc := must(m.Connect(""))
	t.Cleanup(nc.Close)
	must(nc.ChanSubscribe("es.>", m.asked))
	must(0, nc.Flush())
	m.Server = Serve(must(net.Listen("tcp", "127.0.0.1:0")),
		Config{Node: m, Descriptors: descriptors, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(m.Close)
	return m
}

// send opens a connection, and sends a request's line, headers and body.
func (m *mock) send(line, rest string) net.Conn {
	conn := must(net.Dial("tcp", m.Addr()))
	m.t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(time.Minute))
	fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: localhost\r\n%s", line, rest)
	return conn
}

func (m *mock) gets(conn net.Conn, status int) *http.Response {
	m.t.Helper()
	res, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil || res.StatusCode != status {
		m.t.Fatalf("the reply is %+v, %v; want %d", res, err, status)
	}
	return res
}

func (m *mock) awaitOpen(connections, streams int) {
	m.t.Helper()
	must(0, watch.Poll(m.t.Context(), time.Millisecond, func() bool {
		c, s := m.Open()
		return c == connections && s == streams
	}))
}

const following = "Accept: text/event-stream\r\n\r\n"

func TestStreamsAndConnectionsAreLimited(t *testing.T) {
	m := startMock(t, 32) // 4 connections and 20 streams
	ask := func(headers string) net.Conn {
		conn := m.send("GET /v1/s.read.all", headers+following)
		(<-m.asked).Respond([]byte(`{"end":true}`))
		return conn
	}
	follow := func() net.Conn {
		conn := ask("")
		m.gets(conn, 200)
		return conn
	}
	var last net.Conn
	for range 20 {
		last = follow()
	}
	m.gets(ask(""), 429)
	inBrowser := m.gets(ask("Sec-Fetch-Dest: empty\r\n"), 200)
	if text := string(must(io.ReadAll(inBrowser.Body))); !strings.Contains(text, "event: error\ndata: {") ||
		!strings.Contains(text, "overloaded") {
		t.Errorf("a browser gets %q", text)
	}
	last.Close()
	m.awaitOpen(2, 19)
	follow()

	m.gets(m.send("GET /", "\r\n"), 404)
	m.gets(m.send("GET /", "\r\n"), 404)
	if !m.gets(m.send("GET /v1/s.read.info", "\r\n"), 429).Close {
		t.Error("a connection beyond the limit stays open")
	}
}

func TestRepliesThatAreNotReceivedAreLimited(t *testing.T) {
	m := startMock(t, 4096)
	large := make([]byte, 7<<20) // more than the socket buffers hold
	ask := func(status int) net.Conn {
		conn := m.send("GET /v1/s.read.all", "\r\n")
		(<-m.asked).Respond(large)
		m.gets(conn, status)
		return conn
	}
	var held []net.Conn
	for range maxReplyBytes / 2 / len(large) {
		held = append(held, ask(200))
	}
	ask(429)
	held[0].Close()
	m.awaitOpen(len(held), 0)
	ask(200)
}

func TestStopping(t *testing.T) {
	m := startMock(t, 4096)
	write := m.send("POST /v1/s.write.append.a", "Content-Length: 2\r\n\r\n{}")
	underWay := <-m.asked
	waits := m.send("GET /v1/s.read.all?wait_ms=60000", "\r\n")
	<-m.asked
	arriving := m.send("POST /v1/s.write.append.a", "Expect: 100-continue\r\nContent-Length: 2\r\n\r\n")
	m.gets(arriving, 100)

	m.Drain()
	m.gets(waits, 503)
	stopped := make(chan struct{})
	go func() { m.Shutdown(t.Context()); close(stopped) }()
	io.WriteString(arriving, "{}")
	(<-m.asked).Respond([]byte("{}"))
	if !m.gets(arriving, 200).Close {
		t.Error("the connection of a node that stops stays open")
	}
	select {
	case <-stopped:
		t.Error("Shutdown has returned with a request under way")
	default:
	}
	underWay.Respond([]byte("{}"))
	m.gets(write, 200)
	<-stopped
}

// TestAnEventWakesOnlyItsStreams: the other event streams send no request.
func TestAnEventWakesOnlyItsStreams(t *testing.T) {
	m := startMock(t, 4096)
	answer := func(subject, reply string) {
		t.Helper()
		asked := <-m.asked
		asked.Respond([]byte(reply))
		if asked.Subject != "es.s.read."+subject {
			t.Fatalf("%s is asked, want %s", asked.Subject, subject)
		}
	}
	follow := func(path string) {
		conn := m.send("GET /v1/s.read."+path, following)
		subject, _, _ := strings.Cut(path, "?")
		answer(subject, `{"end":true}`)
		m.gets(conn, 200)
	}
	for i := range fewStreams {
		follow(fmt.Sprint("stream.", i))
	}
	follow(`query?query={"items":[{"tags":["vip"]}]}`)
	for i, step := range [][2]string{
		{`{"stream":"3"}`, "stream.3"},
		{`{"stream":"x","tags":["vip"]}`, "query"},
		{`{"stream":"4"}`, "stream.4"},
	} {
		m.heads <- api.Head{Store: "s", Incarnation: 1, Position: uint64(i + 1)}
		answer("all", fmt.Sprintf(`{"events":[%s],"next":%d,"end":true}`, step[0], i+1))
		answer(step[1], `{"end":true}`)
	}
}
