package delivery

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/quorate/quorate/api"
)

// TestDeliveryModel applies random operations to a subscription, and checks the deliveries against the invariants.
func TestDeliveryModel(t *testing.T) {
	t.Parallel()
	dir, runs := t.TempDir(), 0
	rapid.Check(t, func(rt *rapid.T) {
		runs++
		w := openWorld(t, filepath.Join(dir, fmt.Sprint(runs)))
		w.t = rt
		defer w.machine.Close()
		config := api.SubscriptionConfig{
			MaxInFlight: rapid.IntRange(1, 6).Draw(rt, "in flight"),
			MaxAttempts: rapid.SampledFrom([]int{-1, 1, 3}).Draw(rt, "attempts"), AckWaitMS: 1000,
			Ordered: rapid.Bool().Draw(rt, "ordered"),
		}
		if rapid.Bool().Draw(rt, "filter") {
			config.Query = &api.Query{Items: []api.QueryItem{{StreamPrefixes: []string{"a", "b"}}}}
		}
		w.subscribe(config)
		m := &deliveryModel{
			world: w, config: config, flying: map[uint64]time.Time{}, done: map[uint64]bool{},
			stream: map[uint64]string{}, due: map[uint64]time.Time{},
		}
		for range rapid.IntRange(5, 60).Draw(rt, "steps") {
			m.step(rt)
			m.check(rt)
		}
		for range 200 { // drain
			m.fetch(rt, 10)
			for position := range m.flying {
				m.ack(position)
			}
			m.pass(time.Second)
		}
		m.pass(lazyAfter)
		m.check(rt)
		for position, stream := range m.stream {
			if m.selected(stream) && !m.done[position] && !m.parked[position] {
				rt.Fatalf("event %d was never done", position)
			}
		}
		if floor := w.state().Floor; floor != uint64(w.events) {
			rt.Fatalf("at the end the floor is %d of %d", floor, w.events)
		}
	})
}

// deliveryModel is what the consumers know.
type deliveryModel struct {
	*world
	config api.SubscriptionConfig
	stream map[uint64]string
	flying map[uint64]time.Time // deadlines of the events that this leader has in flight
	done   map[uint64]bool      // acknowledged
	parked map[uint64]bool
	due    map[uint64]time.Time // postponed
	floor  uint64
}

func (m *deliveryModel) selected(stream string) bool {
	return m.config.Query == nil || m.config.Query.Matches("T", nil, stream)
}

func (m *deliveryModel) step(t *rapid.T) {
	switch rapid.SampledFrom([]string{
		"append", "append", "fetch", "fetch", "ack", "ack", "nack", "pass", "fail",
		"replay", "late", "postpone", "postpone", "reorder",
	}).Draw(t, "step") {
	case "append":
		stream := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "stream")
		m.append(stream)
		m.stream[uint64(m.events)] = stream
	case "fetch":
		m.fetch(t, rapid.IntRange(1, 5).Draw(t, "limit"))
	case "ack":
		if position := m.draw(t); position > 0 {
			m.ack(position)
		}
	case "nack":
		if position := m.draw(t); position > 0 {
			delete(m.flying, position) // it may be in flight again when this returns
			m.nack(api.SubscriptionNackRequest{
				Positions: []uint64{position},
				DelayMS:   rapid.SampledFrom([]int{0, 300}).Draw(t, "delay"),
				Park:      rapid.Bool().Draw(t, "park"),
			})
		}
	case "postpone":
		if position := m.draw(t); position > 0 {
			delay := rapid.SampledFrom([]time.Duration{0, 300 * time.Millisecond, 5 * time.Second}).Draw(t, "delay")
			delete(m.flying, position)
			m.due[position] = m.now.Add(delay)
			m.later(delay, position)
		}
	case "reorder":
		m.config.Ordered = !m.config.Ordered
		m.update(api.SubscriptionUpdateRequest{Ordered: &m.config.Ordered})
		clear(m.flying)
	case "late": // an ack for any event ever appended: an earlier leader may have delivered it
		if m.events > 0 {
			m.ack(rapid.Uint64Range(1, uint64(m.events)).Draw(t, "position"))
		}
	case "pass":
		m.pass(time.Duration(rapid.SampledFrom([]int{100, 500, 1000, 5000}).Draw(t, "ms")) * time.Millisecond)
	case "fail":
		m.fail()
		clear(m.flying)
	case "replay":
		m.replay()
		m.turn()
	}
}

// draw chooses one of the events in flight.
func (m *deliveryModel) draw(t *rapid.T) uint64 {
	var list []uint64
	for position := range m.flying {
		list = append(list, position)
	}
	if len(list) == 0 {
		return 0
	}
	slices.Sort(list)
	return rapid.SampledFrom(list).Draw(t, "position")
}

func (m *deliveryModel) ack(position uint64) {
	// A waiting fetch may be answered before the ack is, and its events then take the place of this event.
	_, flies := m.flying[position]
	delete(m.flying, position)
	before := m.done[position]
	m.done[position] = true
	n := m.world.ack(position)
	if n < 0 {
		m.t.Fatalf("the ack of %d was not answered", position)
	}
	if (flies || !m.due[position].IsZero()) && n != 1 {
		m.t.Fatalf("the ack of %d, which is in flight or postponed, did nothing", position)
	}
	if n == 1 && before {
		m.t.Fatalf("event %d was acknowledged twice", position)
	}
	if n == 0 && !before {
		delete(m.done, position)
	}
}

func (m *deliveryModel) pass(d time.Duration) {
	m.world.pass(d)
	for position, until := range m.flying {
		if !until.After(m.now) {
			delete(m.flying, position)
		}
	}
}

func (m *deliveryModel) fetch(t *rapid.T, limit int) {
	m.look()
	m.d.fetch(&fetch{limit: limit, until: m.now, done: func(events []api.DeliveredEvent, _ uint64, err *api.Error) {
		if err != nil || len(events) > limit {
			t.Fatalf("a fetch of %d: %d events, %v", limit, len(events), err)
		}
		for _, e := range events {
			_, flies := m.flying[e.Position]
			switch {
			case m.done[e.Position]:
				t.Fatalf("event %d is delivered again: it was acknowledged", e.Position)
			case m.parked[e.Position]:
				t.Fatalf("event %d is delivered again: it is parked", e.Position)
			case !e.Due.Equal(m.due[e.Position]) || e.Due.After(m.now):
				t.Fatalf("event %d is due at %v, and delivered at %v as due at %v",
					e.Position, m.due[e.Position], m.now, e.Due)
			case flies:
				t.Fatalf("event %d is in flight twice", e.Position)
			case !m.selected(e.Stream):
				t.Fatalf("event %d is not selected", e.Position)
			case m.config.MaxAttempts > 0 && e.Attempt > m.config.MaxAttempts:
				t.Fatalf("event %d is delivered for the %dth time", e.Position, e.Attempt)
			}
			if m.config.Ordered {
				m.inOrder(t, e.Position)
			}
			m.flying[e.Position] = m.now.Add(time.Second)
			if len(m.flying) > m.config.MaxInFlight {
				t.Fatalf("%d are in flight", len(m.flying))
			}
		}
	}})
	m.turn()
}

// inOrder requires that all earlier events of the event's stream are done or parked, and that none is in flight.
func (m *deliveryModel) inOrder(t *rapid.T, position uint64) {
	for other, stream := range m.stream {
		if stream != m.stream[position] {
			continue
		}
		if _, flies := m.flying[other]; flies ||
			other < position && !m.done[other] && !m.parked[other] && m.due[other].IsZero() {
			t.Fatalf("event %d is delivered while event %d of the same stream is not done", position, other)
		}
	}
}

// look copies the parked events into the model.
func (m *deliveryModel) look() {
	list, _, _, err := m.machine.Parked("sub", 0, 1000)
	if err != nil {
		m.t.Fatalf("%v", err)
	}
	m.parked = map[uint64]bool{}
	for _, p := range list {
		m.parked[p.Position] = true
	}
	maps.DeleteFunc(m.due, func(position uint64, _ time.Time) bool { return m.done[position] || m.parked[position] })
}

// check compares the replicated state with what the consumers know.
func (m *deliveryModel) check(t *rapid.T) {
	m.look()
	s := m.state()
	if s.Floor < m.floor {
		t.Fatalf("the floor went back from %d to %d", m.floor, s.Floor)
	}
	m.floor = s.Floor
	for position := uint64(1); position <= s.Floor; position++ {
		if m.selected(m.stream[position]) && !m.done[position] && !m.parked[position] && m.due[position].IsZero() &&
			!slices.Contains(s.Again, position) {
			t.Fatalf("the floor is %d and event %d is not done", s.Floor, position)
		}
	}
	acked := uint64(len(m.done))
	if s.Acked != acked {
		t.Fatalf("%d events were acknowledged, the state says %d", acked, s.Acked)
	}
	if int(s.Parked) != len(m.parked) {
		t.Fatalf("%d are parked, the state says %d", len(m.parked), s.Parked)
	}
	if n := len(m.due); int(s.Postponed) != n || m.d.postponed.count != n || m.d.postponed.resumed > n {
		t.Fatalf("%d are postponed, the state says %d, the delivery %+v", n, s.Postponed, m.d.postponed)
	}
	if m.d.flying != len(m.flying) {
		t.Fatalf("%d are in flight, the delivery says %d", len(m.flying), m.d.flying)
	}
}
