package httpapi

import (
	"io"
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

func TestAFollowerOfAMissingStreamStaysInItsIncarnation(t *testing.T) {
	m := startMock(t, 4096)
	conn := m.send("GET /v1/s.read.stream.a?from=3", following)
	missing := *api.ErrStreamNotFound
	missing.Incarnation = 1
	reply, _ := form.Failure(api.Subject{Store: "s", Class: api.ClassRead, Verb: "stream"}, &missing)
	(<-m.asked).Respond(reply)
	res := m.gets(conn, 200)
	m.heads <- api.Head{Store: "s", Incarnation: 2, Position: 5}
	next := <-m.asked
	if strings.Contains(string(next.Data), "incarnation") {
		t.Errorf("the read %s fails for as long as the stream is missing", next.Data)
	}
	next.Respond([]byte(`{"incarnation":2,"last_version":4,"next":5,"end":true,"events":[{"version":3}]}`))
	if text := string(must(io.ReadAll(res.Body))); !strings.Contains(text, "position_unknown") {
		t.Errorf("the follower gets %s", text)
	}
}
