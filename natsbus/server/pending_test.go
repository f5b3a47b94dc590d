//go:build !race

package server

import (
	"bufio"
	"fmt"
	"testing"
	"time"
)

// The connection reads nothing while it is sent more than the limit of pending bytes for a client.
func TestTheNodesOwnConnectionMayBeFarBehind(t *testing.T) {
	s := start(t, Config{Name: "n1"})
	conn, err := s.NATS.InProcessConn()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := bufio.NewReader(conn).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(conn, `CONNECT {"user":%q,"pass":%q,"verbose":false}`+"\r\nSUB flood 1\r\n",
		serviceUser, s.login.password)
	await(t, "the connection is subscribed", func() bool { return s.Clients.Interest("flood") == 1 })
	payload, begun := make([]byte, 1<<20), time.Now()
	for range maxPending/len(payload) + 8 {
		if err := s.Clients.Publish("flood", payload); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Clients.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	const writeDeadline = 9 * time.Second // after ten seconds the server cuts any connection that reads nothing
	if s.NATS.NumSlowConsumers() > 0 && time.Since(begun) < writeDeadline {
		t.Error("the server has cut the connection")
	}
}
