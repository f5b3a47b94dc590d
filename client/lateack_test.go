package client_test

import (
	"errors"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/base/watch"
)

// withMail creates the subscription "mail" in the store.
func withMail(t *testing.T, st *client.Store) *client.Subscription {
	t.Helper()
	sub := st.Subscription("mail")
	_, err := sub.Create(ctxFor(t), api.SubscriptionConfig{})
	noError(t, err)
	return sub
}

func settledAre(t *testing.T, sub *client.Subscription, acked, parked uint64) {
	t.Helper()
	info, err := sub.Info(ctxFor(t))
	noError(t, err)
	if info.Acked != acked || info.Parked != parked {
		t.Errorf("%d events are acknowledged and %d parked, want %d and %d", info.Acked, info.Parked, acked, parked)
	}
}

// A restored store has the same subscription id, but different events at the positions after the backup. A
// late ack from before the restore must not affect it.
func TestLateAckSparesARestoredStore(t *testing.T) {
	cl, _, all := tenants(t, 1)
	ctx, st := ctxFor(t), all[0]
	sub := withMail(t, st)
	backup := backupOf(t, st)
	appendTo(t, st, counts(1)...)
	for m, err := range sub.Messages(ctx, client.ConsumeOptions{}) {
		noError(t, err)
		_, err = cl.DeleteStore(ctx, st.Name(), api.ConfigDeleteRequest{})
		noError(t, err, cl.Restore(ctx, st.Name(), backup, client.RestoreOptions{}))
		appendTo(t, st, counts(2)...)
		noError(t, m.Ack())
		break // sends the acknowledgement
	}
	settledAre(t, sub, 0, 0)
}

func TestLateAckAndNackSpareARecreatedStore(t *testing.T) {
	cl, across, all := tenants(t, 1)
	st := all[0]
	appendTo(t, st, counts(1, 2)...)
	in := consumeAll(t, across.Subscription("mail", api.SubscriptionConfig{}))
	one, two := in.next(st, "1"), in.next(st, "2")
	_, err := cl.Transfer(ctxFor(t), st.Name(), "")
	noError(t, err, recreate(ctxFor(t), st, counts(3, 4, 5)))
	// A new leader delivers the old events again if it is asked before the deletion.
	three := in.next(st, "Counted")
	for three.Incarnation == one.Incarnation {
		three = in.next(st, "Counted")
	}
	if string(three.Data) != "3" {
		t.Fatalf("the new store begins with %s", three.Data)
	}
	in.next(st, "4")
	five := in.next(st, "5")
	noError(t, one.Ack(), two.Park("late"), five.Ack())
	in.stop()
	settledAre(t, st.Subscription("mail"), 1, 0)
}

func TestLateAckOfAFetchIsRefused(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "late-ack")
	appendTo(t, st, counts(1)...)
	res, err := withMail(t, st).Fetch(ctx, 1, 0)
	noError(t, err, recreate(ctx, st, counts(2)))
	sub := withMail(t, st)
	if _, err := sub.AckFetched(ctx, res, 1); !errors.Is(err, api.ErrSubscriptionNotFound) {
		t.Errorf("got %v", err)
	}
	settledAre(t, sub, 0, 0)
}

// A reaction, and the first events of a new aggregate, must not reach a later store.
func TestWritesBasedOnAnEarlierStore(t *testing.T) {
	_, across, all := tenants(t, 1)
	ctx, st := ctxFor(t), all[0]
	appendTo(t, st, counts(1)...)
	m := consumeAll(t, across.Subscription("mail", api.SubscriptionConfig{})).next(st, "1")
	carts := client.Aggregates[int]{Store: st, Evolve: func(n int, _ api.Event) (int, error) { return n + 1, nil }}
	cart, err := carts.Load(ctx, "new")
	noError(t, err, recreate(ctx, st, counts(2)))
	if _, err := carts.Save(ctx, cart, counts(3)...); !errors.Is(err, api.ErrWrongVersion) {
		t.Errorf("Save: %v", err)
	}
	_, err = carts.Update(client.BasedOn(ctx, m.Incarnation), "new",
		func(int) ([]api.NewEvent, error) { return counts(4), nil })
	if !errors.Is(err, api.ErrPositionUnknown) {
		t.Errorf("a reaction: %v", err)
	}
}

// An event whose deadline has passed in the client may have been followed by its erasure.
func TestAnExpiredMessageIsNotYielded(t *testing.T) {
	ctx, st := ctxFor(t), newStore(t, "expired")
	appendTo(t, st, counts(1, 2)...)
	sub := st.Subscription("mail")
	_, err := sub.Create(ctx, api.SubscriptionConfig{AckWaitMS: 200, MaxAttempts: -1})
	noError(t, err)
	var first *client.Message
	for m, err := range sub.Messages(ctx, client.ConsumeOptions{Erasures: true}) {
		noError(t, err)
		if first != nil && m.Requested.Equal(first.Requested) {
			t.Errorf("event %d is yielded after its deadline", m.Position)
		}
		if first != nil {
			break
		}
		first = m
		noError(t, watch.Poll(ctx, time.Millisecond, m.Expired))
	}
}
