package natsbus

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// The NATS client drops headers that it cannot parse, but still delivers the message.
func TestHeadersThatCannotBeRead(t *testing.T) {
	b := alone(t)
	got := make(chan *nats.Msg, 1)
	if _, err := b.Server.Clients.ChanSubscribe("es.*.write.>", got); err != nil {
		t.Fatal(err)
	}
	if err := b.Server.Clients.Flush(t.Context()); err != nil {
		t.Fatal(err)
	}
	conn, err := net.Dial("tcp", strings.TrimPrefix(b.ClientURL(), "nats://"))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := bufio.NewReader(conn).ReadString('\n'); err != nil {
		t.Fatal(err)
	}
	fmt.Fprintf(conn, "CONNECT {\"headers\":true,\"verbose\":false}\r\n")
	const data = `{"events":[{"type":"T"}]}`
	for block, ok := range map[string]bool{
		"NATS/1.0\r\nExpected-Version 1\r\n\r\n":  false, // no colon
		"NATS/1.0\r\nExpected-Version:-1\r\n\r\n": true,  // no space after the colon
		"NATS/1.0\r\n\r\n":                        true,
	} {
		for _, subject := range []string{"es.orders.write.append.s", "es.config.write.txn"} {
			fmt.Fprintf(conn, "HPUB %s %d %d\r\n%s%s\r\n", subject, len(block), len(block)+len(data), block, data)
			m := <-got
			if err := b.writes.requests.check(&request{msg: m, asked: subject}); ok != (err == nil) ||
				!ok && !errors.Is(err, api.ErrBadRequest) {
				t.Errorf("%s with %q: %v", subject, block, err)
			}
		}
	}
}

// An error header is one line of text, whatever it quotes from the request (NATS' ADR-32, "Error Handling").
func TestErrorHeaders(t *testing.T) {
	b := alone(t)
	inbox := b.Server.Clients.NewInbox()
	sub, err := b.Server.Clients.SubscribeSync(inbox)
	if err != nil {
		t.Fatal(err)
	}
	for text, want := range map[string]string{
		"a\r\nNats-Msg-Id: 1":       "a  Nats-Msg-Id: 1",
		"\x1b[31mred\x00\tü\x85":    " [31mred  ü\uFFFD",
		strings.Repeat("x", 10_000): strings.Repeat("x", 4096) + "…",
	} {
		m := &nats.Msg{Subject: "es.orders.write.append.s", Reply: inbox, Sub: sub}
		b.writes.admit(m, false).fail(api.ErrBadRequest.With("%s", text))
		got, err := sub.NextMsg(5 * time.Second)
		if err != nil {
			t.Fatal(err)
		}
		if len(got.Header) != 2 || got.Header.Get(api.HeaderErrorCode) != "400" ||
			got.Header.Get(api.HeaderError) != "bad_request: "+want {
			t.Errorf("%.50q: %.200q", text, got.Header)
		}
	}
}
