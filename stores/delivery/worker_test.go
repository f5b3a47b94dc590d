package delivery

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/replica"
)

// ackUnderWay sets up an acknowledgement that is still in flight when its delivery ends in the middle of the
// term, as happens when a round of the read index takes too long. The next worker of the subscription waits
// for that acknowledgement. answer receives the acknowledgement's result, told receives the next worker's
// result for a request, and proceed lets the acknowledgement's entry be proposed.
func ackUnderWay(t *testing.T) (s *store, answer, told <-chan *api.Error, proceed func()) {
	t.Helper()
	s = openLone(t, options{})
	if err := appendTo(s, "a", "", 1); err != nil {
		t.Fatal(err)
	}
	createSubscription(t, s, api.SubscriptionConfig{})
	if first, err := fetchAll(s); err != nil || len(first.Events) != 1 {
		t.Fatal(first, err)
	}
	x, on, proposed, waits := &s.dispatcher, make(chan struct{}), make(chan struct{}), make(chan struct{})
	proceed = sync.OnceFunc(func() { close(on) })
	t.Cleanup(proceed) // runs before the store's Close, which would wait for the held entry
	toldProposed, toldWaits := sync.OnceFunc(func() { close(proposed) }), sync.OnceFunc(func() { close(waits) })
	x.submit = func(c fsm.Change, done replica.Done) { // as if it waited for a disk or for followers
		toldProposed()
		go func() { // ends with proceed
			<-on
			s.Submit(c, done)
		}()
	}
	answers, next := make(chan *api.Error, 1), make(chan *api.Error, 1)
	if err := s.AckSubscription("mail", api.SubscriptionAckRequest{Positions: []uint64{1}},
		func(_ any, err *api.Error) { answers <- err }); err != nil {
		t.Fatal(err)
	}
	<-proposed
	x.mu.Lock()
	x.waits = toldWaits
	x.mu.Unlock()
	old, _ := x.find("mail")
	ended := make(chan struct{})
	old.enqueue(message{
		do: func(*delivery, time.Time) *api.Error { return old.gone() }, fail: func(*api.Error) { close(ended) },
	})
	<-ended
	tell := message{
		do:   func(d *delivery, _ time.Time) *api.Error { next <- nil; return nil },
		fail: func(err *api.Error) { next <- err },
	}
	// Any message for the subscription would do, such as another ack or the restart of a push.
	if err := x.send("mail", tell); err != nil {
		t.Fatal(err)
	}
	select {
	case <-waits:
	case err := <-next:
		t.Fatalf("the next consumer does not wait: %v", err)
	}
	return s, answers, next, proceed
}

// A worker does not look its subscription up until the outcome of the previous worker's change is known.
// Otherwise the events that the change acknowledges would be delivered again.
func TestAWorkerWaitsForTheChangeOfTheOneBefore(t *testing.T) {
	s, answer, told, proceed := ackUnderWay(t)
	proceed()
	if err := <-answer; err != nil {
		t.Fatalf("the ack: %v", err)
	}
	if err := <-told; err != nil {
		t.Errorf("the next consumer: %v", err)
	}
	if again, err := fetchAll(s); err != nil || len(again.Events) > 0 {
		t.Errorf("delivered after the ack was committed and answered: %+v, %v", again, err)
	}
}

// A fetch has written nothing, so it does not get the error of a change that the end of the term has cut off.
func TestAFetchIsNotToldOfALostChange(t *testing.T) {
	s := openLone(t, options{})
	if err := appendTo(s, "a", "", 1); err != nil {
		t.Fatal(err)
	}
	createSubscription(t, s, api.SubscriptionConfig{})
	if first, err := fetchAll(s); err != nil || len(first.Events) != 1 {
		t.Fatal(first, err)
	}
	s.dispatcher.submit = func(_ fsm.Change, done replica.Done) { done(nil, api.ErrOutcomeUnknown) }
	fetch, ack := make(chan *api.Error, 1), make(chan *api.Error, 1)
	if err := s.FetchSubscription("mail", fetchOf(1), time.Now().Add(time.Hour), nil,
		func(_ any, err *api.Error) { fetch <- err }); err != nil {
		t.Fatal(err)
	}
	if err := s.AckSubscription("mail", api.SubscriptionAckRequest{Positions: []uint64{1}},
		func(_ any, err *api.Error) { ack <- err }); err != nil {
		t.Fatal(err)
	}
	if fetch, ack := <-fetch, <-ack; !errors.Is(fetch, api.ErrNotLeader) || !errors.Is(ack, api.ErrOutcomeUnknown) {
		t.Errorf("the fetch gets %v, and the ack %v", fetch, ack)
	}
}

// A worker does not wait beyond the end of the term, and a worker whose term is over submits nothing to the store.
func TestAWorkerWaitsNoLongerThanTheTerm(t *testing.T) {
	s, answer, told, proceed := ackUnderWay(t)
	x := &s.dispatcher
	w, _ := x.find("mail")
	x.leads(raftnode.Leadership{})
	if err := <-told; !errors.Is(err, api.ErrNotLeader) {
		t.Errorf("the next consumer: %v", err)
	}
	if x.proposes(w, nil) {
		t.Error("it gives changes to the store that the consumers of the next term do not know of")
	}
	proceed()
	if err := <-answer; err != nil {
		t.Errorf("the ack: %v", err)
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.underway) > 0 {
		t.Errorf("under way: %v", x.underway)
	}
}
