package fsm_test

import (
	"path/filepath"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// TestScavengedIsSeen: a page of a backup shows which events the state machine has scavenged.
func TestScavengedIsSeen(t *testing.T) {
	machine, err := fsm.Open(fsm.Config{Path: filepath.Join(t.TempDir(), "state.db"), Store: 1, Incarnation: 1})
	if err != nil {
		t.Fatal(err)
	}
	defer machine.Close()
	event := func(id string) fsm.EventRecord {
		return fsm.EventRecord{ID: id, Type: "t", JSON: true, Data: []byte("1")}
	}
	for i, data := range [][]byte{
		fsm.Encode(fsm.Append{Stream: "a", Expected: api.ExpectAny, Events: []fsm.EventRecord{event("1"), event("2")}}),
		fsm.EncodeBodies([]fsm.Body{fsm.ChangeBody(&fsm.StreamChange{
			Op: fsm.StreamTruncate, Stream: "a", Expected: api.ExpectAny, Before: 1,
		})}),
	} {
		machine.Apply(&raft.Log{Index: uint64(i + 1), Term: 1, Type: raft.LogCommand, Data: data})
	}
	for more := true; more; {
		did, err := machine.Scavenge()
		if err != nil {
			t.Fatal(err)
		}
		more = did.More
	}
	page, err := machine.BackupEvents(0, 2, 1<<20)
	if err != nil {
		t.Fatal(err)
	}
	events, err := api.DecodeBackupEvents(page.Page)
	if err != nil || len(events) != 2 || !events[0].Scavenged() || events[1].Scavenged() {
		t.Errorf("%+v, %v", events, err)
	}
}
