package delivery

import (
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// Many consumers, writers, and a client that deletes and creates another subscription: every request is
// answered once, and every event is acknowledged once.
func TestConsumersShareAStore(t *testing.T) {
	s := openLone(t, options{})
	var a storetest.Answers
	config := api.SubscriptionConfig{MaxInFlight: 20}
	if err := config.Complete(""); err != nil {
		t.Fatal(err)
	}
	create := func(name string) *api.Error {
		_, err := storetest.Ask[api.SubscriptionCreateResponse](&a, func(done replica.Done) *api.Error {
			return s.CreateSubscription(name, config, done)
		})
		return err
	}
	if err := create("work"); err != nil {
		t.Fatal(err)
	}
	const events = 400
	var acked atomic.Int64
	var wg sync.WaitGroup
	for w := range 4 {
		wg.Go(func() {
			for i := range events / 4 {
				if _, err := s.Append(&replica.Append{
					Stream:   fmt.Sprint("s", w),
					Expected: api.ExpectAny,
					Events:   []api.NewEvent{{Type: "T", ID: fmt.Sprintf("%d-%d", w, i)}},
				}); err != nil {
					t.Error(err)
				}
			}
		})
	}
	for i := range 8 {
		wg.Go(func() {
			for acked.Load() < events {
				page, err := storetest.Ask[api.SubscriptionFetchResponse](&a, func(done replica.Done) *api.Error {
					return s.FetchSubscription("work", fetchOf(5),
						time.Now().Add(20*time.Millisecond), nil, done)
				})
				if err != nil {
					t.Error(err)
					return
				}
				for n, e := range page.Events {
					if i == 0 && n == 0 && e.Attempt == 1 { // one consumer rejects an event on its first attempt
						_, err = storetest.Ask[api.SubscriptionAckResponse](&a, func(done replica.Done) *api.Error {
							return s.NackSubscription("work",
								api.SubscriptionNackRequest{Positions: []uint64{e.Position}, DelayMS: 1}, done)
						})
					} else {
						var res *api.SubscriptionAckResponse
						if res, err = storetest.Ask[api.SubscriptionAckResponse](&a, func(
							done replica.Done,
						) *api.Error {
							return s.AckSubscription("work",
								api.SubscriptionAckRequest{Positions: []uint64{e.Position}}, done)
						}); err == nil {
							acked.Add(int64(res.Done))
						}
					}
					if err != nil {
						t.Error(err)
					}
				}
			}
		})
	}
	wg.Go(func() {
		for acked.Load() < events {
			if err := create("other"); err != nil {
				t.Error(err)
			}
			if _, err := storetest.Ask[api.SubscriptionFetchResponse](&a, func(done replica.Done) *api.Error {
				return s.FetchSubscription("other", fetchOf(5), time.Now(), nil, done)
			}); err != nil {
				t.Error(err)
			}
			if _, err := storetest.Ask[api.SubscriptionDeleteResponse](&a, func(done replica.Done) *api.Error {
				return s.DeleteSubscription("other", api.SubscriptionDeleteRequest{}, done)
			}); err != nil {
				t.Error(err)
			}
		}
	})
	wg.Wait()
	info, err := s.Subscription(t.Context(), "work", api.ReadOptions{})
	if err != nil || info.Acked != events || info.Cursor != events || info.Lag != 0 || *info.InFlight != 0 {
		t.Errorf("at the end: %v %+v", err, info)
	}
	// A fetch that waits when the store closes is answered as well.
	waits := make(chan *api.Error, 1)
	if err := s.FetchSubscription("work", Fetch{}, time.Now().Add(time.Hour), nil,
		func(_ any, err *api.Error) { waits <- err }); err != nil {
		t.Fatal(err)
	}
	s.close()
	if err := <-waits; !errors.Is(err, api.ErrNotLeader) {
		t.Errorf("the fetch that waited: %v", err)
	}
	if asked, answered := a.Asked.Load(), a.Answered.Load(); asked != answered {
		t.Errorf("%d requests, %d answers", asked, answered)
	}
}

// pushed is a Pusher with or without a listener.
type pushed struct {
	listens atomic.Bool
	asked   chan struct{} // signals each check for a listening client
	events  chan api.DeliveredEvent
}

func (p *pushed) Wanted(string, string) bool {
	select {
	case p.asked <- struct{}{}:
	default:
	}
	return p.listens.Load()
}

func (*pushed) Memory(string) Memory { return Memory{} }

func (p *pushed) Push(_ *replica.Replica, _ string, _ uint64, _ *api.SubscriptionConfig, e *api.DeliveredEvent) error {
	p.events <- *e
	return nil
}

// While no client listens, nothing is pushed and so nothing fails, and the store can be idle.
func TestPushWaitsForSomebody(t *testing.T) {
	t.Parallel()
	p := &pushed{events: make(chan api.DeliveredEvent, 10), asked: make(chan struct{})}
	s := openLone(t, options{Push: p})
	var a storetest.Answers
	config := api.SubscriptionConfig{DeliverSubject: "out", AckWaitMS: 1, MaxAttempts: 1}
	if err := config.Complete(""); err != nil {
		t.Fatal(err)
	}
	if _, err := storetest.Ask[api.SubscriptionCreateResponse](&a, func(done replica.Done) *api.Error {
		return s.CreateSubscription("work", config, done)
	}); err != nil {
		t.Fatal(err)
	}
	if _, err := s.Append(&replica.Append{
		Stream: "s", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T"}},
	}); err != nil {
		t.Fatal(err)
	}
	if err := s.Machine.Flush(); err != nil { // or a later flush would count as use of the file
		t.Fatal(err)
	}
	uses := s.Machine.Uses()
	for range 4 { // several checks later, nothing has happened
		<-p.asked
	}
	if len(p.events) > 0 {
		t.Error("an event was pushed to nobody")
	}
	if now := s.Machine.Uses(); now != uses {
		t.Errorf("the state file was used %d times while nobody listened", now-uses)
	}
	p.listens.Store(true)
	if e := <-p.events; e.Position != 1 || e.Attempt != 1 {
		t.Errorf("pushed: %+v", e)
	}
}

// lateLook pauses the next worker of a subscription after it has looked the subscription up and before it
// acts on the result, until the test calls proceed.
func lateLook(s *store) (looked <-chan struct{}, proceed func()) {
	x, is, on := &s.dispatcher, make(chan struct{}), make(chan struct{})
	var once sync.Once
	x.mu.Lock()
	x.looked = func() {
		once.Do(func() {
			close(is)
			<-on
		})
	}
	x.mu.Unlock()
	return is, func() { close(on) }
}

// A worker that found no subscription refuses the requests that arrived before its lookup. A later request
// may follow the reply to a create, and must find the subscription.
func TestRequestBehindACreateFindsTheSubscription(t *testing.T) {
	s := openLone(t, options{})
	looked, proceed := lateLook(s)
	results := make(chan *api.Error, 2)
	fetch := func() {
		if err := s.FetchSubscription("mail", fetchOf(1), time.Now(), nil,
			func(_ any, err *api.Error) { results <- err }); err != nil {
			t.Fatal(err)
		}
	}
	fetch()
	<-looked
	createSubscription(t, s, api.SubscriptionConfig{})
	fetch()
	proceed()
	if err := <-results; !errors.Is(err, api.ErrSubscriptionNotFound) {
		t.Errorf("the fetch before the create: %v", err)
	}
	if err := <-results; err != nil {
		t.Errorf("the fetch behind the create: %v", err)
	}
}

// A late lookup must not affect a push subscription either. No client asks for its events, so the signal that
// starts it must not be lost. Here the worker was started by a late acknowledgement for a deleted
// subscription of the same name.
func TestPushBeginsBehindACreate(t *testing.T) {
	p := &pushed{events: make(chan api.DeliveredEvent, 10)}
	p.listens.Store(true)
	s := openLone(t, options{Push: p})
	if err := appendTo(s, "a", "", 1); err != nil {
		t.Fatal(err)
	}
	looked, proceed := lateLook(s)
	if err := s.AckSubscription("mail", api.SubscriptionAckRequest{Positions: []uint64{1}},
		func(any, *api.Error) {}); err != nil {
		t.Fatal(err)
	}
	<-looked
	createSubscription(t, s, api.SubscriptionConfig{DeliverSubject: "mail", Ack: api.AckNone})
	proceed()
	select {
	case <-p.events:
	case <-time.After(time.Minute):
		t.Error("somebody listens, and nothing is pushed")
	}
}

// A worker may also do its lookup just before a restore ends. The restored push subscription must still begin.
func TestPushBeginsBehindARestore(t *testing.T) {
	from := openLone(t, options{})
	if err := appendTo(from, "a", "", 1); err != nil {
		t.Fatal(err)
	}
	createSubscription(t, from, api.SubscriptionConfig{DeliverSubject: "mail", Ack: api.AckNone})
	events, err := from.BackupEvents(t.Context(), api.BackupRequest{})
	if err != nil {
		t.Fatal(err)
	}
	keys, err := from.BackupKeys(t.Context(), api.BackupKeysRequest{})
	if err != nil {
		t.Fatal(err)
	}
	end := api.RestoreRequest{Step: api.RestoreEnd, Events: 1, Keys: keys.Keys}
	var d api.Digester
	list, derr := api.DecodeBackupEvents(events.Page)
	_, pairs, kerr := api.DecodeBackupKeys(keys.Page)
	if derr != nil || kerr != nil || len(list) != 1 {
		t.Fatal(derr, kerr, list)
	}
	end.EventsDigest = d.Event(end.EventsDigest, &list[0])
	for i := range pairs {
		end.KeysDigest = d.Key(end.KeysDigest, &pairs[i])
	}

	p := &pushed{events: make(chan api.DeliveredEvent, 10)}
	p.listens.Store(true)
	s := openLone(t, options{Push: p})
	var a storetest.Answers
	step := func(r api.RestoreRequest) {
		t.Helper()
		r.Restore = "r"
		if _, err := storetest.Ask[api.RestoreResponse](&a, func(done replica.Done) *api.Error {
			return s.Restore(r, done)
		}); err != nil {
			t.Fatal(r.Step, err)
		}
	}
	looked, proceed := lateLook(s)
	step(api.RestoreRequest{Step: api.RestoreBegin})
	if err := s.AckSubscription("mail", api.SubscriptionAckRequest{Positions: []uint64{1}},
		func(any, *api.Error) {}); err != nil {
		t.Fatal(err)
	}
	<-looked
	w, _ := s.dispatcher.find("mail")
	step(api.RestoreRequest{Step: api.RestoreEvents, Page: events.Page})
	step(api.RestoreRequest{Step: api.RestoreKeys, Page: keys.Page})
	step(end)
	for told := 0; told == 0; runtime.Gosched() { // wait until the worker's inbox has the start signal
		w.mu.Lock()
		told = len(w.inbox)
		w.mu.Unlock()
	}
	proceed()
	select {
	case <-p.events:
	case <-time.After(time.Minute):
		t.Error("somebody listens, and nothing is pushed")
	}
}

// An acknowledgement that identifies its subscription has no effect on another subscription of the same name.
func TestAckNamesItsSubscription(t *testing.T) {
	s := openLone(t, options{})
	var a storetest.Answers
	for range 3 {
		if err := appendTo(s, "a", "", 1); err != nil {
			t.Fatal(err)
		}
	}
	created := createSubscription(t, s, api.SubscriptionConfig{})
	old, err := fetchAll(s)
	if err != nil || len(old.Events) != 3 || old.ID != created.ID || old.ID == 0 {
		t.Fatalf("%+v of %d, %v", old, created.ID, err)
	}
	if _, err := storetest.Ask[api.SubscriptionDeleteResponse](&a, func(done replica.Done) *api.Error {
		return s.DeleteSubscription("mail", api.SubscriptionDeleteRequest{}, done)
	}); err != nil {
		t.Fatal(err)
	}
	createSubscription(t, s, api.SubscriptionConfig{})
	ack := func(id uint64) (*api.SubscriptionAckResponse, *api.Error) {
		return storetest.Ask[api.SubscriptionAckResponse](&a, func(done replica.Done) *api.Error {
			return s.AckSubscription("mail", api.SubscriptionAckRequest{ID: id, Positions: []uint64{2}}, done)
		})
	}
	if res, err := ack(old.ID); !errors.Is(err, api.ErrSubscriptionNotFound) {
		t.Errorf("the ack meant for the deleted one, before anything is delivered: %+v, %v", res, err)
	}
	fresh, err := fetchAll(s)
	if err != nil || len(fresh.Events) != 3 {
		t.Fatalf("the new one delivers %+v, %v", fresh, err)
	}
	if res, err := ack(old.ID); !errors.Is(err, api.ErrSubscriptionNotFound) {
		t.Errorf("the ack meant for the deleted one, of what is in flight: %+v, %v", res, err)
	}
	if res, err := storetest.Ask[api.SubscriptionAckResponse](&a, func(done replica.Done) *api.Error {
		return s.NackSubscription("mail",
			api.SubscriptionNackRequest{ID: old.ID, Positions: []uint64{1}, Park: true}, done)
	}); !errors.Is(err, api.ErrSubscriptionNotFound) {
		t.Errorf("a nack meant for the deleted one: %+v, %v", res, err)
	}
	if res, err := ack(fresh.ID); err != nil || res.Done != 1 {
		t.Errorf("the ack meant for the new one: %+v, %v", res, err)
	}
}

// The consumer has had an event and an erasure that the store has lost, and others have their numbers.
func TestAnAckFromAFetchCountsOnlyForWhatWasDelivered(t *testing.T) {
	s := openLone(t, options{})
	id := createSubscription(t, s, api.SubscriptionConfig{}).ID
	f := follower{s, t}
	f.gets("")
	appendTexts(t, s, "a", "x")
	appendTexts(t, s, "b", "x")
	f.erase("a")
	s.dispatcher.extendReach("another", reach{position: 2, erasure: 1})
	ack := func(r api.SubscriptionAckRequest) int {
		r.ID = id
		res, err := replica.Await(func(done replica.Done) *api.Error { return s.AckSubscription("mail", r, done) })
		if err != nil {
			t.Fatal(err)
		}
		return res.(*api.SubscriptionAckResponse).Done
	}
	for _, c := range []struct {
		ack  api.SubscriptionAckRequest
		gets string
	}{
		{api.SubscriptionAckRequest{Erasure: 1}, "erasure 1/1;"},
		{api.SubscriptionAckRequest{Positions: []uint64{2}}, "b;"},
	} {
		storetest.Want(t, "the early ack", ack(c.ack), 0)
		f.gets(c.gets)
		storetest.Want(t, "the ack", ack(c.ack), 1)
	}
	appendTexts(t, s, "c", "x")
	s.dispatcher.restored()
	storetest.Want(t, "after a restore", ack(api.SubscriptionAckRequest{Positions: []uint64{3}}), 1)
}

// An acknowledgement whose change is in the log when the term ends is answered with the outcome of that
// change, not with an error that says that nothing was written.
func TestAckUnderWayIsAnsweredWithItsOutcome(t *testing.T) {
	for _, r := range []struct {
		name      string
		told      error
		want      *api.Error
		wantAcked uint64
	}{
		{"committed", nil, nil, 1},
		{"unknown", raftnode.ErrOutcomeUnknown, api.ErrOutcomeUnknown, 1}, // here it was written
	} {
		t.Run(r.name, func(t *testing.T) {
			s := openLone(t, options{})
			if err := appendTo(s, "a", "", 1); err != nil {
				t.Fatal(err)
			}
			createSubscription(t, s, api.SubscriptionConfig{})
			if _, err := fetchAll(s); err != nil {
				t.Fatal(err)
			}
			known, proposed := make(chan error), make(chan struct{})
			s.dispatcher.submit = func(c fsm.Change, done replica.Done) { // the test decides when the outcome is known
				s.Submit(c, func(value any, err *api.Error) {
					if told := <-known; told != nil {
						value, err = nil, s.APIError(told)
					}
					done(value, err)
				})
				close(proposed)
			}
			answer := make(chan *api.Error, 1)
			if err := s.AckSubscription("mail", api.SubscriptionAckRequest{Positions: []uint64{1}},
				func(_ any, err *api.Error) { answer <- err }); err != nil {
				t.Fatal(err)
			}
			<-proposed
			s.dispatcher.close() // the term ends
			select {
			case err := <-answer:
				t.Fatalf("answered before anything is known: %v", err)
			default:
			}
			known <- r.told
			if err := <-answer; (err != nil || r.want != nil) && !errors.Is(err, r.want) {
				t.Errorf("answered %v, want %v", err, r.want)
			}
			if sub, _, err := s.Machine.Subscription("mail"); err != nil || sub.Acked != r.wantAcked {
				t.Errorf("%+v, %v", sub, err)
			}
		})
	}
}
