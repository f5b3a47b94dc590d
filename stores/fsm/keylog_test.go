package fsm

import (
	"fmt"
	"maps"
	"testing"

	"github.com/quorate/quorate/api"
)

func keysSince(t *testing.T, f *FSM, since api.History) (map[string]string, BackupState) {
	t.Helper()
	keys := map[string]string{}
	at, err := f.BackupKeysSince(since, func(key, value []byte) error {
		keys[string(key)] = string(value)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return keys, at
}

func changeSnapshot(t *testing.T, f *FSM, op byte, stream, data string) {
	t.Helper()
	if _, err := take(t, f, &SnapshotChange{Op: op, Stream: stream, Time: testTime, Data: []byte(data)}); err != nil {
		t.Fatal(err)
	}
}

func TestOnlyChangedKeysAreRead(t *testing.T) {
	f := openNew(t)
	for i := range 5 {
		mustApply(t, f, cmd(fmt.Sprint(i), api.ExpectAny, fmt.Sprint("e", i)))
		changeSnapshot(t, f, SnapshotPut, fmt.Sprint(i), "old")
	}
	keys, first := keysSince(t, f, "")
	if none, at := keysSince(t, f, first.History); !at.Changes || len(none) > 0 {
		t.Errorf("without a change: %q, %+v", none, at)
	}
	for i := range 3 * fewestKeyChanges { // more than a store without backups remembers
		changeSnapshot(t, f, SnapshotPut, "1", fmt.Sprint(i))
	}
	changeSnapshot(t, f, SnapshotDrop, "2", "")
	changes, at := keysSince(t, f, first.History)
	if !at.Changes || len(changes) != 2 {
		t.Fatalf("%q, %+v", changes, at)
	}
	for key, change := range changes {
		if delete(keys, key); change != "" {
			keys[key] = change[1:]
		}
	}
	if all, _ := keysSince(t, f, ""); !maps.Equal(keys, all) || len(all) != 4 {
		t.Errorf("the changes lead to %q, and the store has %q", keys, all)
	}
}

func TestAllKeysAreReadWithoutProof(t *testing.T) {
	f, other := openNew(t), openNew(t)
	for data, f := range map[string]*FSM{"kept": f, "lost": other} {
		mustApply(t, f, cmd("s", api.ExpectAny, "a"))
		putSnapshot(t, f, data)
	}
	early := historyOf(t, f)
	for i := range 2*fewestKeyChanges + 1 {
		putSnapshot(t, f, fmt.Sprint(i))
	}
	if n := f.state.keyLog.length; n > 2*fewestKeyChanges {
		t.Errorf("the log has %d changes", n)
	}
	for why, since := range map[string]api.History{
		"is of another history": historyOf(t, other), "is too old": early, "has no keys": early.Events(),
	} {
		if keys, at := keysSince(t, f, since); at.Changes || len(keys) != 1 {
			t.Errorf("since a state that %s: %q, %+v", why, keys, at)
		}
	}
}
