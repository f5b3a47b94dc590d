package server

import (
	"fmt"
	"net"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// A client need not wait for the server's answer to CONNECT.
func TestAWriteThatComesWithConnectIsDiverted(t *testing.T) {
	s := start(t, Config{Name: "a"})
	s.LetIn()
	if err := s.Divert("orders", api.ClassWrite); err != nil {
		t.Fatal(err)
	}
	const write = "es.orders.write.append.a"
	diverted, came := s.Diverted(api.ClassWrite, write), make(chan string, 2)
	for _, subject := range []string{write, diverted} {
		if _, err := s.Clients.Listen(subject, NodesGroup, func(m *nats.Msg) { came <- m.Subject }); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Clients.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", s.NATS.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := fmt.Fprintf(conn, "CONNECT {}\r\nPUB %s _INBOX.a 0\r\n\r\n", write); err != nil {
		t.Fatal(err)
	}
	await(t, "the write has come", func() bool { return len(came) > 0 })
	if got := <-came; got != diverted {
		t.Errorf("it came on %s, want %s", got, diverted)
	}
}
