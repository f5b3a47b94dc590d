package httpapi

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync/atomic"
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
	left  chan string  // the ids of abandoned requests
	taken atomic.Int64 // file descriptors, of a million
	old   atomic.Bool  // a peer runs the previous release
}

var noUsers = &configsvc.Users{}

func (m *mock) Users() *configsvc.Users           { return noUsers }
func (m *mock) CatchUp(context.Context) bool      { return true }
func (m *mock) SpareDescriptors() int             { return 1<<20 - int(m.taken.Load()) }
func (m *mock) Has(string) bool                   { return true }
func (m *mock) HasOldPeers() bool                 { return m.old.Load() }
func (m *mock) CheckUpgraded(string) *api.Error   { return nil }
func (m *mock) ClusterID() string                 { return "c" }
func (m *mock) Abandon(id string)                 { m.left <- id }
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

func (m *mock) HasStaleUsers() bool { return false }

func (m *mock) Incarnation(context.Context, string) (uint64, *api.Error) { return 1, nil }

func (m *mock) Connect(_, _ string) (*nats.Conn, error) {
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
		left:  make(chan string, 1000),
	}
	m.nats.Start()
	t.Cleanup(m.nats.Shutdown)
	nc := must(m.Connect("", ""))
	t.Cleanup(nc.Close)
	must(nc.ChanSubscribe("es.>", m.asked))
	must(0, nc.Flush())
	m.Server = Serve(must(net.Listen("tcp", "127.0.0.1:0")),
		Config{Node: m, Descriptors: descriptors, Memory: 1 << 40, Logger: slog.New(slog.DiscardHandler)})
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
