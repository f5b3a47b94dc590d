package natsbus

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
)

// A consumer may answer a pushed event with a NATS service error, with header names in any case.
func TestPushedEventAnswersWithAnError(t *testing.T) {
	for name, row := range map[string]struct {
		header nats.Header
		nack   bool
	}{
		"as ADR-32 has it": {nats.Header{"Nats-Service-Error-Code": {"500"}, "Nats-Service-Error": {"no paper"}}, true},
		"lower case":       {nats.Header{"nats-service-error-code": {"500"}, "nats-service-error": {"no paper"}}, true},
		"other headers":    {nats.Header{"traceparent": {"00-a-b-01"}}, false},
	} {
		m := &nats.Msg{Subject: "es.orders.write.subscription.ack.mail.1.2.3", Header: row.header, Data: []byte("x")}
		subject, err := (api.Subjects{Prefix: "es"}).Parse(m.Subject)
		if err != nil {
			t.Fatal(err)
		}
		w, err := newPushAck(&request{msg: m, subject: subject})
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		raw, _ := w.Payload()
		if got := strings.HasPrefix(string(raw), wordNak) &&
			strings.Contains(string(raw), "no paper"); got != row.nack {
			t.Errorf("%s: it is forwarded as %s", name, raw)
		}
	}
}
