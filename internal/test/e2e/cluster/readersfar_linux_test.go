package cluster

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestAFarReader compares a cluster that has a reader on a slow link with a cluster that has no reader.
func TestAFarReader(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		const roundTrip = 200 * time.Millisecond
		nw := testcluster.NewNetwork(t, 7)
		places, away := nw.Places(), nw.Hosts[6]
		away.MoveAway(roundTrip / 2)
		plain, c := testcluster.NewAt(t, places[:3]), testcluster.NewAt(t, places[3:6])
		plain.StartAll()
		c.StartAll()
		plain.CreateStore(plain.Client(), "orders")
		r := addReader(t, c, places[6])
		r.moveLeaders()
		with, without, far := c.Nodes[0].Connect(), plain.Nodes[0].Connect(), r.far.Connect()

		ask := func(nc *nats.Conn, subject, payload string) {
			if _, err := e2e.Request[api.Reply](t, nc, subject, payload); err != nil {
				t.Fatalf("%s: %v", subject, err)
			}
		}
		write := func(nc *nats.Conn, _ int) { ask(nc, "es.orders.write.append.s", `{"events":[{"type":"T"}]}`) }
		create := func(nc *nats.Conn, _ int) { ask(nc, fmt.Sprint("es.config.write.put.s", time.Now().UnixNano()), "") }
		read := func(nc *nats.Conn, _ int) {
			ask(nc, "es.orders.read.all", `{"limit":1,"consistency":"local","min_position":1}`)
		}
		asFast := func(what string, times int, a, b *nats.Conn, do func(*nats.Conn, int)) {
			got, usual := mediansInTurns(times, a, b, do)
			t.Logf("%-32s %10v against %10v: %.2f", what, got, usual, float64(got)/float64(usual))
			if got > usual+roundTrip/2 {
				t.Errorf("%s waits for the far link", what)
			}
		}
		// The count is odd, so in the end n1 leads in both clusters.
		asFast("a transfer and an append", 21, with, without, func(nc *nats.Conn, i int) {
			ask(nc, "es.cluster.write.transfer.orders", fmt.Sprintf(`{"to":"n%d"}`, 1+i%2))
			write(nc, i)
		})
		asFast("an append", 3000, with, without, write)
		began := time.Now()
		r.awaitCopy(r.append())
		t.Logf("the reader has the last append after %.1f round trips", float64(time.Since(began))/float64(roundTrip))
		asFast("a create", 31, with, without, create)
		asFast("a local read, far against near", 1000, far, with, read)
		slow, _ := mediansInTurns(5, far, with, func(nc *nats.Conn, _ int) {
			ask(nc, "es.orders.read.all", `{"limit":1}`)
		})
		t.Logf("a linearizable read at the reader takes %v", slow)
		if slow < roundTrip {
			t.Error("the link is not delayed")
		}
		// The reader does not know this store yet.
		ask(with, "es.config.write.put.fresh", `{"options":{"readers":["n4"]}}`)
		ask(far, "es.fresh.write.append.s", `{"events":[{"type":"T"}]}`)
		r.says(0, "n4  gone from every file", "stream erase orders chain")

		away.Isolate()
		asFast("cut off: a create", 31, with, without, create)
		asFast("cut off: an append", 3000, with, without, write)
		const lag = `quorate_reader_lag_seconds{member="n4"}`
		for _, n := range c.Nodes {
			r.awaitMetric(n, lag, func(v float64) bool { return v > 5 })
		}
		asFast("cut off: a local read", 1000, far, with, read)
		nw.Heal()
		r.awaitCopy(r.append())
		for _, n := range c.Nodes {
			r.awaitMetric(n, lag, func(v float64) bool { return v == 0 })
		}
	})
}

// moveLeaders makes clients of the reader write in order while leaders change. The reader takes no part
// in the hand-overs.
func (r *withReader) moveLeaders() {
	for _, store := range []string{"orders", "bills"} {
		chain := newChain(r.t, r.far.Connect(), store, "chain")
		for _, to := range r.Nodes[:2] {
			chain.send(100)
			r.transfer(store, to.Name)
			chain.send(100)
			chain.judge("at the reader")
		}
	}
}

// mediansInTurns measures the function do on two connections alternately, so that a busy machine slows both alike.
func mediansInTurns(times int, a, b *nats.Conn, do func(*nats.Conn, int)) (ofA, ofB time.Duration) {
	var took [2][]time.Duration
	for i := range times {
		for side, nc := range []*nats.Conn{a, b} {
			began := time.Now()
			do(nc, i)
			took[side] = append(took[side], time.Since(began))
		}
	}
	slices.Sort(took[0])
	slices.Sort(took[1])
	return took[0][times/2], took[1][times/2]
}
