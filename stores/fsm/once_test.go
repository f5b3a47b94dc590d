package fsm

import (
	"strconv"
	"testing"

	"github.com/hashicorp/raft"
)

func TestOnlyTheLastRequestIDsAreKept(t *testing.T) {
	f := openNew(t)
	change := func(id int) Change { return Once(strconv.Itoa(id), &SubscriptionDelete{Name: "mail"}) }
	bodies := make([]Body, onceKept+2)
	for id := range bodies {
		bodies[id] = ChangeBody(change(id))
	}
	f.Apply(&raft.Log{Index: 1, Term: 1, Type: raft.LogCommand, Data: EncodeBodies(bodies)})
	for id, want := range map[int]bool{0: false, 1: false, 2: true, onceKept: true, onceKept + 1: true} {
		if got, err := f.HasApplied(change(id)); got != want || err != nil {
			t.Errorf("id %d is remembered: %v, %v; want %v", id, got, err, want)
		}
	}
}

// What an erasure leaves of a change must not confirm a guess of its content.
func TestTheDigestOfAChangeDependsOnItsID(t *testing.T) {
	c := &StreamChange{Op: StreamMetadata, Stream: "s", Custom: []byte(`{"a":1}`)}
	if a, b := Once("a", c).(*once), Once("b", c).(*once); string(a.digest[hashSize:]) == string(b.digest[hashSize:]) {
		t.Error("two ids give the change the same hash")
	}
}
