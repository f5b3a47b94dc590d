package cluster

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode"
)

func TestPresence(t *testing.T) {
	reach := func(missed, heard string) raftnode.Reach {
		return raftnode.Reach{Known: true, Missed: strings.Fields(missed), Heard: strings.Fields(heard)}
	}
	rows := []struct {
		name    string
		hellos  bool
		reach   raftnode.Reach
		members int
		up      bool
		note    string // part of the note; empty for none
	}{
		{"well", true, reach("", "a~1 c~1"), 3, true, ""},
		{"nothing is known of its Raft port", true, raftnode.Reach{}, 3, true, ""},
		{"silent, and nothing is known", false, raftnode.Reach{}, 3, false, ""},
		{"dead, its last hello is fresh", true, reach("a~1 c~1", ""), 3, false, ""},
		{"dead", false, reach("a~1 c~1", ""), 3, false, ""},
		{"dead, of two", false, reach("a~1", ""), 2, false, ""},
		{"only this node misses it", true, reach("a~1", "c~1"), 3, true, "does not answer a; it answers c"},
		{"only this node misses it, on both ways", false, reach("a~1", "c~1"),
			3, false, "does not answer a; it answers c"},
		{"a majority misses it", true, reach("a~1 c~1 d~1", "e~1"), 5, false, "does not answer a, c, d; it answers e"},
		{"this node reaches nobody", false, reach("a~1", ""), 3, false, "reported only by a"},
		{"its route is cut", false, reach("", "a~1 c~1"), 3, false, "NATS route is silent"},
		{"its disk hangs", true, raftnode.Reach{Known: true, Hangs: true, Missed: []string{"a~1", "c~1"}},
			3, true, "disk hangs"},
	}
	for _, r := range rows {
		t.Run(r.name, func(t *testing.T) {
			up, note := presenceOf(r.hellos, r.reach, "a~1", r.members)
			if up != r.up || (note == "") != (r.note == "") || !strings.Contains(note, r.note) {
				t.Errorf("got %v, %q, want %v, %q", up, note, r.up, r.note)
			}
		})
	}
}

// TestADeathIsKnownBeforeTheHellosStop: no time passes in this test, so missing hellos cannot reveal the death.
func TestADeathIsKnownBeforeTheHellosStop(t *testing.T) {
	now := time.Date(2026, 7, 1, 12, 0, 0, 0, time.UTC)
	s, d := formedAt(t, &now)
	var mu sync.Mutex // guards dead
	dead := false
	die := func(is bool) {
		mu.Lock()
		dead = is
		mu.Unlock()
		d.Look()
	}
	d.cfg.Reach = func(id string) raftnode.Reach {
		mu.Lock()
		defer mu.Unlock()
		if dead && id == "b~1" {
			return raftnode.Reach{Known: true, Missed: []string{"a~1", "c~1"}}
		}
		return raftnode.Reach{Known: true, Heard: []string{"a~1", "c~1"}}
	}
	close(d.formed)
	var b bus
	if err := d.Start(b.plug()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(d.Close)
	d.hear(hello("b~1"))
	d.hear(hello("c~1"))
	await := func(want string) {
		t.Helper()
		select {
		case got := <-s.members:
			if got != want {
				t.Fatalf("got %s, want %s", got, want)
			}
		case <-testContext(t).Done():
			t.Fatalf("nobody was told %s", want)
		}
	}
	await("+b")
	await("+c")
	die(true)
	await("-b")
	if members, _ := d.Nodes(); members[1].Up || !members[2].Up {
		t.Errorf("got %+v", members)
	}
	d.hear(hello("b~1")) // a hello that was already in flight
	die(false)
	await("+b")
}
