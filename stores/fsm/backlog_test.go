package fsm

import (
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

// An FSM reports the progress of its subscriptions, and the query does not count as a use of its file (see
// Uses).
func TestBacklogs(t *testing.T) {
	f := openNew(t)
	f.cfg.OnDirty = func() {}
	if list, _, err := f.Backlogs(0); err != nil || list != nil {
		t.Fatalf("an empty store: %v, %v", list, err)
	}
	f.ApplyBatch([]*raft.Log{
		entry(1, cmd("s", -2, "a")), entry(2, cmd("s", -2, "b")),
		{Index: 3, Term: 1, Type: raft.LogCommand, Data: EncodeBodies([]Body{ChangeBody(&SubscriptionCreate{
			Name: "mail", Time: testTime, Config: []byte(`{"after":1}`),
		})})},
	})
	want := []Backlog{{Name: "mail", Floor: 1, Oldest: testTime}}
	uses := f.Uses()
	list, last, err := f.Backlogs(0)
	if err != nil || last != 2 || !slices.Equal(list, want) {
		t.Errorf("%v behind %d, %v; want %v behind 2", list, last, err, want)
	}
	if f.Uses() != uses {
		t.Error("the question was a use")
	}
}
