package clients

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// TestDeadlines postpones more events than could stay unacknowledged without blocking delivery, each for a
// different time. The deadlines survive a restart of all nodes and a backup, and events are delivered when
// they are due.
func TestDeadlines(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		const soonEvery = 999 // every 999th event is due soon; those events lie in different streams
		const step = 10_000
		events := uint64(step)
		if e2e.Soaking {
			events = api.MaxPostponed
		}
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		check := func(_ any, err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		c := testcluster.Start(t, 3)
		cl := c.Client()
		c.CreateStore(cl, "shop")
		for range events / 1000 {
			var batch []api.NewEvent
			for i := range 1000 {
				batch = append(batch, api.NewEvent{Stream: fmt.Sprint("order-", i), Type: "OrderPlaced"})
			}
			check(cl.Store("shop").AppendSeveral(ctx, batch))
		}
		sub := cl.Store("shop").Subscription("unpaid")
		check(sub.Create(ctx, api.SubscriptionConfig{Ordered: true, MaxAttempts: 1, AckWaitMS: api.MaxAckWait}))
		consuming, stop := context.WithCancel(ctx)
		var consumer sync.WaitGroup
		defer stop()
		consumer.Go(func() {
			for m, err := range sub.Messages(consuming, client.ConsumeOptions{Batch: 500}) {
				switch {
				case err != nil:
				case m.Position%soonEvery == 0:
					m.Later(200 * time.Millisecond)
				default:
					m.Later(90*24*time.Hour - time.Duration(m.Position)*time.Second)
				}
			}
		})
		for some := uint64(step); some < events; some += step { // however slow the machine is, the consumer advances
			testcluster.Eventually(t, fmt.Sprint(some, " are postponed"), func() error {
				if info, err := sub.Info(ctx); err != nil || info.Postponed < some {
					return fmt.Errorf("%+v, %v", info, err)
				}
				return nil
			})
		}
		testcluster.Eventually(t, "all are postponed", func() error {
			if info, err := sub.Info(ctx); err != nil || info.Postponed != events || info.Lag != 0 {
				return fmt.Errorf("%+v, %v", info, err)
			}
			return nil
		})
		stop()
		consumer.Wait()
		var file bytes.Buffer
		check(cl.Store("shop").Backup(ctx, &file, client.BackupOptions{}))
		backup, err := client.OpenBackup(bytes.NewReader(file.Bytes()), int64(file.Len()))
		check(nil, err)
		check(nil, cl.Restore(ctx, "copy", backup, client.RestoreOptions{}))
		c.KillAll()
		c.StartAll()
		for _, store := range []string{"shop", "copy"} {
			sub, nc := c.Client().Store(store).Subscription("unpaid"), c.Connect()
			pushed, err := nc.SubscribeSync("due." + store)
			check(nil, err)
			check(sub.Update(ctx, api.SubscriptionUpdateRequest{DeliverSubject: &pushed.Subject}))
			answer := `-NAK {"later_ms":1}` // the first event is postponed once more
			for left := events; left > events-events/soonEvery; answer = "+ACK" {
				m, err := pushed.NextMsgWithContext(ctx)
				check(nil, err)
				due, err := time.Parse(time.RFC3339, m.Header.Get("Quorate-Due"))
				if err != nil || time.Until(due) > time.Second || m.Header.Get("Quorate-Attempt") != "1" {
					t.Fatalf("%s pushes %v", store, m.Header)
				}
				check(nc.RequestWithContext(ctx, m.Reply, []byte(answer)))
				info, err := sub.Info(ctx)
				check(nil, err)
				left = info.Postponed
			}
			if info, err := sub.Info(ctx); err != nil || info.Acked != events/soonEvery ||
				time.Until(info.NextDue) < 80*24*time.Hour {
				t.Errorf("%s: %+v, %v", store, info, err)
			}
			// Deleting this many events may outlast the request on a busy machine, and a delete is never retried.
			if _, err := sub.Delete(ctx); !errors.Is(err, api.ErrOutcomeUnknown) {
				check(nil, err)
			}
			testcluster.Eventually(t, "the subscription is gone", func() error {
				if _, err := sub.Info(ctx); !errors.Is(err, api.ErrSubscriptionNotFound) {
					return fmt.Errorf("its info: %v", err)
				}
				return nil
			})
			if res, err := sub.Create(ctx, api.SubscriptionConfig{}); err != nil {
				t.Fatal(err)
			} else if info, err := sub.Info(ctx); err != nil || info.Postponed != 0 {
				t.Errorf("subscription %d inherits %+v, %v", res.ID, info, err)
			}
		}
	})
}
