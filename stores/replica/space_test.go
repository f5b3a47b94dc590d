package replica

import (
	"errors"
	"slices"
	"testing"

	"github.com/quorate/quorate/api"
)

func TestJudge(t *testing.T) {
	room, short, spent := Disk{Up: true, Free: 100, Reserve: 100}, Disk{Up: true, Free: 99, Reserve: 100},
		Disk{Up: true, Free: 49, Reserve: 100}
	old, down := Disk{Up: true}, Disk{} // a node that does not report its disk counts as having room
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

// TestAppendsTogetherKeepTheReserve: appends in flight count before they are written, so the append that
// reaches into the reserve is the last one accepted.
func TestAppendsTogetherKeepTheReserve(t *testing.T) {
	const reserve, each, sent = 1 << 20, 100 << 10, 40
	const room = 9.5 * (1 + pageWaste) * each
	s := openLone(t, options{Space: func() (free, total uint64) { return reserve + room, 20 << 20 }, Reserve: reserve})
	resume := s.batcher.pause()
	answers := make(chan *api.Error, sent)
	for range sent {
		a := &Append{
			Stream:   "cart",
			Expected: api.ExpectAny,
			Events:   []api.NewEvent{{Type: "T", DataBase64: make([]byte, each)}},
		}
		if err := s.Begin(a, func(_ any, err *api.Error) { answers <- err }); err != nil {
			answers <- err
		}
	}
	resume()
	accepted := 0
	for range sent {
		if err := <-answers; err == nil {
			accepted++
		} else if !errors.Is(err, api.ErrStoreFull) {
			t.Errorf("got %v, want store_full", err)
		}
	}
	if accepted != 10 {
		t.Errorf("%d appends were accepted, want 10", accepted)
	}
	if n := s.host.Space.ongoing.Load(); n != 0 {
		t.Errorf("%d bytes count as under way after the last answer", n)
	}
}

// TestAnAppendCountsWhileItIsApplied: an append's bytes move from one counter to another when it is applied,
// and must always be counted in at least one.
func TestAnAppendCountsWhileItIsApplied(t *testing.T) {
	const size, bytes = 1000, 100
	s := &Space{measure: func() (free, total uint64) { return size, size }}
	s.begin(bytes)
	s.owed = func() int64 { // the append is applied and answered right after this reading
		s.ongoing.Add(-bytes)
		return 0
	}
	if got, want := s.Now().Free, uint64(size-(1+pageWaste)*bytes); got != want {
		t.Errorf("%d bytes are free while it is under way, want %d", got, want)
	}
	s.owed = func() int64 { return bytes }
	if got, want := s.Now().Free, uint64(size-pageWaste*bytes); got != want {
		t.Errorf("%d bytes are free once it is applied, want %d", got, want)
	}
}

func TestAFlushTakesNoMoreThanWasCounted(t *testing.T) {
	const free = 1 << 30
	for _, size := range []int{100, 1400, 2100, 4200} {
		s := openLone(t, options{Space: func() (uint64, uint64) { return free, free }})
		before, _ := s.Machine.Bytes()
		release := make([]func(), flushSlots) // no flush begins meanwhile
		for i := range release {
			release[i] = s.host.Shared.Slot()
		}
		events := slices.Repeat([]api.NewEvent{{Type: "T", DataBase64: make([]byte, size)}}, 200)
		_, refused := s.Append(&Append{Stream: "cart", Expected: api.ExpectAny, Events: events})
		counted := int64(free - s.host.Space.Now().Free)
		for _, done := range release {
			done()
		}
		if err := s.Machine.Flush(); err != nil || refused != nil {
			t.Fatal(err, refused)
		}
		if after, err := s.Machine.Bytes(); err != nil || after-before > counted {
			t.Errorf("events of %d bytes take %d, and %d were counted (%v)", size, after-before, counted, err)
		}
	}
}

func TestEachShortageIsReportedOnce(t *testing.T) {
	var free uint64
	reports := 0
	s := &Space{measure: func() (uint64, uint64) { return free, 1000 }, reserve: 100, owed: func() int64 { return 0 }}
	s.OnShort(func() { reports++ })
	for _, step := range []struct {
		free uint64
		want int
	}{{100, 0}, {99, 1}, {10, 1}, {105, 1}, {99, 1}, {200, 1}, {99, 2}} {
		free = step.free
		s.Measure()
		if reports != step.want {
			t.Fatalf("with %d bytes free: %d reports, want %d", free, reports, step.want)
		}
	}
}
