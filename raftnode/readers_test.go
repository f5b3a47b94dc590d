package raftnode

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

// In each row, r should become a reader, the first voter leads, and all servers are up to date and have asked
// to join.
func TestTheRuleForReaders(t *testing.T) {
	for _, row := range []struct {
		name, voters, reading, wanted string
		want                          change
	}{
		{"it is let in", "a b", "", "a b", change{letIn, "r"}},
		{"it gets no vote", "a b", "r", "a b", change{}},
		{"it is in no voter's way", "a b", "r", "a b c", change{letIn, "c"}},
		{"a voter becomes one", "a b r", "", "a b", change{demote, "r"}},
		{"a leader becomes one", "r a b", "", "a b", change{yield, "a"}},
		{"it keeps a vote that is needed", "r a", "", "a b", change{letIn, "b"}},
	} {
		yes, no := func(string) bool { return true }, func(string) bool { return false }
		s := situation{
			self: row.voters[:1], voters: strings.Fields(row.voters), reading: strings.Fields(row.reading),
			wanted: strings.Fields(row.wanted), readers: []string{"r"}, gone: no, resigns: no, asks: yes, sound: yes,
		}
		if got := append(next(s), change{})[0]; got != row.want || s.converged() != (got == change{}) {
			t.Errorf("%s: got %v, converged %v; want %v", row.name, got, s.converged(), row.want)
		}
	}
}

func TestAReaderThatIsAway(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 1).start()
	leader := c.leader(t)
	reader := c.blank(t, "n2")
	g, id := leader.group, reader.identity.ServerID()
	g.Want(serverIDs(leader), id)
	eventually(t, "the reader is let in", func() bool {
		reader.node.Ask(testContext(t), testGroup, serverIDs(leader), Join)
		return slices.Contains(reader.group.Replicas(), id)
	})
	c.isolate(reader, true)
	var last uint64
	for i := range 2 * maxAppendEntries {
		last = leader.mustWrite(fmt.Sprint("line ", i))
	}
	eventually(t, "it lags, and comparisons go on without it", func() bool {
		return leader.node.ReaderLags()[id] > 0 && !leader.node.detector.reachable(id) && g.comparison.Complete()
	})
	for term, want := range map[uint64]uint64{g.Term(): last - 1, g.Term() - 1: maxAppendEntries} {
		req := raft.AppendEntriesRequest{
			Term: term, LeaderCommitIndex: last - 1, Entries: slices.Repeat([]*raft.Log{{}}, maxAppendEntries),
		}
		g.sender.extend(id, &req)
		if uint64(len(req.Entries)) != want {
			t.Errorf("a request of term %d has %d entries, want %d", term, len(req.Entries), want)
		}
	}
	c.isolate(reader, false)
	if err := reader.machine.WaitApplied(testContext(t), last); err != nil {
		t.Fatal(err)
	}
	eventually(t, "it lags no more", func() bool { return len(leader.node.ReaderLags()) == 0 })
}
