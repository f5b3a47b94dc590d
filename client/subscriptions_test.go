package client_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// inbox holds the messages of a loop that runs in the background.
type inbox struct {
	t        *testing.T
	messages chan *client.Message
	stop     func()
}

func consumeAll(t *testing.T, sub *client.Subscriptions) inbox {
	ctx, cancel := context.WithCancel(t.Context())
	in, ended := inbox{t: t, messages: make(chan *client.Message, 100)}, make(chan struct{})
	go func() {
		defer close(ended)
		for m, err := range sub.Messages(ctx, client.ConsumeOptions{Batch: 8}) {
			if err == nil {
				in.messages <- m
			} else if ctx.Err() == nil {
				t.Errorf("the loop has ended: %v", err)
			}
		}
	}()
	in.stop = sync.OnceFunc(func() { cancel(); <-ended })
	t.Cleanup(in.stop)
	return in
}

// next fails the test unless the next message is from the store and has want as its data or type.
func (in inbox) next(st *client.Store, want string) *client.Message {
	in.t.Helper()
	select {
	case m := <-in.messages:
		if m.Store().Name() != st.Name() || string(m.Data) != want && m.Type != want {
			in.t.Fatalf("got %s %s of %s, want %s of %s", m.Type, m.Data, m.Store().Name(), want, st.Name())
		}
		return m
	case <-ctxFor(in.t).Done():
		in.t.Fatalf("%s of %s has not come", want, st.Name())
		return nil
	}
}

func TestSubscriptionsFollowAPattern(t *testing.T) {
	_, across, all := tenants(t, 2)
	appendTo(t, all[0], counts(1, 2, 3, 4, 5)...)
	in := consumeAll(t, across.Subscription("mail", api.SubscriptionConfig{Ordered: true}))
	for want := range strings.FieldsSeq("1 2 3 4 5") {
		noError(t, in.next(all[0], want).Ack())
	}
	if subs, err := all[1].Subscriptions(ctxFor(t)); err != nil || len(subs) != 1 || subs[0].ID != 0 {
		t.Errorf("a store without events has got the subscription: %v, %v", subs, err)
	}
	late := newStore(t, strings.TrimSuffix(across.Pattern(), "-*"))
	appendTo(t, late, counts(6)...)
	noError(t, in.next(late, "6").Nack(50*time.Millisecond))
	m := in.next(late, "6")
	if m.Attempt != 2 {
		t.Errorf("this is attempt %d", m.Attempt)
	}
	noError(t, m.Park("no"))
	testcluster.Eventually(t, "the event is parked", func() error {
		if info, err := late.Subscription("mail").Info(ctxFor(t)); err != nil || info.Parked != 1 {
			return fmt.Errorf("%+v, %v", info, err)
		}
		return nil
	})
	_, err := late.Subscription("mail").Replay(ctxFor(t))
	noError(t, err, in.next(late, "6").Later(300*time.Millisecond))

	in.stop() // the next consumer must find the postponed event, and update the subscription's config
	if err := m.Ack(); !errors.Is(err, client.ErrConsumerEnded) {
		t.Errorf("an acknowledgement after the loop: %v", err)
	}
	in = consumeAll(t, across.Subscription("mail", api.SubscriptionConfig{MaxAttempts: 3}))
	m = in.next(late, "6")
	if m.Due.IsZero() {
		t.Error("the postponed event has no due time")
	}
	for st, want := range map[*client.Store]int{late: 3, all[0]: 10} {
		if info, err := st.Subscription("mail").Info(ctxFor(t)); err != nil || info.Config.MaxAttempts != want {
			t.Errorf("%s has %+v, %v", st.Name(), info, err)
		}
	}
}

func TestSubscriptionsYieldErasures(t *testing.T) {
	cl, across, all := tenants(t, 1)
	st, sub := all[0], across.Subscription("mail", api.SubscriptionConfig{})
	sub.Erasures = true
	appendAndErase(t, st, "before-its-time")
	in := consumeAll(t, sub)
	appendTo(t, st, counts(1)...)
	noError(t, in.next(st, "1").Ack())
	_, err := st.EraseStream(ctxFor(t), "a", api.EraseRequest{})
	noError(t, err)
	m := in.next(st, api.ErasedType)
	if m.Stream != fmt.Sprintf("%x", api.StreamHash("a")) || m.Park("no") == nil {
		t.Errorf("the erasure is %+v, or can be parked", m.Event)
	}
	noError(t, followersAre(t, st, "mail owing 1"), m.Nack(0), in.next(st, api.ErasedType).Ack())
	testcluster.Eventually(t, "the erasure is acknowledged", func() error { return followersAre(t, st, "mail done 2") })

	in.stop() // while the loop is stopped, the store is erased and its name is reused
	_, err = cl.EraseStore(ctxFor(t), st.Name(), api.StoreEraseRequest{})
	noError(t, err)
	_, err = cl.CreateStore(ctxFor(t), st.Name(), api.ConfigPutRequest{})
	noError(t, err)
	appendTo(t, st, counts(2)...)
	in = consumeAll(t, sub)
	noError(t, in.next(st, api.DroppedType).Ack(), in.next(st, "2").Ack())
	_, err = cl.EraseStore(ctxFor(t), st.Name(), api.StoreEraseRequest{})
	noError(t, err, in.next(st, `{"incarnation":2}`).Ack())
	in.stop()
	if proof, err := cl.StoreErased(ctxFor(t), st.Name(), api.StoreErasedRequest{ListOnly: true}); err != nil ||
		fmt.Sprint(proof.Followers) != "[mail]" {
		t.Errorf("the proof is %+v, %v", proof, err)
	}
}

// A fetch under the old filter would move the cursor past the events that the new one selects.
func TestSettingsApplyBeforeTheFirstFetch(t *testing.T) {
	types := func(types ...string) api.SubscriptionConfig {
		return api.SubscriptionConfig{Query: new(client.Select(api.QueryItem{Types: types}))}
	}
	update := func(c api.SubscriptionConfig) func(context.Context, *client.Store) error {
		return func(ctx context.Context, st *client.Store) error {
			_, err := st.Subscription("mail").Update(ctx, c.AsUpdate())
			return err
		}
	}
	cl, across, all := tenants(t, 1)
	for i, how := range []string{"config", "config", "config", "Adjust", "Prepare", "one name", "Adjust"} {
		typ := []string{"A", "B"}[i%2]
		sub := across.Subscription("mail", types(typ))
		switch how {
		case "one name":
			sub = cl.Across(all[0].Name()).Subscription("mail", types(typ))
			fallthrough
		case "Prepare":
			sub.Prepare = update(types(typ))
		case "Adjust":
			sub.Adjust = update(types(typ))
		}
		appendTo(t, all[0], api.NewEvent{Type: typ})
		in := consumeAll(t, sub)
		noError(t, in.next(all[0], typ).Ack())
		in.stop()
	}
}

func TestAStoreThatRefusesItsSubscriptionIsNamed(t *testing.T) {
	_, across, all := tenants(t, 2)
	last := appendTo(t, all[0], counts(1)...)
	_, err := all[0].ReportView(ctxFor(t), "mail", api.ViewRequest{Position: last - 1})
	noError(t, err)
	sub, named := across.Subscription("mail", api.SubscriptionConfig{}), make(chan string, 2)
	sub.OnStuck = func(store string, _ error) { named <- store }
	in := consumeAll(t, sub)
	appendTo(t, all[1], counts(2)...)
	noError(t, in.next(all[1], "2").Ack())
	if store := <-named; store != all[0].Name() {
		t.Errorf("%s is stuck", store)
	}
	_, err = all[0].Subscription("mail").Delete(ctxFor(t))
	noError(t, err, in.next(all[0], "1").Ack())
}

func TestSubscriptionsRefuseWhatAPatternCannotHave(t *testing.T) {
	_, across, _ := tenants(t, 0)
	for _, config := range []api.SubscriptionConfig{
		{FromEnd: true}, {After: 1}, {DeliverSubject: "x"}, {MaxInFlight: -5},
	} {
		for _, err := range across.Subscription("mail", config).Messages(ctxFor(t), client.ConsumeOptions{}) {
			if !errors.Is(err, api.ErrBadRequest) {
				t.Errorf("%+v: %v", config, err)
			}
		}
	}
}
