package sinks

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

func applyNothing(context.Context, client.Batch) error { return nil }

// TestLagOfADeadView: the next leader knows the view's last position, and the view's lag grows.
func TestLagOfADeadView(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		s := &viewShop{T: t, c: c, cl: c.Client()}
		c.CreateStore(s.cl, "shop")
		s.store = s.cl.Store("shop")
		s.add("a A 1", "a A 2")
		ctx, stop := context.WithCancel(t.Context())
		v, ended := &client.View{
			Store: s.store, Name: "orders", Apply: applyNothing, Parked: func() uint64 { return 1 },
		}, make(chan error, 1)
		go func() { ended <- v.Run(ctx) }()
		s.listed("orders", 2, 1)
		stop()
		<-ended

		c.Node(c.Leader(s.cl, "shop").Leader).Kill()
		s.add("a A 3", "a A 4", "a A 5")
		testcluster.Eventually(t, "the new leader gives the lag out", func() error {
			metrics := e2e.MetricsOf(t, c.Node(c.Leader(s.cl, "shop").Leader))
			for _, want := range []string{
				`lag_events{store="shop",subscription="orders"} 3`,
				`parked_events{store="shop",subscription="orders"} 1`,
			} {
				if !strings.Contains(metrics, "quorate_subscription_"+want) {
					return errors.New("there is no " + want)
				}
			}
			return nil
		})
		c.StartCommand(t, nil, "subscription", "list", "shop").Ends(0, "orders", "a view")

		nc := c.Connect()
		for _, row := range [][3]string{
			{"view.orders", `{"position":1}`, `"lag":4`},
			{"view.orders", `{"position":6}`, "position_unknown"},
			{"view.orders", `{"position":1,"incarnation":2}`, "position_unknown"},
			{"view.orders", `{"position":-1}`, "bad_request"},
			{"view.a.b", `{}`, "bad_name"},
			{"view", `{}`, "bad_name"},
			{"subscription.fetch.orders", ``, "is a view"},
			{"subscription.ack.orders", `{"up_to":5}`, "is a view"},
			{"subscription.replay.orders", ``, "is a view"},
			{"subscription.update.orders", `{"ordered":true}`, "is a view"},
			{"subscription.create.orders", ``, "there is a view"},
			{"subscription.create.other", `{"view":true}`, "bad_request"},
			{"subscription.delete.orders", ``, `"deleted":true`},
			{"subscription.create.orders", ``, `"created":true`},
			{"view.orders", `{"position":5}`, "give the view another name"},
		} {
			m, err := nc.Request("es.shop.write."+row[0], []byte(row[1]), testcluster.Patience)
			s.must(err)
			if !strings.Contains(string(m.Data), row[2]) {
				t.Errorf("%v: %s", row, m.Data)
			}
		}
	})
}

// listed waits until the store lists the view with the given position and number of parked events.
func (s *viewShop) listed(view string, position, parked uint64) {
	s.Helper()
	testcluster.Eventually(s.T, "the store knows how far view "+view+" is", func() error {
		info, err := s.store.Subscription(view).Info(s.Context())
		if err == nil && (!info.Config.View || info.Cursor != position || info.Parked != parked) {
			err = fmt.Errorf("%+v", info)
		}
		return err
	})
}
