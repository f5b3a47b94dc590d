package httpapi

import (
	"strings"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/natsbus/form"
)

func TestAFollowerOfAMissingStreamStaysInItsIncarnation(t *testing.T) {
	m := startMock(t, 4096)
	conn := m.send("GET /v1/s.read.stream.a?from=3", following)
	missing, _ := form.Failure(api.Subject{Store: "s", Class: api.ClassRead, Verb: "stream"}, api.ErrStreamNotFound)
	(<-m.asked).Respond(missing)
	(<-m.asked).Respond([]byte(`{"incarnation":1,"last_position":3}`))
	m.gets(conn, 200)
	m.heads <- api.Head{Store: "s", Incarnation: 2, Position: 5}
	if next := string((<-m.asked).Data); !strings.Contains(next, `"incarnation":1`) {
		t.Errorf("the next read is %s", next)
	}
}
