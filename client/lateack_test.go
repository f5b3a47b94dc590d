package client_test

import (
	"errors"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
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
	_, across, all := tenants(t, 1)
	st := all[0]
	appendTo(t, st, counts(1, 2)...)
	in := consumeAll(t, across.Subscription("mail", api.SubscriptionConfig{}))
	one, two := in.next(st, "1"), in.next(st, "2")
	noError(t, recreate(ctxFor(t), st, counts(3, 4, 5)))
	in.next(st, "3")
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
