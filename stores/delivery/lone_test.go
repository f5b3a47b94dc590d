package delivery

import (
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// store is a replica with its subscriptions.
type store struct {
	*replica.Replica
	*Service
	host  *replica.Host
	close func() // may be called again
}

// options are the parts of a store's environment that a test can set.
type options struct {
	Now  func() time.Time
	Push Pusher
}

// openLone opens the only replica of the store orders, and returns once it delivers events.
func openLone(t *testing.T, o options) *store {
	t.Helper()
	nodes, ids := storetest.Nodes(t, 1)
	s := &store{host: replica.NewHost(nodes[0].Node, func() (free, total uint64) { return 0, 0 }, 0)}
	s.host.OnFatal = func(err error) { t.Error(err) }
	if o.Now != nil {
		s.host.Now, s.host.Stamp = o.Now, o.Now
	}
	s.Replica = replica.New(s.host, replica.Config{
		Spec: replica.Spec{Name: "orders", ID: 1, Incarnation: 1, Members: ids},
		Dir:  nodes[0].Dir, OnErasure: func() {}, OnLeadership: func(l raftnode.Leadership) { s.Leads(l) },
		OnGone: func() { s.SweepGone() }, OnRestored: func() { s.Restored() },
	})
	s.Service = New(s.Replica, o.Push, &s.host.Times.Fetches, nil)
	if err := s.Open(); err != nil {
		t.Fatal(err)
	}
	s.close = sync.OnceFunc(func() {
		err := s.StopWrites()
		s.Service.Close()
		if err := errors.Join(err, s.Replica.Close(true)); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(s.close)
	if !storetest.ComesTrue(t, s.Delivers) {
		t.Fatal("the replica does not lead")
	}
	return s
}

// appendTo appends an event with the given number of data bytes; id may be empty.
func appendTo(s *store, stream, id string, bytes int) *api.Error {
	_, err := s.Append(&replica.Append{Stream: stream, Expected: api.ExpectAny, Events: []api.NewEvent{{
		ID: id, Type: "T", DataBase64: make([]byte, bytes),
	}}})
	return err
}

func setMetadata(t *testing.T, s *store, stream string, r api.StreamMetadataRequest) {
	t.Helper()
	done := make(chan *api.Error, 1)
	if err := s.PutStreamMetadata(stream, r, func(_ any, err *api.Error) { done <- err }); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func appendTexts(t *testing.T, s *store, stream string, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if _, err := s.Append(&replica.Append{
			Stream: stream, Expected: api.ExpectAny, Events: []api.NewEvent{{Type: "T", DataBase64: []byte(text)}},
		}); err != nil {
			t.Fatal(err)
		}
	}
}

// createSubscription creates the subscription mail.
func createSubscription(t *testing.T, s *store, config api.SubscriptionConfig) *api.SubscriptionCreateResponse {
	t.Helper()
	if err := config.Complete(""); err != nil {
		t.Fatal(err)
	}
	var a storetest.Answers
	res, err := storetest.Ask[api.SubscriptionCreateResponse](&a, func(done replica.Done) *api.Error {
		return s.CreateSubscription("mail", config, done)
	})
	if err != nil || !res.Created {
		t.Fatalf("create: %+v, %v", res, err)
	}
	return res
}

// fetchAll fetches events without waiting.
func fetchAll(s *store) (*api.SubscriptionFetchResponse, *api.Error) {
	var a storetest.Answers
	return storetest.Ask[api.SubscriptionFetchResponse](&a, func(done replica.Done) *api.Error {
		return s.FetchSubscription("mail", fetchOf(10), time.Now(), nil, done)
	})
}

func fetchOf(limit int) Fetch {
	return Fetch{Limit: limit}
}
