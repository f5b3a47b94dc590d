package fsm

import (
	"path/filepath"
	"testing"

	bolt "go.etcd.io/bbolt"

	"github.com/quorate/quorate/api"
)

// checkKeySum compares the machine's running sum of keys with its actual keys.
func (f *FSM) checkKeySum(fatalf func(string, ...any)) {
	var kept, sum uint64
	err := f.read(func(v *readTx) error {
		kept = v.st.keySum
		return v.scan("", "", func(_ string, sealed []byte) (bool, error) {
			sum += keyHash(sealed)
			return true, nil
		})
	})
	if err != nil || kept != sum {
		fatalf("the keys have the sum %x, and the state says %x: %v", sum, kept, err)
	}
}

func historyOf(t *testing.T, f *FSM) api.History {
	t.Helper()
	g, err := f.Glance(testTime)
	if err != nil || g.History == "" {
		t.Fatalf("%+v, %v", g, err)
	}
	return g.History
}

func putSnapshot(t *testing.T, f *FSM, data string) {
	t.Helper()
	put := &SnapshotChange{Op: SnapshotPut, Stream: "s", Time: testTime, Data: []byte(data)}
	if _, err := take(t, f, put); err != nil {
		t.Fatal(err)
	}
}

func TestHistoriesDifferAtOneIndex(t *testing.T) {
	of := func(accepted int64, snapshot string) api.History {
		f, c := openNew(t), cmd("s", api.ExpectAny, "a")
		c.Time = accepted
		mustApply(t, f, c)
		putSnapshot(t, f, snapshot)
		return historyOf(t, f)
	}
	base, otherEvent, otherKey := of(testTime, "x"), of(testTime+1, "x"), of(testTime, "y")
	if !base.Same(of(testTime, "x")) || !base.Events().Differs(otherEvent.Events()) {
		t.Errorf("%s, and with another event %s", base, otherEvent)
	}
	if !base.Differs(otherKey) || !base.Events().Same(otherKey.Events()) {
		t.Errorf("%s, and with another snapshot %s", base, otherKey)
	}
}

func TestTheHistoryOfEventsOutlivesThem(t *testing.T) {
	f, c := openNew(t), cmd("s", api.ExpectAny, "a", "b")
	c.Events[1].Timed, c.Events[1].Happened = true, testTime-5
	mustApply(t, f, c)
	events := readAll(t, f)
	cut := &StreamChange{Op: StreamTruncate, Stream: "s", Before: 2, Expected: api.ExpectAny, Time: testTime}
	if _, err := take(t, f, cut); err != nil {
		t.Fatal(err)
	}
	before := historyOf(t, f)
	if err := f.Flush(); err != nil {
		t.Fatal(err)
	}
	for scavenged := 0; scavenged < len(events); {
		did, err := f.Scavenge()
		scavenged += did.Events
		if err != nil || did.Events == 0 && !did.More {
			t.Fatalf("%+v, %v", did, err)
		}
	}
	for _, e := range events {
		if got, err := f.HistoryAt(e.Position); err != nil || !got.Same(e.History()) {
			t.Errorf("at %d: %s, want %s; %v", e.Position, got, e.History(), err)
		}
	}
	if beyond, err := f.HistoryAt(3); historyOf(t, f) != before || beyond != "" || err != nil {
		t.Errorf("%s has become %s, and beyond the end it is %q; %v", before, historyOf(t, f), beyond, err)
	}
}

// Release 0.4.0 writes no sum of keys, and leaves an old one in the file.
func TestHistoryOfAFileOfTheLastRelease(t *testing.T) {
	path := filepath.Join(t.TempDir(), "state.db")
	f := openAt(t, path)
	mustApply(t, f, cmd("s", api.ExpectAny, "a"))
	putSnapshot(t, f, "x")
	old := f.state
	putSnapshot(t, f, "y")
	want := historyOf(t, f)
	for name, leave := range map[string]func(*bolt.Bucket) error{
		"no sum":     func(meta *bolt.Bucket) error { return meta.Delete(keyKeySum) },
		"an old sum": old.writeKeySum,
	} {
		if err := f.db.Update(func(tx *bolt.Tx) error { return leave(tx.Bucket(bucketMeta)) }); err != nil {
			t.Fatal(err)
		}
		f.Close()
		f = openAt(t, path)
		if got := historyOf(t, f); got != want {
			t.Errorf("with %s: %s, want %s", name, got, want)
		}
	}
	f.Close()
}
