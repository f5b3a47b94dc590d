package stores

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"
	"unsafe"

	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/fsm"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
)

// checkTable compares the table's indexes with its slots, and each slot's step with next.
func checkTable(t *testing.T, m *Manager) {
	t.Helper()
	m.following.Lock() // waits until the replicas of dropped slots are removed
	defer m.following.Unlock()
	m.mu.Lock()
	defer m.mu.Unlock()
	var count [phases]int
	queued, staleSlots := 0, 0
	for name, sl := range m.slots {
		count[sl.phase]++
		if sl.queued > 0 {
			queued++
		}
		if sl.wants.has(stale) {
			staleSlots++
		}
		switch step, class := next(sl.facts()); {
		case m.byPhase[sl.phase] != nil && !m.byPhase[sl.phase][sl], !sl.isConfig() && m.byID[sl.spec.ID] != sl:
			t.Errorf("%s is missing from an index: %+v", name, sl)
		case sl.busy:
		case step != sl.step || class != sl.class || (sl.queued > 0) != (step != rest):
			t.Errorf("%s does not wait for step %d in class %d: %+v", name, step, class, sl)
		case sl.phase == opening || sl.phase == closing:
			t.Errorf("%s has no step that ends its phase: %+v", name, sl)
		case sl.phase != damaged && (sl.open != nil) != (sl.phase.serves() || sl.phase == joining):
			t.Errorf("the replica of %s does not fit its phase: %+v", name, sl)
		case sl.phase.serves() && sl.open.Asleep() != (sl.phase == readOnly):
			t.Errorf("the group of %s does not fit its phase: %+v", name, sl)
		}
	}
	for _, waiting := range m.queue.waiting {
		queued -= len(waiting)
	}
	count[absent] = m.count[absent]
	if count != m.count || queued != 0 || staleSlots != len(m.stale) {
		t.Errorf("counted %v, not %v; %d more wait than are queued; %d are stale, not %d",
			count, m.count, queued, staleSlots, len(m.stale))
	}
}

// A slot must stay small, because every node has one for every store of the cluster.
func TestASlotIsSmall(t *testing.T) {
	if size := unsafe.Sizeof(slot{}); size > 320 {
		t.Errorf("a slot has %d bytes", size)
	}
}

// A request that has given up wakes no store, or an overloaded node would never catch up.
func TestAnAbandonedWakeLeavesTheQueue(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	c.sleep()
	m := c.nodes[0]
	holdBack(m, writes)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { _, err := m.Wake(ctx, "orders"); ended <- err }() // ends with cancel
	c.await("it waits", func() bool { return slotOf(m, "orders").class == writes })
	cancel()
	storetest.Want(t, "the wake", <-ended, context.Canceled)
	storetest.Want(t, "the next step", slotOf(m, "orders").step, rest)
}

// A store's alarm fires on time even while the store is queued in the class backlog.
func TestAnAlarmOvertakesTheBacklog(t *testing.T) {
	all := newTable(t.Context(), mostFiles)
	for id, alarm := range []int64{0, 2000, 1000} {
		sl := all.addLocked(replica.Spec{Name: fmt.Sprint(id), ID: uint64(id)})
		all.enterLocked(sl, closed)
		all.wantLocked(sl, wakeLater)
		sl.alarm = alarm
		all.planLocked(sl)
	}
	storetest.Want(t, "the order", taken(&all.queue, time.Hour, load{hasFile: true}), "[2 1 0]")
}

// Stores sleep, wake, move, are damaged, are dropped and are recreated, all at once and while requests arrive.
func TestAllOfALifeAtOnce(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex // guards open
	open := map[string]*Store{}
	key := func(s *Store) string { return filepath.Dir(s.dir) + s.Name() }
	c := newSleepers(t, 3, Config{OnLeadership: func(s *Store, _ raftnode.Leadership) {
		mu.Lock()
		defer mu.Unlock()
		if s.IsClosing() {
			return
		}
		if last := open[key(s)]; last != nil && last != s {
			select {
			case <-last.Closed():
			default:
				t.Errorf("two replicas of %s are open on one node", s.Name())
			}
		}
		open[key(s)] = s
	}})
	c.add(3)
	c.may.Store(true)
	ctx, stop := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for i, m := range c.nodes {
		random, names := rand.New(rand.NewPCG(1, uint64(i))), []string{"orders", "s2", "s3", "s4"}
		clients.Go(func() { // ends with stop
			for watch.Pause(ctx, time.Duration(random.IntN(60))*time.Millisecond) == nil {
				try, cancel := context.WithTimeout(ctx, time.Duration(random.IntN(20))*time.Millisecond)
				if name := names[random.IntN(len(names))]; random.IntN(2) == 0 {
					m.Wake(try, name)
				} else {
					m.Wait(try, name, 0)
				}
				cancel()
				checkTable(t, m)
			}
		})
	}
	defer clients.Wait()
	defer stop()

	random, written := rand.New(rand.NewPCG(2, 2)), map[uint64]uint64{1: 1} // events by store id
	settle := func(spec replica.Spec) {
		c.await(spec.Name+" is whole where it belongs", func() bool {
			return !slices.ContainsFunc(c.nodes, func(m *Manager) bool {
				if !slices.Contains(spec.Holders(), m.cfg.Node.ServerID()) {
					return slotOf(m, spec.Name).phase != absent
				}
				m.WakeAsync(spec.Name)
				s, ok := m.Get(spec.Name)
				return !ok || len(s.Members()) != len(spec.Voters()) || s.Machine.LastPosition() != written[spec.ID]
			})
		})
	}
	damagedOnce := map[uint64]bool{} // a replica is repaired only twice a day
	for round := range 30 {
		spec := &c.specs[random.IntN(len(c.specs))]
		switch random.IntN(3) {
		case 0:
			spec.ID, spec.Incarnation, spec.Wanted, spec.Moved = uint64(100+round), spec.Incarnation+1, nil, false
		case 1:
			spec.Wanted, spec.Moved = spec.Members[:2+random.IntN(2)], true
		case 2:
			if s, ok := c.nodes[0].Get(spec.Name); ok && !damagedOnce[spec.ID] {
				damagedOnce[spec.ID] = true
				s.SetAside(fsm.ErrDamaged)
			}
		}
		c.reconcile()
		c.write(spec.Name, fmt.Sprint(round))
		written[spec.ID]++
		settle(*spec)
	}
	stop()
	clients.Wait()
	c.sleep()
}

// A store moves away while its replica closes. The node must still report that the replica's voters differ
// from the record.
func TestAlarmsOfAnOldRecordAreIgnored(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 3, Config{})
	c.sleep()
	m, old := c.nodes[2], c.specs[0]
	holdBack(m, backlog)
	moved := old
	moved.Wanted, moved.Moved = old.Members[:2], true
	m.Follow([]replica.Spec{moved}, nil)
	m.sleepRecords.setAlarms(m.slots["orders"], old, m.sleepRecords.read(old))
	storetest.Want(t, "sets of unexpected voters", len(m.Holdings().Voters), 1)
}
