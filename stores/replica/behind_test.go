package replica

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// holdFlushes takes all flush slots, as a stalled disk would. release gives them back.
func holdFlushes(h *Host) (release func()) {
	var slots []func()
	for range flushSlots {
		slots = append(slots, h.Shared.Slot())
	}
	return func() {
		for _, done := range slots {
			done()
		}
	}
}

// appendUntil appends events of the given size, one after the other, until one is refused. It returns the ids
// of the acknowledged events.
func appendUntil(t *testing.T, s *Replica, bytes, atMost int) (ids []string, refused *api.Error) {
	t.Helper()
	for i := range atMost {
		id := fmt.Sprintf("%s-%03d", s.Name(), i)
		if err := appendTo(s, "a", id, bytes); err != nil {
			return ids, err
		}
		ids = append(ids, id)
	}
	return ids, nil
}

// appendAgain retries until the store accepts the event, and fails the test if the store refuses it for a
// different reason than before.
func appendAgain(t *testing.T, s *Replica, id string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; runtime.Gosched() {
		err := appendTo(s, "a", id, 10)
		if err == nil {
			return
		}
		if !errors.Is(err, api.ErrDiskBehind) || time.Now().After(deadline) {
			t.Fatalf("store %s: %v", s.Name(), err)
		}
	}
}

// hasExactly fails the test unless the store's events have these ids, in this order.
func hasExactly(t *testing.T, when string, s *Replica, ids []string) {
	t.Helper()
	var got []string
	for after := uint64(0); ; {
		page, err := s.Machine.ReadAll(fsm.AllQuery{After: after, Limit: 1000, MaxBytes: 4 << 20})
		if err != nil {
			t.Fatal(err)
		}
		for _, e := range page.Events {
			got = append(got, e.ID)
		}
		after = page.Next
		if page.End {
			break
		}
	}
	if fmt.Sprint(got) != fmt.Sprint(ids) {
		t.Errorf("%s store %s has the events %v, want those that were acknowledged: %v", when, s.Name(), got, ids)
	}
}

// TestDiskBehind: while nothing can be flushed, appends continue until the store holds too much unflushed
// data, and are then refused with disk_behind and not written. Acknowledged events are present before and
// after the flush, and when the disk accepts writes again, so does the store.
func TestDiskBehind(t *testing.T) {
	s := openLone(t, options{})
	release := holdFlushes(s.host)
	ids, refused := appendUntil(t, s, api.MaxEventData, 100)
	if !errors.Is(refused, api.ErrDiskBehind) {
		release()
		t.Fatalf("after %d MiB: got %v, want disk_behind", len(ids), refused)
	}
	if refused.Code != 503 || len(ids) < 16 || len(ids) > 64 {
		t.Errorf("refused after %d MiB with %+v", len(ids), refused)
	}
	if err := s.Change(&fsm.StreamChange{Op: fsm.StreamDelete, Stream: "a", Expected: api.ExpectAny},
		func(v any) any { return v }, nil); !errors.Is(err, api.ErrDiskBehind) {
		t.Errorf("a delete: got %v, want disk_behind", err)
	}
	hasExactly(t, "before the flush", s, ids)
	release()
	appendAgain(t, s, "after")
	if err := s.Machine.Verify(context.Background()); err != nil { // flushes
		t.Fatal(err)
	}
	hasExactly(t, "after the flush", s, append(ids, "after"))
}

// TestDiskBehindOfTheNode: appends are also refused when no single store holds much unflushed data, but all
// stores together do. The store config continues.
func TestDiskBehindOfTheNode(t *testing.T) {
	first := openLone(t, options{Shared: fsm.NewShared(fsm.Bounds{Flushes: flushSlots, Unflushed: 1 << 20})})
	open := func(name string, id uint64) *Replica {
		return openAt(t, first.host, Spec{Name: name, ID: id, Incarnation: 1, Members: first.Members()}, nil)
	}
	second, config := open("second", 2), open(api.ConfigStore, 3)
	release := holdFlushes(first.host)
	some, refused := appendUntil(t, first, 100<<10, 10) // 1 MB: too little to be refused
	if refused != nil {
		release()
		t.Fatal(refused)
	}
	ids, refused := appendUntil(t, second, 100<<10, 100)
	if !errors.Is(refused, api.ErrDiskBehind) {
		release()
		t.Fatalf("after %d appends more: got %v, want disk_behind", len(ids), refused)
	}
	if err := appendTo(first, "a", "", 10); !errors.Is(err, api.ErrDiskBehind) {
		t.Errorf("the other store: got %v, want disk_behind", err)
	}
	if err := appendTo(config, "a", "", 10); err != nil {
		t.Errorf("config: %v", err)
	}
	release()
	appendAgain(t, first, "after")
	appendAgain(t, second, "after")
	hasExactly(t, "after the flush", first, append(some, "after"))
	hasExactly(t, "after the flush", second, append(ids, "after"))
}
