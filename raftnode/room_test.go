package raftnode

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/raftnode/wal"
)

func TestAnEntryIsNeededOnlyWithoutAMajorityThatHasRoom(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 3).start()
	g := c.followers(c.allTake(t, "0"))[0].group
	var out atomic.Bool
	g.node.SetRoom(Room{
		Tight:     func() bool { return true },
		OutOfRoom: func([]string) bool { return out.Load() },
		Entry: func(_ wal.GroupID, _ []byte, _ int, needed bool) error {
			if !needed {
				return errors.New("no room")
			}
			return nil
		},
	})
	for _, want := range []bool{false, true} {
		out.Store(want)
		if err := g.hasRoom(&raft.AppendEntriesRequest{Entries: entriesOf(9, 1)}); (err == nil) != want {
			t.Errorf("the majority is out of room: %v; got %v", want, err)
		}
	}
}
