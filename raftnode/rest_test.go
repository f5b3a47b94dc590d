package raftnode

import "testing"

// A group that rests has a snapshot, so that a start reads few entries. It takes none for a few
// entries, and no other one for the same.
func TestAGroupThatRestsTakesASnapshot(t *testing.T) {
	sideBySide(t)
	c := newCluster(t, 1).start()
	m := c.leader(t)
	m.mustWrite("first")
	if m.group.Rest() {
		t.Error("a snapshot is taken for a few entries")
	}
	for range restEntries {
		m.mustWrite("more")
	}
	if !m.group.Rest() {
		t.Fatal("no snapshot is taken")
	}
	last := m.group.raft.LastIndex()
	if got := m.group.snapshots.current(); got == nil || got.Index != last {
		t.Fatalf("the snapshot is %+v, want one of entry %d", got, last)
	}
	if m.group.Rest() {
		t.Error("another snapshot is taken, with nothing new")
	}
	m.stop()
	m.start()
	c.leader(t)
	if got := len(m.machine.all()); got != restEntries+1 {
		t.Errorf("after a restart the machine has %d lines, want %d", got, restEntries+1)
	}
}
