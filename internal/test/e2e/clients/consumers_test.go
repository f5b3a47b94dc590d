package clients

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestConsumers: consumers of a durable subscription, running in the client's loop, process every event while
// leaders die. The subscription is ordered, so events arrive in the order of their stream. An event is
// redelivered only if it was unacknowledged when a leader died.
func TestConsumers(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		admin := c.Client()
		c.CreateStore(admin, "orders")
		ctx, cancel := context.WithTimeout(context.Background(), 2*testcluster.Patience)
		defer cancel()
		sub := admin.Store("orders").Subscription("work")
		if _, err := sub.Create(ctx, api.SubscriptionConfig{
			Ordered: true, MaxInFlight: 200, AckWaitMS: 2000,
		}); err != nil {
			t.Fatal(err)
		}
		load := testcluster.StartLoad([]*client.Client{c.Client(), c.Client()}, "orders", 6)

		var mu sync.Mutex // guards the variables below
		worked := map[uint64]int{}
		streams := map[string]uint64{} // for each stream, the next version that was never processed
		deliveries := 0
		run, stop := context.WithCancel(ctx)
		var consumers sync.WaitGroup
		for i := range 3 {
			st := c.Client().Store("orders")
			consumers.Go(func() { // exits when run is done
				for m, err := range st.Subscription("work").Messages(run, client.ConsumeOptions{Batch: 20}) {
					if err != nil {
						if run.Err() == nil {
							t.Errorf("consumer %d: %v", i, err)
						}
						return
					}
					mu.Lock()
					deliveries++
					worked[m.Position]++
					switch next := streams[m.Stream]; {
					case m.Version == next:
						streams[m.Stream]++
					case m.Version > next:
						t.Errorf("%s: version %d was delivered before %d", m.Stream, m.Version, next)
					}
					mu.Unlock()
					if err := m.Ack(); err != nil {
						t.Errorf("consumer %d: %v", i, err)
					}
				}
			})
		}
		for range 2 {
			load.WaitAcks(t, 100)
			leader := c.Node(c.Leader(admin, "orders").Leader)
			leader.Kill()
			load.WaitAcks(t, 100)
			leader.Start()
			c.WaitReady()
		}
		load.Stop(t)
		info, err := admin.Store("orders").Info(ctx)
		if err != nil {
			t.Fatal(err)
		}
		testcluster.Eventually(t, "everything is acknowledged", func() error {
			s, err := sub.Info(ctx)
			if err == nil && s.Cursor < info.LastPosition {
				err = context.DeadlineExceeded
			}
			return err
		})
		stop()
		consumers.Wait()
		for p := uint64(1); p <= info.LastPosition; p++ {
			if worked[p] == 0 {
				t.Errorf("position %d was never delivered", p)
			}
		}
		if s, err := sub.Info(ctx); err != nil || s.Parked != 0 {
			t.Errorf("got %+v, %v", s, err)
		}
		t.Logf("%d events, %d deliveries", info.LastPosition, deliveries)
		if uint64(deliveries) > 2*info.LastPosition {
			t.Errorf("%d deliveries of %d events", deliveries, info.LastPosition)
		}
	})
}

// TestTwoVersionsOfAConsumer: new settings apply at once, and the version that they have replaced cannot undo them.
func TestTwoVersionsOfAConsumer(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		_, at := startAPI(t, 1)
		at.Appends("orders", "s", "A")
		fetch := func(status int, types string, texts ...string) {
			t.Helper()
			at.Gets(status, "cluster.write.fetch.mail",
				`{"stores":"orders","config":{"query":{"items":[{"types":[`+types+`]}]}}}`, texts...)
		}
		fetch(200, `"A"`, `"type":"A"`)
		fetch(200, `"A","B"`)
		at.Appends("orders", "s", "B")
		fetch(503, `"A"`, "another consumer has replaced this config")
		fetch(200, `"A","B","C"`, `"type":"B"`)
		fetch(503, `"A","B"`)
	})
}

// TestAnOlderVersionSkipsNothingInANewStore: its query would pass the events that only the newer version wants.
func TestAnOlderVersionSkipsNothingInANewStore(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		_, at := startAPI(t, 1)
		body := func(types string) string {
			return `{"stores":"t-*","wait_ms":1000,"config":{"query":{"items":[{"types":[` + types + `]}]}}}`
		}
		const fetch = "cluster.write.fetch.mail"
		at.Gets(200, fetch, body(`"A"`))
		at.Gets(200, fetch, body(`"A","B"`))
		at.Gets(200, "config.write.put.t-1", "{}")
		at.Appends("t-1", "s", "B", "A")
		at.Gets(503, fetch, body(`"A"`), "another consumer has replaced this query")
		at.Gets(503, fetch, strings.Replace(body(`"A"`), "t-*", "t-1", 1), "another consumer has replaced this query")
		at.Gets(200, fetch, body(`"B","A"`), `"type":"B"`)
		at.Gets(200, "t-1.write.append.s", `{"events":[{"type":"B"}]}`)
		at.Gets(200, fetch, body(`"A","B"`), `"position":3`)

		// The older version returns once the newer one has stopped.
		for began := time.Now(); at.Ask(fetch, body(`"A"`)).Status != 200; {
			if time.Since(began) > 2*time.Minute {
				t.Fatal("the older version does not continue")
			}
			at.Gets(200, "t-1.read.all", `{"after":3,"wait_ms":5000}`)
		}
		at.Gets(503, fetch, body(`"A","B"`))
	})
}

// TestAnOlderVersionWaitsWhileTheNewerIsQuiet: the newer one waits for events, or for the cluster.
func TestAnOlderVersionWaitsWhileTheNewerIsQuiet(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c, at := startAPI(t, 1)
		fetch := func(status int, types string, waitMS int) {
			t.Helper()
			at.Gets(status, "cluster.write.fetch.mail", fmt.Sprintf(
				`{"stores":"t-*","wait_ms":%d,"config":{"query":{"items":[{"types":[%s]}]}}}`, waitMS, types))
		}
		fetch(200, `"A"`, 1000)
		fetch(200, `"A","B"`, 25_000)
		fetch(200, `"A","B"`, 40_000)
		fetch(503, `"A"`, 0)
		c.Nodes[0].Stop()
		<-time.After(2 * time.Minute) // the fault is an outage of this length
		c.Nodes[0].Start()
		c.WaitReady()
		fetch(503, `"A"`, 0)
	})
}

// TestAnOlderVersionWithAnotherPatternSkipsNothing: both versions use the store's one subscription.
func TestAnOlderVersionWithAnotherPatternSkipsNothing(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		_, at := startAPI(t, 1)
		fetch := func(stores, types string, texts ...string) {
			t.Helper()
			at.Gets(200, "cluster.write.fetch.mail",
				`{"stores":"`+stores+`","wait_ms":1000,"config":{"query":{"items":[{"types":[`+types+`]}]}}}`, texts...)
		}
		fetch("t-*", `"A"`)
		fetch("t*", `"A","B"`)
		at.Gets(200, "config.write.put.t-1", "{}")
		at.Appends("t-1", "s", "B", "A")
		fetch("t-*", `"A"`, `"events":[]`)
		fetch("t*", `"A","B"`, `"type":"B"`)
	})
}

// TestAnEarlierQueryReturnsWhenTheLaterEnds: unless it has run beside the later one, which may only be restarting.
func TestAnEarlierQueryReturnsWhenTheLaterEnds(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		_, at := startAPI(t, 1)
		fetch := func(status int, typ, more string) {
			t.Helper()
			at.Gets(200, "orders.read.all", `{"wait_ms":1000}`) // a node reports a new query once a second
			at.Gets(status, "cluster.write.fetch.mail",
				`{"stores":"t-*","config":{"query":{"items":[{"types":["`+typ+`"]}]}}`+more+`}`)
		}
		const ends = `,"ends":true`
		fetch(200, "A", "")
		fetch(200, "B", "")
		fetch(200, "B", ends)
		fetch(200, "B", "") // another process
		fetch(200, "B", ends)
		fetch(503, "A", "")
		at.Gets(200, "orders.read.all", `{"wait_ms":2000}`)
		fetch(200, "A", "")
		fetch(503, "B", "")
		fetch(200, "A", ends)
		at.Gets(200, "orders.read.all", `{"wait_ms":5000}`)
		fetch(503, "B", "")
		at.Gets(200, "config.write.follower_delete.mail", "{}")
		fetch(200, "A", ends)
		at.Gets(200, "config.read.followers", "", `"followers":[]`)
	})
}

// TestTheNewestGoConsumerKeepsItsQuery: an older process may update a subscription after the newer one has.
func TestTheNewestGoConsumerKeepsItsQuery(t *testing.T) {
	e2e.Virtual(t, e2e.Never, func(t *testing.T) {
		c, at := startAPI(t, 1)
		at.Appends("orders", "s", "A")
		both := &api.Query{Items: []api.QueryItem{{Types: []string{"A", "B"}}}}
		mail := c.Client().Across("ord*").Subscription("mail", api.SubscriptionConfig{Query: both})
		for m, err := range mail.Messages(e2e.Patiently(t), client.ConsumeOptions{}) {
			if e2e.Succeeds(t)(nil, err); m.Type == "B" {
				return
			}
			m.Ack()
			at.Gets(200, "orders.write.subscription.update.mail", `{"query":{"items":[{"types":["A"]}]}}`)
			at.Appends("orders", "s", "B")
		}
		t.Error("the event B is skipped")
	})
}

// The notice of a store's erasure waits for what a consumer has from a former leader, but no longer once the next
// leader has taken the acknowledgement.
func TestAFormerLeaderLearnsOfAnAcknowledgement(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		c := testcluster.Start(t, 3)
		cl, ok := c.Client(), e2e.Succeeds(t)
		gets := func(want string) (receipt string) {
			t.Helper()
			q := api.FetchRequest{Stores: "orders*", Config: &api.SubscriptionConfig{AckWaitMS: 3600_000}}
			q.Erasures, q.WaitMS = true, 20_000
			res, err := cl.Fetch(t.Context(), "mail", q)
			if err != nil || len(res.Events) != 1 || res.Events[0].Type != want {
				t.Fatalf("want %s, got %+v, %v", want, res, err)
			}
			return res.Events[0].Receipt
		}
		c.CreateStore(cl, "orders")
		ok(cl.Store("orders").Append(t.Context(), "s", []api.NewEvent{{Type: "A"}}, client.Any))
		ok(cl.Ack(t.Context(), "mail", gets("A")))
		ok(cl.Store("orders").EraseStream(t.Context(), "s", api.EraseRequest{}))
		receipt, next := gets(api.ErasedType), "n1"
		if c.Leader(cl, "orders").Leader == next {
			next = "n2"
		}
		ok(cl.Transfer(t.Context(), "orders", next))
		ok(cl.Ack(t.Context(), "mail", receipt))
		ok(cl.EraseStore(t.Context(), "orders", api.StoreEraseRequest{}))
		gets(api.DroppedType)
	})
}
