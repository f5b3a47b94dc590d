package stores

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// appendTo appends an event with the given number of data bytes; id may be empty.
func appendTo(s *Store, stream, id string, bytes int) *api.Error {
	_, err := s.Append(&replica.Append{Stream: stream, Expected: api.ExpectAny, Events: []api.NewEvent{{
		ID: id, Type: "T", DataBase64: make([]byte, bytes),
	}}})
	return err
}

func setMetadata(t *testing.T, s *Store, stream string, r api.StreamMetadataRequest) {
	t.Helper()
	done := make(chan *api.Error, 1)
	if err := s.PutStreamMetadata(stream, r, func(_ any, err *api.Error) { done <- err }); err != nil {
		t.Fatal(err)
	}
	if err := <-done; err != nil {
		t.Fatal(err)
	}
}

func appendTexts(t *testing.T, s *Store, stream string, texts ...string) {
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
func createSubscription(t *testing.T, s *Store, config api.SubscriptionConfig) *api.SubscriptionCreateResponse {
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

// fetchAll fetches the available events without waiting.
func fetchAll(s *Store) (*api.SubscriptionFetchResponse, *api.Error) {
	var a storetest.Answers
	return storetest.Ask[api.SubscriptionFetchResponse](&a, func(done replica.Done) *api.Error {
		return s.FetchSubscription("mail", fetchOf(10), time.Now(), nil, done)
	})
}

// pushed is a fake push consumer that wants events only while listens is set.
type pushed struct {
	listens atomic.Bool
	events  chan api.DeliveredEvent
}

func (p *pushed) Wanted(string, string) bool  { return p.listens.Load() }
func (*pushed) Memory(string) delivery.Memory { return delivery.Memory{} }

func (p *pushed) Push(_ *replica.Replica, _ string, _ uint64, _ *api.SubscriptionConfig, e *api.DeliveredEvent) error {
	p.events <- *e
	return nil
}

func dirOf(m *Manager, spec replica.Spec) string { return m.folders.of(spec.Group()) }

// slotOf returns a copy of the store's slot.
func slotOf(m *Manager, name string) slot {
	m.mu.Lock()
	defer m.mu.Unlock()
	return *m.slots[name]
}

// hurry makes the store's pending step due at once.
func hurry(m *Manager, name string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if sl := m.slots[name]; sl.queued > 0 {
		m.queue.remove(sl)
		m.queue.put(sl, 0)
		m.look()
	}
}

// holdBack keeps steps of the class from starting until release is called.
func holdBack(m *Manager, cl class) (release func()) {
	add := func(n int) {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.queue.running[cl] += n
		m.look()
	}
	add(m.queue.bounds[cl].atOnce)
	return sync.OnceFunc(func() { add(-m.queue.bounds[cl].atOnce) })
}

func fetchOf(limit int) delivery.Fetch {
	return delivery.Fetch{Limit: limit}
}
