package fsm

import (
	"context"
	"errors"
	"slices"
	"testing"

	bolt "go.etcd.io/bbolt"
)

// Replicas have the same sums, whether an event is in memory or on disk. A replica reports no sum where it
// has scavenged.
func TestSums(t *testing.T) {
	a, b := openNew(t), openNew(t)
	for _, f := range []*FSM{a, b} {
		mustApply(t, f, cmd("a", -1, "a0", "a1"), cmd("b", -1, "b0"))
	}
	if err := a.Flush(); err != nil {
		t.Fatal(err)
	}
	sums := func(f *FSM, after uint64, limit int) []uint32 {
		t.Helper()
		sums, err := f.Sums(after, limit)
		if err != nil {
			t.Fatal(err)
		}
		return sums
	}
	all := sums(a, 0, 9)
	if len(all) != 3 || slices.Contains(all, 0) || !slices.Equal(all, sums(b, 0, 9)) ||
		!slices.Equal(all[1:2], sums(b, 1, 1)) || len(sums(b, 3, 9)) != 0 {
		t.Errorf("sums %x and %x", all, sums(b, 0, 9))
	}
	for _, f := range []*FSM{a, b} {
		truncate(t, f, "a", 1)
	}
	if n, _ := scavenge(t, a); n != 1 {
		t.Fatalf("%d events were scavenged", n)
	}
	if got := sums(a, 0, 9); got[0] != 0 || !slices.Equal(got[1:], all[1:]) {
		t.Errorf("sums %x of a stub and two events %x", got, all)
	}
}

// Whichever bit of an event flips, another replica's record heals it. No other event is accepted in its place.
func TestHeal(t *testing.T) {
	f := damaged(t, func(*bolt.Tx) error { return nil })
	item, err := f.Item(3)
	if err != nil {
		t.Fatal(err)
	}
	other, err := f.Item(2)
	if err != nil {
		t.Fatal(err)
	}
	want := hashOf(t, f)
	for i := range item {
		bad := slices.Clone(item)
		bad[i] ^= 1
		if err := f.db.Update(put(bucketEvents, u64(3), bad)); err != nil {
			t.Fatal(err)
		}
		var event *DamagedEvent
		if _, err := f.Sums(0, 9); !errors.As(err, &event) || event.Position != 3 {
			t.Fatalf("byte %d: %v", i, err)
		}
		if err := f.Heal(3, other); err == nil {
			t.Fatalf("byte %d: another event's record is taken", i)
		}
		maintained := make(chan error)
		go func() { _, _, err := f.GiveBack(); maintained <- err }() // for the race detector
		if err := errors.Join(f.Heal(3, item), <-maintained); err != nil {
			t.Fatalf("byte %d: %v", i, err)
		}
		if err := f.Verify(context.Background()); err != nil || hashOf(t, f) != want {
			t.Fatalf("byte %d: the state is another one: %v", i, err)
		}
	}
	if err := f.db.Update(put(bucketEvents, u64(3), make([]byte, len(item)))); err != nil {
		t.Fatal(err)
	}
	if err := f.Heal(3, item); !errors.Is(err, errOtherEvent) {
		t.Errorf("nothing is left of the event: %v", err)
	}
}
