package raftnode

import (
	"testing"

	"github.com/hashicorp/raft"
)

// A snapshot ends in the entries of an election, which the machine does not count, and commands are applied before
// raft asks for the snapshot marker. The marker must not claim that the machine has synced up to the snapshot's
// index. After a power cut, a sound replica would seem to have lost its state, and would be set aside.
func TestAMarkerCountsWhatWasSynced(t *testing.T) {
	m := openLines(t, "")
	s, err := openSnapshots(t.TempDir(), m)
	if err != nil {
		t.Fatal(err)
	}
	g := &groupMachine{restored: func(*marker) {}, Machine: m, logs: raft.NewInmemStore(), snapshots: s}
	m.Apply(&raft.Log{Index: 7, Term: 2, Type: raft.LogCommand, Data: []byte("synced")})
	snapshot, err := g.Snapshot() // up to entry 9; entries 8 and 9 are not commands
	if err != nil {
		t.Fatal(err)
	}
	m.Apply(&raft.Log{Index: 10, Term: 3, Type: raft.LogCommand, Data: []byte("in memory")})
	k, err := s.Create(raft.SnapshotVersionMax, 9, 3, threeMembers, 1, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := snapshot.Persist(k); err != nil {
		t.Fatal(err)
	}
	if err := k.Close(); err != nil {
		t.Fatal(err)
	}
	if got := s.current(); got.Index != 9 || got.Machine != 7 {
		t.Errorf("the marker of a snapshot up to entry 9 says that the machine has synced entry %d, it has synced 7",
			got.Machine)
	}
}
