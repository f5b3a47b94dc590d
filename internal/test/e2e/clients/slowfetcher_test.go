package clients

import (
	"errors"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
	"github.com/quorate/quorate/natsbus/form"
)

// stallingDialer creates connections that receive nothing while it is locked.
type stallingDialer struct{ sync.RWMutex }

func (d *stallingDialer) Dial(network, address string) (net.Conn, error) {
	conn, err := net.Dial(network, address)
	return stallingConn{conn, d}, err
}

type stallingConn struct {
	net.Conn
	dialer *stallingDialer
}

func (c stallingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.dialer.RLock()
	defer c.dialer.RUnlock()
	return n, err
}

// TestFetchesOfAStalledClient: a client that fetches more than the node would buffer for it gets a reply to
// each fetch, and the events that it does not get are left for other clients.
func TestFetchesOfAStalledClient(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		const fetches, subject, one = 150, "es.big.write.subscription.fetch.s", `{"limit":1}`
		c := testcluster.Start(t, 1)
		c.CreateStore(c.Client(), "big")
		other := c.Connect()
		must := func(subject, payload string) {
			t.Helper()
			if _, failed := e2e.Request[api.Reply](t, other, subject, payload); failed != nil {
				t.Fatalf("%s: %v", subject, failed)
			}
		}
		large := `{"events":[{"type":"T","data":"` + strings.Repeat("x", 1<<20-100) + `"}]}`
		for range fetches {
			must("es.big.write.append.a", large)
		}
		must("es.big.write.subscription.create.s", "")

		dialer := new(stallingDialer)
		stalled := c.Nodes[0].Connect(nats.SetCustomDialer(dialer))
		replies, err := stalled.SubscribeSync(nats.NewInbox())
		if err != nil {
			t.Fatal(err)
		}
		replies.SetPendingLimits(-1, -1)
		sent, err := other.SubscribeSync("sent")
		if err = errors.Join(err, other.Flush(), stalled.Flush()); err != nil {
			t.Fatal(err)
		}
		dialer.Lock()
		resume := sync.OnceFunc(dialer.Unlock)
		defer resume()
		for range fetches {
			stalled.PublishRequest(subject, replies.Subject, []byte(one))
		}
		stalled.Publish(sent.Subject, nil)
		if _, err := sent.NextMsg(testcluster.Patience); err != nil {
			t.Fatal(err)
		}
		// Fetches are served in order.
		next, failed := e2e.Request[api.SubscriptionFetchResponse](t, other, subject, one)
		if failed != nil || len(next.Events) != 1 {
			t.Fatalf("another client gets no event: %v", failed)
		}
		resume()

		served := uint64(0)
		for i := range fetches {
			m, err := replies.NextMsg(testcluster.Patience)
			if err != nil {
				t.Fatalf("after %d replies: %v", i, err)
			}
			if refused := form.ErrorOf(m.Data); refused == nil {
				served++
			} else if !errors.Is(refused, api.ErrOverloaded) {
				t.Fatal(refused)
			}
		}
		if got := next.Events[0]; got.Position != served+1 || got.Attempt != 1 {
			t.Errorf("after %d events the other client gets position %d, attempt %d", served, got.Position, got.Attempt)
		}
	})
}
