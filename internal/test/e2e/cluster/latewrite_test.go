package cluster

import (
	"fmt"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestALateWriteIsNotOvertaken: a NATS server diverts a write to its own node just before a hand-over ends,
// and delivers it only afterwards. The client's next write goes straight to the leader, and is still applied
// after the first write. The client imitates the stalled server by publishing on the subject to which writes
// are diverted.
func TestALateWriteIsNotOvertaken(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		s := newSleepers(t, c)
		s.Create("orders", api.StoreOptions{})
		var conns []*nats.Conn
		for _, n := range c.Nodes {
			conns = append(conns, n.Connect())
		}
		var all bursters
		for round := range 12 {
			s.Asks(c.Nodes[0], "cluster.write.transfer.orders", fmt.Sprintf(`{"to":%q}`, c.Nodes[round%3].Name))
			if round == 0 { // that node may have led already
				continue
			}
			pairs := s.bursters("orders", conns)
			for _, b := range pairs {
				b.publish("_QUORATE_WRITE." + b.nc.ConnectedServerName() + ".")
				b.publish("")
			}
			pairs.await()
			all = append(all, pairs...)
		}
		all.judge(t, s.events(c.Nodes[0], "orders"), false)
	})
}
