package cluster

import (
	"context"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestOrderOnSlowNodes: leaderships are handed over while a node is paused for a moment, as if it were
// short of processor time. Appends that are sent without waiting keep their order, and live events come
// in position order.
func TestOrderOnSlowNodes(t *testing.T) {
	e2e.Virtual(t, e2e.AloneInSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "orders")
		last, wrong := 0, 0 // only the subscription's goroutine writes these, until it has finished
		sub, err := c.Nodes[0].Connect().Subscribe("es.orders.event.>", func(m *nats.Msg) {
			position, err := strconv.Atoi(m.Header.Get("ce-position"))
			if err != nil {
				t.Errorf("a live event: %v", err)
			}
			if position <= last {
				wrong++
			}
			last = max(last, position)
		})
		if err != nil {
			t.Fatal(err)
		}
		over := make(chan struct{})
		sub.SetClosedHandler(func(string) { close(over) })
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
		defer cancel()
		chains := []*chain{
			newChain(t, c.Nodes[0].Connect(), "orders", "a"), newChain(t, c.Nodes[1].Connect(), "orders", "b"),
		}
		for round := range 60 {
			slow := c.Nodes[round%3]
			slow.Signal(syscall.SIGSTOP)
			// The pause is the fault that is being tested.
			goes := time.AfterFunc(500*time.Millisecond, func() { slow.Signal(syscall.SIGCONT) })
			moved := make(chan struct{})
			go func() { // exits when the answer arrives
				defer close(moved)
				cl.Transfer(ctx, "orders", "") // if the transfer is refused, nothing moves
			}()
			for _, ch := range chains {
				ch.send(200)
			}
			<-moved
			if goes.Stop() {
				slow.Signal(syscall.SIGCONT)
			}
			for _, ch := range chains {
				ch.judge("while " + slow.Name + " is slow")
			}
		}
		if err := sub.Drain(); err != nil {
			t.Fatal(err)
		}
		<-over
		if wrong > 0 {
			t.Errorf("%d live events came behind later ones", wrong)
		}
	})
}
