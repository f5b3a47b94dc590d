package farewell

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

var discard = slog.New(slog.DiscardHandler)

func start(t *testing.T, name string, routes ...string) *server.Server {
	t.Helper()
	s, err := server.Start(server.Config{
		Name: name, ClusterName: "c", Listen: "127.0.0.1:-1", ClusterListen: "127.0.0.1:-1",
		Routes: routes, Prefix: "es", Logger: discard,
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(s.Close)
	return s
}

// slowLeaders need longer than quietFor to reply to the writes that went to them directly.
type slowLeaders struct {
	Writes
	replied time.Time
}

func (w *slowLeaders) DivertAll(ctx context.Context) (undo func()) {
	watch.Pause(ctx, 2*quietFor)
	w.replied = time.Now()
	return func() {}
}

func (*slowLeaders) Drain(context.Context) error { return nil }

// A client sends its next request right after a reply. If the connection ends at that moment, the client's
// library drops the request.
func TestClientsHaveTimeAfterTheLastDirectReply(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	s := start(t, "n1")
	start(t, "n2", s.NATS.ClusterAddr().String())
	if watch.Poll(ctx, pollEvery, func() bool { return len(s.Links()) == 1 }) != nil {
		t.Fatal("the nodes are not linked")
	}
	ended := make(chan time.Time, 1)
	nc, err := nats.Connect(s.NATS.ClientURL(), nats.NoReconnect(),
		nats.ClosedHandler(func(*nats.Conn) { ended <- time.Now() }))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	leaders := new(slowLeaders)
	New(ctx, s, leaders, new(watch.Tasks), discard).DismissClients(ctx, func() {})
	select {
	case at := <-ended:
		if had := at.Sub(leaders.replied); had < quietFor {
			t.Errorf("the connection ended %v after the last reply, want at least %v", had, quietFor)
		}
	case <-ctx.Done():
		t.Error("the connection does not end")
	}
}
