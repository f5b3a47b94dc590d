package stores

import (
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// waitingRead begins a read with a long wait, and returns after the read's first check for events. wait
// returns the read's answer.
func waitingRead(
	t *testing.T, s *Store, read func() (*api.ReadResponse, *api.Error),
) (wait func() (*api.ReadResponse, *api.Error)) {
	t.Helper()
	type answer struct {
		res *api.ReadResponse
		err *api.Error
	}
	answers := make(chan answer, 1)
	uses := s.Machine.Uses()
	go func() { // ends with the read
		res, err := read()
		answers <- answer{res, err}
	}()
	for s.Machine.Uses() == uses {
		runtime.Gosched()
	}
	return func() (*api.ReadResponse, *api.Error) {
		t.Helper()
		select {
		case a := <-answers:
			return a.res, a.err
		case <-time.After(time.Minute):
			t.Fatal("the read waits on")
			return nil, nil
		}
	}
}

// When the node stops, waiting reads are answered with the events that exist, and later reads do not wait.
func TestEndWaitsEndsReads(t *testing.T) {
	_, s := openLone(t, Config{})
	all := func() (*api.ReadResponse, *api.Error) {
		return s.ReadAll(t.Context(), api.ReadAllRequest{WaitMS: api.MaxWait})
	}
	stream := func() (*api.ReadResponse, *api.Error) {
		return s.ReadStream(t.Context(), "a", api.ReadStreamRequest{WaitMS: api.MaxWait})
	}
	first, second := waitingRead(t, s, all), waitingRead(t, s, stream)
	createSubscription(t, s, api.SubscriptionConfig{})
	s.EndWaits()
	for what, wait := range map[string]func() (*api.ReadResponse, *api.Error){
		"one that waited": first, "one that comes": waitingRead(t, s, all),
	} {
		if res, err := wait(); err != nil || len(res.Events) > 0 || !res.End {
			t.Errorf("%s: %+v, %v", what, res, err)
		}
	}
	if _, err := second(); !errors.Is(err, api.ErrStreamNotFound) {
		t.Errorf("of a stream that does not exist: %v", err)
	}
	var a storetest.Answers
	if res, err := storetest.Ask[api.SubscriptionFetchResponse](&a, func(done replica.Done) *api.Error {
		return s.FetchSubscription("mail", delivery.Fetch{}, time.Now().Add(time.Hour), nil, done)
	}); err != nil || len(res.Events) > 0 {
		t.Errorf("a fetch that comes: %+v, %v", res, err)
	}
	s.EndWaits()
}

// Reads of a store that is closed on this node get that error at once, even waiting reads. Reads of a dropped
// store get the error that it does not exist.
func TestReadsOfAStoreThatCloses(t *testing.T) {
	for _, r := range []struct {
		name  string
		close func(*Manager, *Store) error
		want  *api.Error
	}{
		{"dropped", func(m *Manager, s *Store) error { m.Follow(nil, []string{s.Name()}); return nil },
			api.ErrStoreNotFound},
		{"the node stops", func(m *Manager, _ *Store) error { return m.Close() }, api.ErrShuttingDown},
	} {
		t.Run(r.name, func(t *testing.T) {
			m, s := openLone(t, Config{})
			read := func(c string, wait int) (*api.ReadResponse, *api.Error) {
				return s.ReadAll(t.Context(),
					api.ReadAllRequest{WaitMS: wait, Consistency: c})
			}
			waited := waitingRead(t, s, func() (*api.ReadResponse, *api.Error) {
				return read(api.Linearizable, api.MaxWait)
			})
			if err := r.close(m, s); err != nil {
				t.Fatal(err)
			}
			if _, err := waited(); !errors.Is(err, r.want) {
				t.Errorf("one that waited: %v", err)
			}
			for _, c := range []string{api.Linearizable, api.Local} {
				if _, err := read(c, 0); !errors.Is(err, r.want) {
					t.Errorf("one that comes, %s: %v", c, err)
				}
			}
			if _, err := s.Info(t.Context(),
				api.InfoRequest{Consistency: api.Local}); !errors.Is(err, r.want) {
				t.Errorf("info: %v", err)
			}
		})
	}
}

// The node's configuration waits for a deleted store to close, so that must not wait for minutes of its work.
func TestADeletedStoreLeavesItsWork(t *testing.T) {
	const large = 60
	m, s := openLone(t, Config{})
	for range large {
		if err := appendTo(s, "large", "", api.MaxEventData); err != nil {
			t.Fatal(err)
		}
	}
	readsAll := []api.Condition{{Query: &api.Query{Items: []api.QueryItem{
		{Types: []string{"T"}, StreamPrefixes: []string{"other"}},
	}}}}
	appends := make([]*replica.Append, 20*api.MaxAppends)
	for i := range appends {
		appends[i] = &replica.Append{
			Stream: "small", Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "U"}}, Conditions: readsAll,
		}
	}
	answers, uses := make(chan *api.Error, len(appends)), s.Machine.Uses()
	if err := s.BeginAll(appends, func(_ int, _ any, err *api.Error) { answers <- err }); err != nil {
		t.Fatal(err)
	}
	if !storetest.ComesTrue(t, func() bool { return s.Machine.Uses() > uses }) {
		t.Fatal("applying does not begin")
	}
	m.Follow(nil, []string{s.Name()})
	if _, err := s.Machine.Snapshot(); err == nil {
		t.Error("the replica has not stopped applying")
	}
	written := uint64(large)
	for range appends {
		if <-answers == nil {
			written++
		}
	}
	storetest.Want(t, "the last position", s.Machine.LastPosition(), written)
}
