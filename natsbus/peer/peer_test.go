package peer

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/natsbus/server"
)

// pair returns two nodes, a and b, that know each other, and b's server.
func pair(t *testing.T) (a, b *Peers, last *server.Server) {
	t.Helper()
	var routes []string
	start := func(name string) *Peers {
		srv, err := server.Start(server.Config{
			Name: name, ClusterName: "c", Listen: "127.0.0.1:-1", ClusterListen: "127.0.0.1:-1", Prefix: "es",
			Routes: routes, Logger: slog.New(slog.DiscardHandler),
		})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(srv.Close)
		last, routes = srv, []string{srv.NATS.ClusterAddr().String()}
		p, err := New(t.Context(), srv, name, new(watch.Tasks))
		if err != nil {
			t.Fatal(err)
		}
		return p
	}
	a, b = start("a"), start("b")
	knows(t, b, "a", askMany, nil)
	return a, b, last
}

// knows fails the test if err, the result of subscribing, is not nil. It then waits until the node
// answers the question.
func knows(t *testing.T, p *Peers, node, what string, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err = cmp.Or(err, watch.Poll(ctx, time.Millisecond, func() bool { return p.Knows(node, what) })); err != nil {
		t.Fatal(err)
	}
}

func TestEveryQuestionEnds(t *testing.T) {
	a, b, srv := pair(t)
	heard := make(chan struct{}, 2)
	knows(t, a, "b", "silent", b.Handle("silent", func(*nats.Msg) { heard <- struct{}{} }))
	knows(t, a, "b", "fails", b.Answer("fails", func([]byte) (any, error) { return nil, errors.New("two\r\nlines") }))
	if _, err := a.Ask(t.Context(), "b", "fails", nil); err == nil || err.Error() != "two lines" {
		t.Errorf("a failure: %v", err)
	}
	if _, err := a.Ask(t.Context(), "c", "silent", nil); !errors.Is(err, nats.ErrNoResponders) {
		t.Errorf("a node that is not there: %v", err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		<-heard
		cancel()
		<-heard
		srv.Close()
	}()
	if _, err := a.Ask(ctx, "b", "silent", nil); !errors.Is(err, context.Canceled) {
		t.Errorf("a question that is given up: %v", err)
	}
	long, end := context.WithTimeout(t.Context(), time.Minute)
	defer end()
	if _, err := a.Ask(long, "b", "silent", nil); !errors.Is(err, ErrGone) {
		t.Errorf("a node that goes: %v", err)
	}
}

func TestEachQuestionOfABatchGetsItsAnswer(t *testing.T) {
	a, b, _ := pair(t)
	knows(t, a, "b", "even", OnConfirm(b, "even", time.Minute, func(_ context.Context, n int) error {
		if n%2 == 1 {
			return errors.New(strconv.Itoa(n))
		}
		return nil
	}))
	var wg sync.WaitGroup
	for n := range batchMost + 100 {
		wg.Go(func() {
			if err := a.ConfirmBatched(t.Context(), "b", "even", n); n%2 == 0 && err != nil ||
				n%2 == 1 && err != Refusal(strconv.Itoa(n)) {
				t.Errorf("%d: %v", n, err)
			}
		})
	}
	wg.Wait()
}
