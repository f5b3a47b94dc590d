package clients

import (
	"strings"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestJetStreamPublisher: nats.go's publish call of JetStream accepts the reply to an append. Each guarantee
// that the call gives its caller either holds, or the request is refused.
func TestJetStreamPublisher(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 1)
		c.CreateStore(c.Client(), "orders")
		js, err := c.Connect().JetStream(nats.MaxWait(testcluster.Patience))
		if err != nil {
			t.Fatal(err)
		}
		const subject, two = "es.orders.write.append.a", `{"events":[{"type":"A"},{"type":"B"}]}`
		for i := range 2 {
			ack, err := js.Publish(subject, []byte(two), nats.MsgId("m1"), nats.ExpectStream("orders"))
			if err != nil || ack.Stream != "a" || ack.Duplicate != (i == 1) {
				t.Errorf("%d: %+v, %v", i, ack, err)
			}
		}
		for _, row := range []struct {
			option nats.PubOpt
			want   string
		}{
			{nats.ExpectLastSequencePerSubject(7), "send Expected-Version"},
			{nats.ExpectLastSequencePerSubject(0), "stream a is at version 1"},
			{nats.ExpectLastMsgId("m0"), "send Expected-Version"},
			{nats.ExpectStream("invoices"), "the append goes to store orders"},
		} {
			if ack, err := js.Publish(subject, []byte(two), row.option); err == nil ||
				!strings.Contains(err.Error(), row.want) {
				t.Errorf("%+v, %v; want %q", ack, err, row.want)
			}
		}
	})
}
