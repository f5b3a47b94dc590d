package stores

import (
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

func TestJudge(t *testing.T) {
	room, short, spent := Disk{Up: true, Free: 100, Reserve: 100}, Disk{Up: true, Free: 99, Reserve: 100}, Disk{Up: true, Free: 49, Reserve: 100}
	old, down := Disk{Up: true}, Disk{} // a node that says nothing of its disk has room
	for _, row := range []struct {
		what   string
		own    Disk
		others []Disk
		want   verdict
	}{
		{"alone with room", room, nil, grows},
		{"alone and short", short, nil, refused},
		{"all have room", room, []Disk{room, old}, grows},
		{"all are short", short, []Disk{short, short}, refused},
		{"a follower is short", room, []Disk{room, short}, grows},
		{"two followers are", room, []Disk{short, spent}, refused},
		{"a follower is short and needed, for another is down", room, []Disk{down, short}, refused},
		{"a follower is down", room, []Disk{down, room}, grows},
		{"two are down: it is not the disks", room, []Disk{down, down}, grows},
		{"the leader is short, and gives the store away in time", short, []Disk{room, room}, grows},
		{"the leader can take no more, and others can", spent, []Disk{room, room}, moves},
		{"the leader is short, and others cannot without it", short, []Disk{room, down}, refused},
		{"the leader is short, and hears no other node", short, []Disk{down, down}, grows},
		{"two of five are short", room, []Disk{room, room, short, spent}, grows},
		{"three of five are", room, []Disk{room, short, short, short}, refused},
		{"there is no reserve", Disk{Up: true}, []Disk{room}, grows},
	} {
		if got := judge(row.own, row.others); got != row.want {
			t.Errorf("%s: got %d, want %d", row.what, got, row.want)
		}
	}
}

// testDisk is a disk of which the test says how much is free.
type testDisk struct{ free, total atomic.Uint64 }

func newDisk(free, total uint64) *testDisk {
	d := new(testDisk)
	d.free.Store(free)
	d.total.Store(total)
	return d
}

func (d *testDisk) measure() (free, total uint64) { return d.free.Load(), d.total.Load() }

// fill changes what is free, and has the manager look.
func (d *testDisk) fill(m *Manager, free uint64) {
	d.free.Store(free)
	m.space.mu.Lock()
	defer m.space.mu.Unlock()
	m.space.at = m.space.at.Add(-measureEvery)
}

// TestReserve: below the reserve a store takes nothing that makes it larger, and everything that frees space; a retry of what was written is recognised; with room it goes on.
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
	if !m.Full() {
		t.Error("the disk does not count as full")
	}
	var a answers
	if err := appendTo(s, "cart", "", 1); !errors.Is(err, api.ErrStoreFull) || !strings.Contains(err.Description, "node n1 has 0.3 MB free") {
		t.Errorf("an append: %v", err)
	}
	if _, err := ask[api.SnapshotPutResponse](&a, func(done Done) *api.Error {
		return s.PutSnapshot("cart", api.SnapshotPutRequest{Data: []byte("1")}, done)
	}); !errors.Is(err, api.ErrStoreFull) {
		t.Errorf("a snapshot: %v", err)
	}
	if err := appendTo(s, "cart", "e1", 100); err != nil {
		t.Errorf("a retry: %v", err)
	}
	if r, err := ask[api.StreamStateResponse](&a, func(done Done) *api.Error {
		return s.TruncateStream("cart", api.TruncateStreamRequest{Before: 1}, done)
	}); err != nil || !r.Changed {
		t.Errorf("a truncation: %+v, %v", r, err)
	}
	if r, err := ask[api.StreamStateResponse](&a, func(done Done) *api.Error {
		return s.DeleteStream("cart", api.DeleteStreamRequest{}, done)
	}); err != nil || !r.Changed {
		t.Errorf("a delete: %+v, %v", r, err)
	}
	d.fill(m, 10<<20)
	if err := appendTo(s, "cart", "", 1); err != nil || m.Full() {
		t.Errorf("with room again: %v", err)
	}
}

// TestAppendsTogetherKeepTheReserve: what is under way counts before it is written.
func TestAppendsTogetherKeepTheReserve(t *testing.T) {
	const reserve, each = 1 << 20, 100 << 10
	d := newDisk(reserve+10*written*each, 20<<20) // for ten
	_, s := openLone(t, Config{Space: d.measure, Reserve: reserve})
	var wg sync.WaitGroup
	var taken atomic.Int64
	for range 40 {
		wg.Go(func() { // ends with the answer
			if appendTo(s, "cart", "", each) == nil {
				taken.Add(1)
			}
		})
	}
	wg.Wait()
	// The disk of this test never fills, so what is in the state file counts no more. What is not there yet does.
	if held := s.space.owed(); taken.Load() == 0 || held > 10*written*each {
		t.Errorf("%d were taken, and %d bytes are owed to a disk that has %d", taken.Load(), held, 10*written*each)
	}
}

// TestWhatAFullFollowerTakes: a follower without room refuses entries that make a store larger, and takes those that free space, and those of the config store.
func TestWhatAFullFollowerTakes(t *testing.T) {
	const reserve = 1 << 20
	d := newDisk(10<<20, 20<<20)
	m, s := openLone(t, Config{Space: d.measure, Reserve: reserve})
	entry := func(b fsm.Body) []byte { return fsm.EncodeBodies([]fsm.Body{b}) }
	event := fsm.Append{Stream: "a", Expected: api.ExpectAny, Events: []fsm.EventRecord{{ID: "e", Type: "T"}}}
	grows, frees := entry(event.Body()), entry(fsm.ChangeBody(&fsm.StreamChange{Op: fsm.StreamDelete, Stream: "a", Expected: api.ExpectAny}))
	id, config := s.spec.group(), Spec{Name: api.ConfigStore, Incarnation: 1}.group()
	if err := m.admitEntry(id, grows, 0); err != nil {
		t.Errorf("with room: %v", err)
	}
	if err := m.admitEntry(id, grows, 5<<20); err == nil {
		t.Error("an append is taken behind others that leave no room for it")
	}
	d.fill(m, reserve/2-1)
	if err := m.admitEntry(id, grows, 0); err == nil {
		t.Error("an append is taken without room")
	}
	if err := errors.Join(m.admitEntry(id, frees, 0), m.admitEntry(config, grows, 0)); err != nil {
		t.Errorf("without room: %v", err)
	}
}

// TestReplicasThatComeTogether: a state is received only if it leaves the reserve with all others that are coming.
func TestReplicasThatComeTogether(t *testing.T) {
	const mb = 1 << 20
	d := newDisk(10*mb, 20*mb)
	m, s := openLone(t, Config{Space: d.measure, Reserve: mb})
	id := s.spec.group()
	first, err := m.admitState(id, 6*mb)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := m.admitState(id, 6*mb); err == nil || !strings.Contains(err.Error(), "13.6 MB must be free") {
		t.Errorf("a second one that would fit alone: %v", err)
	}
	if third, err := m.admitState(id, 2*mb); err != nil {
		t.Errorf("one that fits beside the first: %v", err)
	} else {
		third()
	}
	first()
	second, err := m.admitState(id, 6*mb)
	if err != nil {
		t.Fatalf("when the first one has ended without taking the room: %v", err)
	}
	second()
}
