package delivery

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// follower consumes the subscription mail with its erasures.
type follower struct {
	*store
	t *testing.T
}

// next fetches, and returns the streams of the events, and the numbers and attempts of the erasures.
func (f follower) next(r Fetch, wait time.Duration) (got string) {
	f.t.Helper()
	r.Limit, r.Erasures = 10, true
	res, err := replica.Await(func(done replica.Done) *api.Error {
		return f.FetchSubscription("mail", r, time.Now().Add(wait), nil, done)
	})
	if err != nil {
		f.t.Fatal(err)
	}
	for _, e := range res.(*api.SubscriptionFetchResponse).Events {
		if e.Erasure > 0 {
			e.Stream = fmt.Sprintf("erasure %d/%d", e.Erasure, e.Attempt)
		}
		got += e.Stream + ";"
	}
	return got
}

func (f follower) gets(want string) {
	f.t.Helper()
	wait := time.Minute
	if want == "" {
		wait = 0
	}
	storetest.Want(f.t, "the fetch", f.next(Fetch{}, wait), want)
}

func (f follower) erase(stream string) {
	storetest.MustChange(f.t, func(done replica.Done) *api.Error {
		return f.EraseStream(stream, api.EraseRequest{},
			done)
	})
}

func (f follower) ack(r api.SubscriptionAckRequest) {
	storetest.MustChange(f.t, func(done replica.Done) *api.Error { return f.AckSubscription("mail", r, done) })
}

func TestAnErasureWaitsForTheEventsOfItsStream(t *testing.T) {
	t.Parallel()
	f := follower{openLone(t, options{}), t}
	createSubscription(t, f.store, api.SubscriptionConfig{AckWaitMS: 600_000})
	for _, stream := range []string{"a", "b", "c"} {
		appendTexts(t, f.store, stream, "x")
	}
	f.gets("a;b;c;")
	f.erase("a")
	f.erase("b")
	f.ack(api.SubscriptionAckRequest{Positions: []uint64{2}})
	f.gets("") // a consumer still has the event of a, and erasures keep their order
	f.ack(api.SubscriptionAckRequest{Positions: []uint64{1}})
	f.gets("erasure 1/1;") // the event of c does not hold it up
	f.gets("")             // one consumer has it
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return f.NackSubscription("mail", api.SubscriptionNackRequest{Erasure: 1}, done)
	})
	f.gets("erasure 1/2;")
	f.ack(api.SubscriptionAckRequest{Erasure: 1})
	f.gets("erasure 2/1;")
	f.ack(api.SubscriptionAckRequest{Erasure: 2})
	f.gets("")
}

// The store may be erased before the worker's next turn. Its notice would then wait for one that no consumer has.
func TestAnErasureLandsAsItsAcknowledgementArrives(t *testing.T) {
	t.Parallel()
	f := follower{openLone(t, options{}), t}
	createSubscription(t, f.store, api.SubscriptionConfig{AckWaitMS: 600_000})
	appendTexts(t, f.store, "a", "x")
	f.gets("a;")
	f.ack(api.SubscriptionAckRequest{Positions: []uint64{1}})
	f.erase("a")
	f.gets("erasure 1/1;")
	var before, after int
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		ack := func(d *delivery, _ time.Time, done func(int, uint64, *api.Error)) error {
			before = len(d.deadlines())
			d.ackErasure(&api.SubscriptionAckRequest{Erasure: 1})
			after = len(d.deadlines())
			done(0, 0, nil)
			return nil
		}
		return f.sendAck("mail", 0, 0, nil, done, ack)
	})
	storetest.Want(t, "in flight before and after", fmt.Sprint(before, after), "1 0")
}

func TestAnErasureWaitsForADeliveryThatHasNoItem(t *testing.T) {
	acks := func(r api.SubscriptionAckRequest) func(*world) {
		return func(w *world) { storetest.Want(t, "the ack counts", w.acknowledge(&r), 1) }
	}
	one, wait := []uint64{1}, 30*time.Second
	for name, c := range map[string]struct {
		do   func(*world)
		want time.Duration
	}{
		"a late ack":           {acks(api.SubscriptionAckRequest{Positions: one, Attempts: []int{1}}), wait},
		"its own ack":          {acks(api.SubscriptionAckRequest{Positions: one, Attempts: []int{2}}), 0},
		"an ack of either":     {acks(api.SubscriptionAckRequest{Positions: one}), wait},
		"an ack of everything": {acks(api.SubscriptionAckRequest{UpTo: 1}), wait},
		"an ack that an earlier leader's consumer may have sent": {func(w *world) {
			w.d.elected = election{w.now, 1}
			acks(api.SubscriptionAckRequest{Positions: one, Attempts: []int{2}})(w)
		}, wait},
		"a nack of either": {func(w *world) { w.nack(api.SubscriptionNackRequest{Positions: one}) }, wait},
		"another order": {
			func(w *world) { w.update(api.SubscriptionUpdateRequest{Ordered: new(true)}) }, wait,
		},
	} {
		w := newWorld(t, api.SubscriptionConfig{AckWaitMS: 30_000})
		w.append("a")
		storetest.Want(t, "first", w.fetch(1), "1/1 ")
		w.pass(wait)
		storetest.Want(t, "second", w.fetch(1), "1/2 ")
		c.do(w)
		w.d.fetch(&fetch{erasures: true})
		w.d.notices.next = &api.Erasure{Hash: api.StreamHash("a")}
		storetest.Want(t, "the wait after "+name, w.d.erasureDue(w.now).Sub(w.now), c.want)
		w.d.notices.next = &api.Erasure{Hash: api.StreamHash("b")}
		storetest.Want(t, "another stream after "+name, w.d.erasureServable(w.now), true)
	}
}

func TestAFetchPreparesItsSubscription(t *testing.T) {
	t.Parallel()
	f := follower{openLone(t, options{}), t}
	configOf := func(attempts int) *api.SubscriptionConfig {
		c := &api.SubscriptionConfig{MaxAttempts: attempts}
		if err := c.Complete(""); err != nil {
			t.Fatal(err)
		}
		return c
	}
	attempts := func() int {
		sub, _, err := f.Machine.Subscription("mail")
		if err != nil {
			t.Fatal(err)
		} else if sub == nil {
			return 0
		}
		return sub.Config.MaxAttempts
	}
	storetest.Want(t, "without events", f.next(Fetch{Config: configOf(3)}, 0), "")
	storetest.Want(t, "an empty store gets no subscription", attempts(), 0)

	appendTexts(t, f.store, "a", "x")
	appendTexts(t, f.store, "b", "x")
	f.erase("a")
	storetest.Want(t, "an erasure from before its time is skipped", f.next(Fetch{Config: configOf(3)}, time.Minute),
		"b;")
	f.next(Fetch{Config: configOf(4)}, 0)
	storetest.Want(t, "without Update", attempts(), 3)
	f.next(Fetch{Config: configOf(4), Update: true}, 0)
	storetest.Want(t, "with Update", attempts(), 4)
	appendTexts(t, f.store, "c", "x")
	_, err := replica.Await(func(done replica.Done) *api.Error {
		return f.FetchSubscription("mail", Fetch{Config: configOf(3), Update: true}, time.Now(), nil, done)
	})
	storetest.Want(t, "replaced settings must wait", err.Retryable(), true)
	storetest.Want(t, "and are not applied", attempts(), 4)
	storetest.Want(t, "new ones need not", f.next(Fetch{Config: configOf(5), Update: true}, time.Minute), "c;")

	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return f.DeleteSubscription("mail", api.SubscriptionDeleteRequest{}, done)
	})
	storetest.Want(t, "a follower that is older than its subscription may have had the stream",
		f.next(Fetch{Config: configOf(3), Since: time.Now().Add(-time.Hour)}, time.Minute), "erasure 1/1;")
}

func TestAnErasureWaitsForWhatOtherDeliveriesHaveLeft(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{AckWaitMS: 30_000})
	w.d.fetch(&fetch{erasures: true})
	ago := func(seconds time.Duration) time.Time { return w.now.Add(-seconds * time.Second) }
	for _, c := range []struct {
		others Survey
		erased time.Time
		want   bool
	}{
		{Survey{}, ago(0), true},
		{Survey{Held: true}, ago(60), false},
		{Survey{Forgotten: ago(29)}, ago(5), false},
		{Survey{Forgotten: ago(30)}, ago(5), true},
		{Survey{Forgotten: ago(5)}, ago(30), true}, // nothing was delivered after the erasure
	} {
		w.d.notices = notices{others: c.others, next: &api.Erasure{Time: c.erased}}
		storetest.Want(t, fmt.Sprint(c), w.d.erasureServable(w.now), c.want)
	}
}

func TestALateVerdictOnANoticeLeavesItsNextDeliveryInFlight(t *testing.T) {
	w := newWorld(t, api.SubscriptionConfig{AckWaitMS: 30_000})
	w.d.notices.next = &api.Erasure{Number: 1}
	deliver := func() []uint64 {
		w.d.fetch(&fetch{erasures: true, done: func([]api.DeliveredEvent, uint64, *api.Error) {}})
		w.d.serveErasure(w.now)
		return []uint64{w.d.notices.lease}
	}
	first := deliver()
	w.now = w.now.Add(30 * time.Second)
	second := deliver()
	storetest.Want(t, "the nack", w.d.nackErasure(w.now, &api.SubscriptionNackRequest{Erasure: 1, Leases: first}), 0)
	storetest.Want(t, "the ack", w.d.ackErasure(&api.SubscriptionAckRequest{Erasure: 1, Leases: first}), 1)
	storetest.Want(t, "the second one is due in", w.d.deadlines()[Held{Lease: second[0]}].Sub(w.now), 30*time.Second)
	w.d.leases.settle(HeldOf(second, nil))
	storetest.Want(t, "in flight after its verdict", len(w.d.deadlines()), 0)
}

func TestLostLeasesAreBounded(t *testing.T) {
	l, now := newLeases(), time.Now()
	var all []Held
	for range 2 * mostHeld {
		all = append(all, Held{Lease: l.next()})
		l.lose(all[len(all)-1], "s", now)
	}
	storetest.Want(t, "remembered", len(l.lost), mostHeld+1)
	l.settle(append(all, Held{}))
	storetest.Want(t, "those beyond the bound still count", len(l.lost), 1)
	l.expire(now)
	storetest.Want(t, "until their deadline", len(l.lost), 0)
}

func TestOrphans(t *testing.T) {
	var o Orphans
	from, soon := Origin{"orders", 2, "mail"}, time.Now().Add(time.Hour)
	has := func(what string, want bool) { t.Helper(); storetest.Want(t, what, o.Has(from, 0), want) }
	end := o.begin(from, 7)
	has("a delivery that runs", true)
	storetest.Want(t, "for that delivery itself", o.Has(from, 7), false)
	o.Settle(from, []Held{{8, 3}}) // before the delivery has ended
	end(map[Held]time.Time{{8, 1}: soon, {8, 2}: time.Now().Add(-time.Hour), {8, 3}: soon})
	has("after its end", true)
	storetest.Want(t, "a later incarnation", o.Has(Origin{"orders", 3, "mail"}, 0), true)
	storetest.Want(t, "an earlier one", o.Has(Origin{"orders", 1, "mail"}, 0), false)
	storetest.Want(t, "another subscription", o.Has(Origin{"orders", 2, "crm"}, 0), false)
	o.Settle(from, []Held{{9, 1}})
	has("after the acknowledgement of another delivery", true)
	o.Settle(from, []Held{{8, 1}})
	has("after its own", false)
	o.begin(from, 20)(nil)
	storetest.Want(t, "subscriptions that are remembered", len(o.of), 0)
}

// surveyed is a node whose surveys find no other delivery.
type surveyed struct{ pushed }

func (*surveyed) Memory(string) Memory {
	return Memory{Survey: func(context.Context, Origin, uint64) Survey { return Survey{} }}
}

func TestAnErasureComesAlthoughEachFetchFindsAnEvent(t *testing.T) {
	t.Parallel()
	f := follower{openLone(t, options{Push: new(surveyed)}), t}
	createSubscription(t, f.store, api.SubscriptionConfig{AckWaitMS: 600_000})
	appendTexts(t, f.store, "a", "x")
	f.gets("a;")
	f.ack(api.SubscriptionAckRequest{Positions: []uint64{1}})
	f.erase("a")
	for range 500 {
		appendTexts(t, f.store, "b", "x")
		if f.next(Fetch{}, time.Minute) == "erasure 1/1;" {
			return
		}
	}
	t.Error("the erasure has not come")
}
