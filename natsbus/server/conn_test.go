package server

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"time"

	natsd "github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
)

// gatedDialer connects to the server only while the test allows it.
type gatedDialer struct {
	*natsd.Server
	open atomic.Bool
}

func (d *gatedDialer) InProcessConn() (net.Conn, error) {
	if !d.open.Load() {
		return nil, errors.New("not now")
	}
	return d.Server.InProcessConn()
}

// TestDrainWhileTheConnectionIsLost: a subscription that is withdrawn during a reconnect is removed at
// the server too.
func TestDrainWhileTheConnectionIsLost(t *testing.T) {
	srv, err := natsd.NewServer(&natsd.Options{Host: "127.0.0.1", Port: -1, NoSigs: true, NoLog: true})
	if err != nil {
		t.Fatal(err)
	}
	srv.Start()
	defer srv.Shutdown()
	if !srv.ReadyForConnections(startTimeout) {
		t.Fatal("the server does not listen")
	}
	dialer := &gatedDialer{Server: srv}
	dialer.open.Store(true)
	lost := make(chan struct{}, 10)
	nc, err := nats.Connect("", nats.InProcessServer(dialer), nats.MaxReconnects(-1),
		nats.ReconnectWait(time.Millisecond), nats.ReconnectJitter(0, 0),
		nats.DisconnectErrHandler(func(*nats.Conn, error) { lost <- struct{}{} }))
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	sub, err := nc.QueueSubscribe("orders", "q", func(*nats.Msg) {})
	if err == nil {
		err = nc.Flush()
	}
	if err != nil {
		t.Fatal(err)
	}
	dialer.open.Store(false)
	id, err := nc.GetClientID()
	if err == nil {
		err = srv.DisconnectClientByID(id)
	}
	if err != nil {
		t.Fatal(err)
	}
	<-lost
	done := make(chan struct{})
	if err := (&Conn{Conn: nc}).Withdraw(sub, func() { close(done) }); err != nil {
		t.Fatal(err)
	}
	dialer.open.Store(true)
	select {
	case <-done:
	case <-time.After(startTimeout):
		t.Fatal("the subscription is not drained")
	}
	for until := time.Now().Add(startTimeout); srv.GlobalAccount().Interest("orders") > 0 ||
		nc.FlushTimeout(startTimeout) != nil; {
		if time.Now().After(until) {
			t.Fatal("the server still sends messages to a subscription that nobody serves")
		}
	}
}
