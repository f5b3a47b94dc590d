//go:build !race

package transport

import (
	"slices"
	"strings"
	"testing"
)

// Wherever the connection is cut, the messages before the cut arrive complete, and nothing else arrives.
func TestAStreamThatIsCutOffGivesWholeMessagesOnly(t *testing.T) {
	raw, _ := stream(t)
	all, _ := readAll(raw)
	interesting := map[int]bool{}
	for at := 0; at < len(raw); { // every byte of every frame's beginning and end
		n := int(raw[at])<<24 | int(raw[at+1])<<16 | int(raw[at+2])<<8 | int(raw[at+3])
		for k := range 32 {
			interesting[at+k], interesting[at+frameHead+n-k] = true, true
		}
		at += frameHead + n
	}
	for cut := range raw {
		if !interesting[cut] && cut%1009 != 0 {
			continue
		}
		got, err := readAll(raw[:cut])
		if err == nil || len(got) > len(all) || !slices.Equal(got, all[:len(got)]) {
			t.Fatalf("cut at %d: got %d messages, %v", cut, len(got), err)
		}
	}
}

func TestALaneIsBounded(t *testing.T) {
	c := new(counters)
	o := newOutbox(c, 0)
	for i := range laneItems {
		putMessage(t, o, "a", frameNote, uint64(i), []byte("x"))
	}
	if err := o.put("a", &message{payload: []byte("x")}); err == nil ||
		!strings.Contains(err.Error(), "4096 messages") {
		t.Fatalf("got %v, want the lane full", err)
	}
	putMessage(t, o, "b", frameNote, 1, make([]byte, laneBytes+1)) // a single message is accepted, whatever its size
	if err := o.put("b", &message{payload: []byte("x")}); err == nil {
		t.Fatal("a lane takes more bytes than it may")
	}
	if c.dropped.Load() != 2 {
		t.Fatalf("%d dropped", c.dropped.Load())
	}
	if s := drain(t, o); s.writes*batchBytes < laneBytes {
		t.Fatalf("%d bytes in %d writes", s.Len(), s.writes)
	}
	putMessage(t, o, "a", frameNote, 1, []byte("x")) // the queue has room again
}
