package stores

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

func other(first *Store, id uint64) replica.Spec {
	return replica.Spec{Name: "other", ID: id, Incarnation: 1, Members: first.Spec().Members}
}

// A store that failed to open for a temporary reason is retried at growing intervals, and opens once it can.
func TestAStoreThatCouldNotBeOpenedIsTriedAgain(t *testing.T) {
	m, first := openLone(t, Config{})
	spec := other(first, 2)
	if err := os.WriteFile(dirOf(m, spec), nil, 0o600); err != nil { // a file where the store's folder should be
		t.Fatal(err)
	}
	m.Reconcile([]replica.Spec{first.Spec(), spec})
	var last *Failure
	for _, wait := range []time.Duration{
		retryAfter, 2 * retryAfter, 4 * retryAfter, 8 * retryAfter, retryAtMost, retryAtMost,
	} {
		var sl slot
		storetest.ComesTrue(t, func() bool { sl = slotOf(m, "other"); return sl.failure != last && !sl.busy })
		last = sl.failure
		if sl.step != retry || last.wait != wait || time.Duration(sl.due) < wait {
			t.Fatalf("after %v comes step %d at %v, with a pause of %v; want %v",
				last.Err, sl.step, time.Duration(sl.due), last.wait, wait)
		}
		hurry(m, "other")
	}
	if err := os.Remove(dirOf(m, spec)); err != nil {
		t.Fatal(err)
	}
	storetest.ComesTrue(t, func() bool { hurry(m, "other"); return slotOf(m, "other").phase == awake })
	if s, err := m.Wait(t.Context(), "other", 0); err != nil || s.Spec().ID != 2 {
		t.Fatalf("still closed: %v", err)
	}
	if f := m.Failures(); len(f) > 0 {
		t.Errorf("failures: %v", f)
	}
}

// Damage is not temporary: a damaged replica is not opened again while the node runs, even if the damage
// could not be recorded on disk.
func TestADamagedReplicaIsNotTriedAgain(t *testing.T) {
	m, first := openLone(t, Config{})
	spec := other(first, 2)
	note := filepath.Join(dirOf(m, spec), replica.DamagedFile)
	if err := errors.Join(os.Mkdir(dirOf(m, spec), 0o750), os.WriteFile(note, nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	m.Reconcile([]replica.Spec{first.Spec(), spec})
	if err := os.Remove(note); err != nil {
		t.Fatal(err)
	}
	m.Reconcile([]replica.Spec{first.Spec(), spec})
	storetest.ComesTrue(t, func() bool {
		hurry(m, "other")
		sl := slotOf(m, "other")
		return sl.repeats > 2 || sl.phase != damaged
	})
	if f := m.Failures(); len(f) != 1 || !f[0].Lasts() || !errors.Is(f[0].Err, fsm.ErrDamaged) {
		t.Errorf("it is open, or tried again: %v", f)
	}
}

// A dropped store whose replica was set aside, or never opened, leaves neither a folder nor its group in the log.
func TestADroppedStoreThatIsNotOpenIsForgotten(t *testing.T) {
	forgotten := make(chan struct{})
	m, first := openLone(t, Config{OnClosing: func(s *Store, _ bool) {
		if s.Spec().ID == 2 { // this store is slow to close
			select {
			case <-forgotten:
				t.Error("the store is forgotten while its replica is still being closed")
			case <-time.After(200 * time.Millisecond):
			}
		}
	}})
	for id, fail := range map[uint64]func(replica.Spec){
		2: func(spec replica.Spec) {
			s, err := m.Open(spec)
			if err != nil {
				t.Fatal(err)
			}
			s.SetAside(fsm.ErrDamaged)
		},
		3: func(spec replica.Spec) { // an earlier run of the node opened this store
			if _, err := m.Open(spec); err != nil {
				t.Fatal(err)
			}
			if err := os.WriteFile(filepath.Join(dirOf(m, spec), replica.DamagedFile), nil, 0o600); err != nil {
				t.Fatal(err)
			}
			s, _ := m.Get(spec.Name)
			if err := m.shutDown(s, true); err != nil {
				t.Fatal(err)
			}
			storetest.ComesTrue(t, func() bool { return len(m.Failures()) > 0 })
		},
	} {
		spec := other(first, id)
		fail(spec)
		if len(m.Failures()) != 1 {
			t.Fatal("it is open")
		}
		m.Reconcile([]replica.Spec{first.Spec()})
		if id == 2 {
			close(forgotten)
		}
		if f := m.Failures(); len(f) > 0 {
			t.Errorf("failures: %v", f)
		}
		if _, err := os.Stat(dirOf(m, spec)); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("the folder is still there: %v", err)
		}
		groups, err := m.cfg.Node.LoggedGroups()
		if err != nil || slices.Contains(groups, spec.Group()) {
			t.Errorf("the log still has the group: %v, %v", groups, err)
		}
	}
}

// A replica that cannot be opened is removed like any other when its store has moved to other nodes.
func TestAReplicaThatCannotBeOpenedLeaves(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 3, Config{})
	c.sleep()
	m, spec := c.nodes[2], &c.specs[0]
	state := filepath.Join(dirOf(m, *spec), replica.StateFile)
	if err := errors.Join(os.Remove(state), os.Mkdir(state, 0o750)); err != nil {
		t.Fatal(err)
	}
	c.write("orders", "second")
	c.await("it fails", func() bool { m.WakeAsync("orders"); return slotOf(m, "orders").phase == failed })
	spec.Wanted, spec.Moved = spec.Members[:2], true
	c.reconcile()
	c.await("it has left", func() bool { hurry(m, "orders"); return !exists(dirOf(m, *spec)) })
	if here, copying := m.Replicas(); len(m.Failures())+here+copying > 0 {
		t.Errorf("%d replicas are here and %d on their way; failures: %v", here, copying, m.Failures())
	}
}
