package raftnode

import (
	"reflect"
	"testing"
)

// A sleeping group has a snapshot, so that a start reads few entries. The group takes no snapshot for only a
// few entries, and no second snapshot of the same entries.
func TestMarkTakesASnapshot(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 1).start()
	m := c.leader(t)
	marks := func() bool {
		before := m.group.snapshots.current()
		m.group.mark()
		return !reflect.DeepEqual(before, m.group.snapshots.current())
	}
	m.mustWrite("first")
	if marks() {
		t.Error("a snapshot is taken for a few entries")
	}
	for range markEntries {
		m.mustWrite("more")
	}
	if !marks() {
		t.Fatal("no snapshot is taken")
	}
	last := m.group.raft.LastIndex()
	if got := m.group.snapshots.current(); got == nil || got.Index != last {
		t.Fatalf("the snapshot is %+v, want one of entry %d", got, last)
	}
	if marks() {
		t.Error("another snapshot is taken, with nothing new")
	}
	m.stop()
	m.start()
	c.leader(t)
	if got := len(m.machine.all()); got != markEntries+1 {
		t.Errorf("after a restart the machine has %d lines, want %d", got, markEntries+1)
	}
}
