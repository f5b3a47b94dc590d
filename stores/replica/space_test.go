package replica

import (
	"sync"
	"sync/atomic"
	"testing"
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

// TestAppendsTogetherKeepTheReserve: what is under way counts before it is written.
func TestAppendsTogetherKeepTheReserve(t *testing.T) {
	const reserve, each = 1 << 20, 100 << 10
	forTen := func() (free, total uint64) { return reserve + 10*Amplification*each, 20 << 20 }
	s := openLone(t, options{Space: forTen, Reserve: reserve})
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
	if held := s.host.Space.owed(); taken.Load() == 0 || held > 10*Amplification*each {
		t.Errorf("%d were taken, and %d bytes are owed to a disk that has %d", taken.Load(), held, 10*Amplification*each)
	}
}
