package raftnode

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

func TestHowMuchLogIsKept(t *testing.T) {
	for _, c := range []struct {
		name        string
		state, want int64
	}{
		{"of a small state", 1 << 20, 8 << 20},
		{"of a state of some size", 400 << 20, 25 << 20},
		{"of a large state", 10 << 30, 64 << 20},
	} {
		if got := retainedBytes(c.state); got != c.want {
			t.Errorf("%s: got %d bytes, want %d", c.name, got, c.want)
		}
	}
}

func TestGrowthAsksOnceUntilTheLogIsCut(t *testing.T) {
	entry := func(bytes int) []*raft.Log { return []*raft.Log{{Data: make([]byte, bytes)}} }
	var w growth
	if w.grew(entry(keepAtLeast)) {
		t.Fatal("the log is cut before raft is there")
	}
	w.average() // resets the counts
	w.start()
	if w.grew(entry(keepAtLeast / 4)) {
		t.Fatal("a log that has grown little is cut")
	}
	if !w.grew(entry(keepAtLeast / 4)) {
		t.Fatal("a log that has grown by half of what is kept is not cut")
	}
	if w.grew(entry(keepAtLeast)) {
		t.Fatal("the log is cut twice at once")
	}
	if got := w.average(); got != keepAtLeast/2 {
		t.Errorf("an average entry has %d bytes, want %d", got, keepAtLeast/2)
	}
	w.cut(4 * keepAtLeast)
	if w.grew(entry(2*keepAtLeast - 1)) {
		t.Error("a log of which much is kept is cut as often as one of which little is")
	}
	if !w.grew(entry(1)) {
		t.Error("a log of which much is kept is never cut")
	}
}

// The entries are large, and far fewer than raft would keep.
func TestALogOfFatEntriesIsCut(t *testing.T) {
	sideBySide(t)
	const size = keepAtLeast / keepEntries
	m := newCluster(t, 1).start().leader(t)
	for range 2 * keepEntries {
		m.mustWrite(strings.Repeat(" ", size))
	}
	eventually(t, "the log is cut", func() bool {
		first, err := m.group.store.FirstIndex()
		return err == nil && first > 1
	})
	first, _ := m.group.store.FirstIndex()
	last, _ := m.group.store.LastIndex()
	if n := last - first + 1; n < keepEntries {
		t.Errorf("%d entries are left, at least %d are to be kept", n, keepEntries)
	}
	m.stop()
	m.start()
	if got := len(m.machine.all()); got != 2*keepEntries {
		t.Errorf("after a restart the machine has %d lines, want %d", got, 2*keepEntries)
	}
}

// planned returns the group's planned snapshot.
func planned(g *Group) *time.Timer {
	g.gate.Lock()
	defer g.gate.Unlock()
	return g.snapshotPlan
}

func TestASnapshotIsTakenWhenTheLogHasGrown(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 1).start()
	m := c.leader(t)
	write := func(entries int) { // as many at once as raft accepts
		var waiting []*Proposal
		for i := range entries {
			p, err := m.group.Propose([]byte(fmt.Sprint(i)))
			if err != nil {
				t.Fatal(err)
			}
			waiting = append(waiting, p)
			if len(waiting) == 64 || i == entries-1 {
				for _, p := range waiting {
					if _, err := p.Wait(); err != nil {
						t.Fatal(err)
					}
				}
				waiting = waiting[:0]
			}
		}
	}
	write(snapshotThreshold - 100)
	if planned(m.group) != nil {
		t.Fatal("a snapshot is planned before it is due")
	}
	write(200)
	plan := planned(m.group)
	if plan == nil {
		t.Fatal("no snapshot is planned")
	}
	plan.Reset(0)
	eventually(t, "the snapshot is taken, and the next is due when the log has grown again", func() bool {
		marker := m.group.snapshots.current()
		return marker != nil && marker.Index >= snapshotThreshold &&
			m.group.growth.snapshotDue.Load() == marker.Index+snapshotThreshold
	})

	write(snapshotThreshold - 1)
	if planned(m.group) != plan {
		t.Fatal("the next snapshot is planned before it is due")
	}
	write(200)
	if planned(m.group) == plan {
		t.Fatal("the next snapshot is not planned")
	}
	m.stop()
	m.start() // the log is already long enough for a snapshot
	if planned(m.group) == nil {
		t.Error("after a start no snapshot is planned")
	}
}
