package client_test

import (
	"context"
	"errors"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// dialer remembers the last connection that it opened.
type dialer struct{ last atomic.Value }

func (d *dialer) Dial(network, address string) (net.Conn, error) {
	c, err := net.Dial(network, address)
	if err == nil {
		d.last.Store(c)
	}
	return c, err
}

// TestAnswerByTheNextConnection: a stopping node replies over whichever connection the client has by then. A
// request that must not be sent twice waits for that reply.
func TestAnswerByTheNextConnection(t *testing.T) {
	ctx := ctxFor(t)
	d, back := &dialer{}, make(chan struct{}, 1)
	nc, err := nats.Connect(serverURL, nats.SetCustomDialer(d), nats.ReconnectWait(time.Millisecond),
		nats.IgnoreDiscoveredServers(), nats.ReconnectHandler(func(*nats.Conn) { back <- struct{}{} }))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	var asked atomic.Int32
	answered(t, "next-connection", func(_ *nats.Conn, m *nats.Msg) []byte {
		asked.Add(1)
		d.last.Load().(net.Conn).Close()
		<-back
		if err := nc.Flush(); err != nil { // the server knows the inbox again
			t.Error(err)
		}
		return reply(t, api.ConfigPutResponse{Type: api.TypeError})
	})
	if _, err := client.New(nc, client.WithPrefix("next-connection")).DeleteStore(ctx, "orders",
		api.ConfigDeleteRequest{}); err != nil {
		t.Error(err)
	}
	if n := asked.Load(); n != 1 {
		t.Errorf("it was sent %d times", n)
	}
}

// TestAFetchThatIsGivenUpGetsNothing: the events of a cancelled fetch go to the next fetch at once, not after
// their time-out.
func TestAFetchThatIsGivenUpGetsNothing(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "given-up")
	sub := st.Subscription("all")
	if _, err := sub.Create(ctx, api.SubscriptionConfig{}); err != nil {
		t.Fatal(err)
	}
	fetching, giveUp := context.WithCancel(ctx)
	over := make(chan error, 1)
	go func() { // ends when the fetch is cancelled
		_, err := sub.Fetch(fetching, 1, 20*time.Second)
		over <- err
	}()
	// Only the leader knows which fetches are waiting.
	leader := client.New(cluster.Node(cluster.Leader(cluster.Client(), st.Name()).Leader).Connect()).Store(st.Name())
	testcluster.Eventually(t, "the fetch waits", func() error {
		info, err := leader.Subscription("all").Info(ctx)
		if err == nil && (info.Waiting == nil || *info.Waiting == 0) {
			err = errors.New("nobody waits")
		}
		return err
	})
	giveUp()
	if err := <-over; err == nil {
		t.Error("the fetch was answered")
	}
	if _, err := st.Append(ctx, "a", numbered(0, 1), client.Any); err != nil {
		t.Fatal(err)
	}
	if res, err := sub.Fetch(ctx, 1, 5*time.Second); err != nil || len(res.Events) != 1 || res.Events[0].Attempt != 1 {
		t.Errorf("the next fetch: %+v, %v", res, err)
	}
}

// breaker dials connections that, once it is armed, break at a write of more than 32 KiB.
type breaker struct{ armed atomic.Bool }

type breakingConn struct {
	*net.TCPConn
	by *breaker
}

func (b *breaker) Dial(network, address string) (net.Conn, error) {
	c, err := net.Dial(network, address)
	if err != nil {
		return nil, err
	}
	return breakingConn{c.(*net.TCPConn), b}, nil
}

func (c breakingConn) Write(p []byte) (int, error) {
	if len(p) > 32<<10 && c.by.armed.Swap(false) {
		c.CloseWrite()
	}
	return c.TCPConn.Write(p)
}

// TestALargeRequestMeetsABrokenConnection: nats.go writes such a request at once, and returns the
// error of the socket. The request is sent again, like a small one that is lost in the buffer.
func TestALargeRequestMeetsABrokenConnection(t *testing.T) {
	ctx, b := ctxFor(t), new(breaker)
	nc, err := nats.Connect(serverURL, nats.SetCustomDialer(b), nats.ReconnectWait(time.Millisecond))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	cl := client.New(nc)
	st := cl.Store(newStore(t, "broken-pipe").Name())
	large := api.NewEvent{Stream: "s", Type: "T", Data: []byte(`"` + strings.Repeat("x", 100<<10) + `"`)}
	survives := func(what, store string, events uint64, do func() error) {
		b.armed.Store(true)
		if err := do(); err != nil {
			t.Fatalf("%s: %v", what, err)
		}
		if b.armed.Load() {
			t.Errorf("%s: the connection did not break", what)
		}
		if info, err := cl.Store(store).Info(ctx); err != nil || info.LastPosition != events {
			t.Errorf("%s: %+v, %v; want %d events", what, info, err, events)
		}
	}
	survives("an append", st.Name(), 1, func() error {
		_, err := st.Append(ctx, "s", []api.NewEvent{large}, client.Any)
		return err
	})
	survives("an import", st.Name(), 2, func() error {
		im := st.Import()
		return errors.Join(im.Add(ctx, large), im.Flush(ctx))
	})
	backup := backupOf(t, st)
	restored := st.Name() + "-restored"
	survives("a restore", restored, 2, func() error {
		return cl.Restore(ctx, restored, backup, client.RestoreOptions{})
	})
}
