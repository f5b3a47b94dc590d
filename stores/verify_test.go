package stores

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// examined waits until no examination of the replica is under way.
func examined(t *testing.T, s *Store) {
	t.Helper()
	if !storetest.ComesTrue(t, func() bool { return s.Unused() >= 0 }) { // an examination keeps the store awake
		t.Fatal("the examination does not end")
	}
}

func differs(m *Manager) bool {
	names, _ := m.Differing()
	return slices.Contains(names, "orders")
}

// numbered appends events with the texts MARK-0. to MARK-<n-1>., and has all replicas flush them.
func numbered(t *testing.T, leader *Store, replicas []*Store, n int) {
	t.Helper()
	events := make([]api.NewEvent, n)
	for i := range events {
		events[i] = api.NewEvent{Type: "T", DataBase64: fmt.Appendf(nil, "MARK-%d.", i)}
	}
	if _, err := leader.Append(&replica.Append{Stream: "s", Expected: api.ExpectAny, Events: events}); err != nil {
		t.Fatal(err)
	}
	for _, s := range replicas {
		if err := errors.Join(s.Machine.WaitPosition(t.Context(), uint64(n)), s.Machine.Flush()); err != nil {
			t.Fatal(err)
		}
	}
}

// flip changes one bit of each of the numbered events from one index up to another, in the open file.
func flip(t *testing.T, s *Store, from, to int) {
	t.Helper()
	file, err := os.OpenFile(filepath.Join(s.dir, replica.StateFile), os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	raw, err := os.ReadFile(file.Name())
	for i := from; i < to && err == nil; i++ {
		_, err = file.WriteAt([]byte("L"), int64(bytes.Index(raw, fmt.Appendf(nil, "MARK-%d.", i))))
	}
	if err != nil {
		t.Fatal(err)
	}
}

// sound waits until the manager has a replica that passes Verify, and returns it.
func sound(t *testing.T, m *Manager) (s *Store) {
	t.Helper()
	if !storetest.ComesTrue(t, func() bool {
		s, _ = m.Get("orders")
		return s != nil && s.Machine.Verify(t.Context()) == nil
	}) {
		t.Fatalf("the replica does not become sound: %v", m.Failures())
	}
	return s
}

// A single read that finds one damaged event triggers the repair of all the damage.
func TestOneReadHasAllDamageRepaired(t *testing.T) {
	for _, row := range []struct {
		name    string
		damaged [3]int // number of damaged events on the leader and on the others
		copied  bool
	}{
		{"a few events are patched", [3]int{replica.FewEvents, 0, 0}, false},
		{"with many the replica is copied", [3]int{40, 0, 0}, true},
		{"a damaged sender is passed over", [3]int{40, 40, 0}, true},
		{"with no sound replica all are patched", [3]int{40, 40, 40}, false},
	} {
		t.Run(row.name, func(t *testing.T) {
			t.Parallel()
			managers, replicas, leads := openThree(t)
			numbered(t, replicas[leads], replicas[:], 120)
			for i, n := range row.damaged {
				flip(t, replicas[(leads+i)%3], 40*i, 40*i+n)
			}
			if _, err := replicas[leads].ReadAll(t.Context(),
				api.ReadAllRequest{}); !errors.Is(err, api.ErrReplicaDamaged) {
				t.Fatalf("the read answers %v", err)
			}
			now := sound(t, managers[leads])
			if copied := now != replicas[leads]; copied != row.copied && row.damaged[2] == 0 {
				t.Errorf("the replica was copied: %v, want %v", copied, row.copied)
			}
			if err := now.Machine.WaitPosition(t.Context(), 120); err != nil {
				t.Fatal(err)
			}
			if page, err := now.Machine.ReadAll(fsm.AllQuery{Limit: 200, MaxBytes: 1 << 20}); err != nil ||
				len(page.Events) != 120 {
				t.Errorf("%d events, %v", len(page.Events), err)
			}
		})
	}
}

// Damage that all replicas share closes none of them, and is reported.
func TestSharedDamageClosesNoReplica(t *testing.T) {
	t.Parallel()
	managers, replicas, leads := openThree(t)
	numbered(t, replicas[leads], replicas[:], 40)
	for _, s := range replicas {
		flip(t, s, 0, 20)
	}
	replicas[leads].Examine()
	if !storetest.ComesTrue(t, func() bool { return differs(managers[leads]) }) {
		t.Error("the damage is not reported")
	}
	for _, s := range replicas {
		if s.IsClosing() {
			t.Error("a replica was closed")
		}
	}
	if err := appendTo(replicas[leads], "other", "a", 10); err != nil {
		t.Error(err)
	}
}

// All replicas scavenge a deleted event, so damage in it must not close them.
func TestDeletingADamagedEvent(t *testing.T) {
	for _, damaged := range []int{1, 3} {
		t.Run(fmt.Sprint(damaged, " replicas"), func(t *testing.T) {
			t.Parallel()
			managers, replicas, leads := openThree(t)
			numbered(t, replicas[leads], replicas[:], 4)
			for _, s := range replicas[:damaged] {
				flip(t, s, 1, 2)
			}
			deleted := make(chan *api.Error, 1)
			if err := replicas[leads].DeleteStream("s", api.DeleteStreamRequest{},
				func(_ any, err *api.Error) { deleted <- err }); err != nil {
				t.Fatal(err)
			}
			if err := <-deleted; err != nil {
				t.Fatal(err)
			}
			for i, s := range replicas {
				if !storetest.ComesTrue(t, func() bool {
					s.Maintain(nil)
					events, _ := s.Scavenged()
					return s.IsClosing() || events == 4 || differs(managers[i])
				}) || s.IsClosing() {
					t.Fatalf("replica %d is closed, or has neither scavenged nor reported the damage", i)
				}
				if events, _ := s.Scavenged(); damaged == 1 && events != 4 {
					t.Errorf("replica %d has scavenged %d events", i, events)
				}
			}
			if err := appendTo(replicas[leads], "other", "a", 10); err != nil {
				t.Error(err)
			}
		})
	}
}

// A starting node notices that a sleeping replica has lost a file, or a part of one.
func TestAStartLooksAtTheFilesOfSleepers(t *testing.T) {
	for name, harm := range map[string]func(dir string) error{
		"no state": func(dir string) error { return os.Remove(filepath.Join(dir, replica.StateFile)) },
		"empty":    func(dir string) error { return os.Truncate(filepath.Join(dir, replica.StateFile), 0) },
		"short": func(dir string) error {
			return os.Truncate(filepath.Join(dir, replica.StateFile), 3*int64(os.Getpagesize()))
		},
		"no marker": func(dir string) error { return os.Remove(filepath.Join(dir, snapshotFile)) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := newSleepers(t, 3, Config{})
			c.write("orders", "second")
			s := c.woken(2, 2)
			if err := s.Group.CutLog(s.Applied() - 1); err != nil {
				t.Fatal(err)
			}
			c.sleep()
			c.stop(2)
			if err := harm(s.dir); err != nil {
				t.Fatal(err)
			}
			c.start(2)
			c.woken(2, 2)
		})
	}
}

// A sleep record of 0.3.0 has no file length, so the file's own header decides.
func TestFilesOfAnEarlierNote(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	c.sleep()
	dir := dirOf(c.nodes[0], c.specs[0])
	storetest.Want(t, "a whole file is there", files{}.areIn(dir), true)
	for _, size := range []int64{3 * int64(os.Getpagesize()), 0} {
		if err := os.Truncate(filepath.Join(dir, replica.StateFile), size); err != nil {
			t.Fatal(err)
		}
		storetest.Want(t, fmt.Sprint("a file of ", size, " bytes is there"), files{}.areIn(dir), false)
	}
}

// A replica that cannot catch up stays listed until it can.
func TestResyncWaitsForALeader(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 3, Config{})
	c.sleep()
	c.stop(0)
	c.stop(1)
	var left atomic.Int64
	m, ended := c.nodes[2], make(chan error, 1)
	go func() { ended <- m.Resync(t.Context(), func(n int) { left.Store(int64(n)) }) }()
	c.await("the store is listed", func() bool { return left.Load() == 1 && slices.Contains(m.Lagging(), "orders") })
	c.start(0)
	if err := <-ended; err != nil || left.Load() != 0 || slotOf(m, "orders").wants.has(stale) {
		t.Errorf("%d are left: %v", left.Load(), err)
	}
}

// An incoming replica that cannot be opened counts as missing, so that no command reports its move as done.
func TestAReplicaThatFailsOnItsWayHasNotArrived(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	m, spec := c.nodes[0], replica.Spec{Name: "moved", ID: 2, Incarnation: 1, Members: c.specs[0].Members, Moved: true}
	if err := os.WriteFile(dirOf(m, spec), nil, 0o600); err != nil { // a file blocks the creation of its folder
		t.Fatal(err)
	}
	m.Follow([]replica.Spec{spec}, nil)
	c.await("it fails", func() bool { return len(m.Failures()) == 1 })
	if here, copying := m.Replicas(); here != 1 || copying < 1 {
		t.Errorf("%d replicas are here, and %d on their way", here, copying)
	}
}
