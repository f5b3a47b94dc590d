package server

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"
)

// A subscription that outlives its connection would be taken for the client's return.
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
		if s.DisconnectAll(t.Context()); s.Clients.Interest("_INBOX.0") != 0 {
			t.Fatal("the connection has ended, and its subscription is still there")
		}
	}
}
