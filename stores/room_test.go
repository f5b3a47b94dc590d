package stores

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// testDisk is a disk whose free space the test controls.
type testDisk struct{ free, total atomic.Uint64 }

func newDisk(free, total uint64) *testDisk {
	d := new(testDisk)
	d.free.Store(free)
	d.total.Store(total)
	return d
}

func (d *testDisk) measure() (free, total uint64) { return d.free.Load(), d.total.Load() }

// fill sets the free space, and has the manager check it.
func (d *testDisk) fill(m *Manager, free uint64) {
	d.free.Store(free)
	m.DataDisk.Measure()
}

// TestReserve: below the reserve, a store accepts no write that makes it larger, and every write that frees
// space. A retry of an earlier write is recognised. With room, the store accepts writes again.
func TestReserve(t *testing.T) {
	const reserve = 1 << 20
	d := newDisk(10<<20, 20<<20)
	m, s := openLone(t, Config{Space: d.measure, Reserve: reserve})
	for _, id := range []string{"e1", "e2"} {
		if err := appendTo(s, "cart", id, 100); err != nil {
			t.Fatal(err)
		}
	}
	d.fill(m, reserve/4)
	if !m.DataDisk.Full() {
		t.Error("the disk does not count as full")
	}
	var a storetest.Answers
	if err := appendTo(s, "cart", "", 1); !errors.Is(err, api.ErrStoreFull) ||
		!strings.Contains(err.Description, "node n1 has 0.3 MB free") {
		t.Errorf("an append: %v", err)
	}
	if _, err := storetest.Ask[api.SnapshotPutResponse](&a, func(done replica.Done) *api.Error {
		return s.PutSnapshot("cart", api.SnapshotPutRequest{Data: []byte("1")}, done)
	}); !errors.Is(err, api.ErrStoreFull) {
		t.Errorf("a snapshot: %v", err)
	}
	if err := appendTo(s, "cart", "e1", 100); err != nil {
		t.Errorf("a retry: %v", err)
	}
	if r, err := storetest.Ask[api.StreamStateResponse](&a, func(done replica.Done) *api.Error {
		return s.TruncateStream("cart", api.TruncateStreamRequest{Before: 1}, done)
	}); err != nil || !r.Changed {
		t.Errorf("a truncation: %+v, %v", r, err)
	}
	if r, err := storetest.Ask[api.StreamStateResponse](&a, func(done replica.Done) *api.Error {
		return s.DeleteStream("cart", api.DeleteStreamRequest{}, done)
	}); err != nil || !r.Changed {
		t.Errorf("a delete: %+v, %v", r, err)
	}
	d.fill(m, 10<<20)
	if err := appendTo(s, "cart", "", 1); err != nil || m.DataDisk.Full() {
		t.Errorf("with room again: %v", err)
	}
}

// TestWhatAFullFollowerTakes: a follower without room refuses entries that make a store larger, and takes those that
// free space, and those of the config store.
func TestWhatAFullFollowerTakes(t *testing.T) {
	const reserve = 1 << 20
	d := newDisk(10<<20, 20<<20)
	m, s := openLone(t, Config{Space: d.measure, Reserve: reserve})
	entry := func(b fsm.Body) []byte { return fsm.EncodeBodies([]fsm.Body{b}) }
	event := fsm.Append{Stream: "a", Expected: api.ExpectAny, Events: []fsm.EventRecord{{ID: "e", Type: "T"}}}
	grows, frees := entry(event.Body()),
		entry(fsm.ChangeBody(&fsm.StreamChange{Op: fsm.StreamDelete, Stream: "a", Expected: api.ExpectAny}))
	id, config := s.Spec().Group(), replica.Spec{Name: api.ConfigStore, Incarnation: 1}.Group()
	if err := m.room.admitEntry(id, grows, 0, false); err != nil {
		t.Errorf("with room: %v", err)
	}
	if err := m.room.admitEntry(id, grows, 5<<20, false); err == nil {
		t.Error("an append is taken behind others that leave no room for it")
	}
	d.fill(m, reserve/2-1)
	if err := m.room.admitEntry(id, grows, 0, false); err == nil {
		t.Error("an append is taken without room")
	}
	if err := errors.Join(m.room.admitEntry(id, frees, 0, false),
		m.room.admitEntry(config, grows, 0, false)); err != nil {
		t.Errorf("without room: %v", err)
	}
	if err := m.room.admitEntry(id, grows, 0, true); err != nil {
		t.Errorf("an append that cannot commit otherwise: %v", err)
	}
	d.fill(m, reserve/4)
	if err := m.room.admitEntry(id, grows, 0, true); err == nil {
		t.Error("an append takes the last quarter of the reserve")
	}
}

// TestReplicasThatComeTogether: a node receives a state only if that state and all other incoming states
// leave the reserve intact.
func TestReplicasThatComeTogether(t *testing.T) {
	const mb = 1 << 20
	d := newDisk(10*mb, 20*mb)
	m, s := openLone(t, Config{Space: d.measure, Reserve: mb})
	id := s.Spec().Group()
	first, err := m.room.admitState(id, 6*mb)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.room.admitState(id, 6*mb); err == nil || !strings.Contains(err.Error(), "13.6 MB must be free") {
		t.Errorf("a second one that would fit alone: %v", err)
	}
	if third, err := m.room.admitState(id, 2*mb); err != nil {
		t.Errorf("one that fits beside the first: %v", err)
	} else {
		third()
	}
	first()
	second, err := m.room.admitState(id, 6*mb)
	if err != nil {
		t.Fatalf("when the first one has ended without taking the room: %v", err)
	}
	second()
}
