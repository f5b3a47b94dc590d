package feed

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/sink"
)

// troubles wraps the work on a pattern, and adds the stores that are stuck in the feed's own code.
type troubles struct {
	sink.Across
	monitor *sink.Monitor

	mu     sync.Mutex // guards stores; the monitor is not called while it is held
	stores map[string]trouble
}

type trouble struct {
	client.StuckStore
	position uint64    // position of the event whose success clears the error; 0 for any event
	until    time.Time // when the error expires unless it recurs; zero for never
}

func newTroubles(source sink.Across, m *sink.Monitor) *troubles {
	return &troubles{Across: source, monitor: m, stores: map[string]trouble{}}
}

// note marks the store as stuck.
func (t *troubles) note(store string, why error, position uint64, until time.Time) {
	t.mu.Lock()
	was, known := t.stores[store]
	if !known {
		was.Since = time.Now()
	}
	t.stores[store] = trouble{client.StuckStore{Store: store, Since: was.Since, Err: why}, position, until}
	t.mu.Unlock()
	if !known {
		t.monitor.OnStuck(store, why)
	}
}

// succeeded clears the store's error, unless that error concerns an event at another position.
func (t *troubles) succeeded(store string, position uint64) {
	t.mu.Lock()
	was, ends := t.stores[store]
	ends = ends && (was.position == position || was.position == 0 || position == 0)
	if ends {
		delete(t.stores, store)
	}
	t.mu.Unlock()
	if ends {
		t.monitor.OnStuck(store, nil)
	}
}

// expire forgets errors that have not recurred: another process may have done the work, or the store may have
// been deleted.
func (t *troubles) expire(now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.stores, func(_ string, s trouble) bool { return !s.until.IsZero() && s.until.Before(now) })
}

func (t *troubles) Status() client.AcrossStatus {
	s := t.Across.Status()
	var others []client.StuckStore
	if s.Stuck > 0 && t.count() > 0 {
		others = t.Across.Stuck()
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s.Stuck += len(t.stores)
	for _, other := range others {
		if _, both := t.stores[other.Store]; both {
			s.Stuck--
		}
	}
	return s
}

func (t *troubles) count() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.stores)
}

func (t *troubles) Stuck() []client.StuckStore {
	list := t.Across.Stuck()
	t.mu.Lock()
	for _, s := range t.stores {
		list = append(list, s.StuckStore)
	}
	t.mu.Unlock()
	slices.SortStableFunc(list, func(a, b client.StuckStore) int { return strings.Compare(a.Store, b.Store) })
	return slices.CompactFunc(list, func(a, b client.StuckStore) bool { return a.Store == b.Store })
}
