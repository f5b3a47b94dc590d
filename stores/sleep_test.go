package stores

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"weak"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/raftnode"
	"github.com/quorate/quorate/stores/delivery"
	"github.com/quorate/quorate/stores/internal/storetest"
	"github.com/quorate/quorate/stores/replica"
	"github.com/quorate/quorate/stores/scrub"
)

// sleepers are nodes whose stores sleep as soon as the test lets them.
type sleepers struct {
	t     *testing.T
	cfg   Config
	disks []*raftnode.Identity
	nodes []*Manager     // nil for a stopped node
	specs []replica.Spec // specs[0] is the store "orders"
	addrs sync.Map
	may   atomic.Bool
	ahead atomic.Int64 // how far the nodes' clock is ahead
}

func newSleepers(t *testing.T, nodes int, cfg Config) *sleepers {
	c := &sleepers{t: t, nodes: make([]*Manager, nodes), specs: []replica.Spec{{Name: "orders", ID: 1, Incarnation: 1}}}
	cfg.SleepAfter, cfg.OnFatal = cmp.Or(cfg.SleepAfter, 20*time.Millisecond), func(err error) { t.Error(err) }
	cfg.Withdraw = func(*Store) (func(), error) {
		if !c.may.Load() {
			return func() {}, errUsed
		}
		return func() {}, nil
	}
	cfg.Now = func() time.Time { return time.Now().Add(time.Duration(c.ahead.Load())) }
	c.cfg = cfg
	for i := range nodes {
		disk, err := raftnode.OpenIdentity(t.TempDir(), fmt.Sprint("n", i+1), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { c.stop(i); disk.Close() })
		c.disks, c.specs[0].Members = append(c.disks, disk), append(c.specs[0].Members, disk.ServerID())
	}
	for i := range nodes {
		c.start(i)
	}
	c.write("orders", "first")
	return c
}

func (c *sleepers) start(i int) *Manager {
	id := c.disks[i].ServerID()
	_, again := c.addrs.Load(id)
	node, err := raftnode.Open(raftnode.Config{
		Identity: c.disks[i], Listen: "127.0.0.1:0", ClusterID: func() string { return "c" },
		HasData: again, Segment: 1 << 20,
		Resolve: func(id string) (string, error) {
			if addr, ok := c.addrs.Load(id); ok {
				return addr.(string), nil
			}
			return "", errors.New("not heard yet")
		},
	})
	if err != nil {
		c.t.Fatal(err)
	}
	c.addrs.Store(id, node.Addr())
	cfg := c.cfg
	cfg.Node, cfg.Dir = node, c.disks[i].Dir()
	m := NewManager(cfg)
	c.nodes[i] = m
	// The nodes watch each other only while the config store is open.
	if _, err := m.Open(replica.Spec{Name: api.ConfigStore, Incarnation: 1, Members: c.specs[0].Members}); err != nil {
		c.t.Fatal(err)
	}
	m.Reconcile(c.specs)
	return m
}

func (c *sleepers) stop(i int) {
	if m := c.nodes[i]; m != nil {
		checkTable(c.t, m)
		if err := errors.Join(m.Close(), m.CloseConfig(), m.cfg.Node.Close()); err != nil {
			c.t.Error(err)
		}
	}
	c.nodes[i] = nil
}

func (c *sleepers) running() []*Manager {
	return slices.DeleteFunc(slices.Clone(c.nodes), func(m *Manager) bool { return m == nil })
}

func (c *sleepers) reconcile() {
	for _, m := range c.running() {
		m.Reconcile(c.specs)
	}
}

// add creates n more stores.
func (c *sleepers) add(n int) {
	for range n {
		id := uint64(len(c.specs) + 1)
		c.specs = append(c.specs,
			replica.Spec{Name: fmt.Sprint("s", id), ID: id, Incarnation: 1, Members: c.specs[0].Members})
	}
	c.reconcile()
}

func (c *sleepers) await(what string, ok func() bool) {
	c.t.Helper()
	if !storetest.ComesTrue(c.t, ok) {
		c.t.Fatalf("waited in vain until %s", what)
	}
}

// write wakes the store, appends to the stream s, and returns the leader.
func (c *sleepers) write(store, id string) (s *Store) {
	c.await(store+" takes a write", func() bool {
		c.running()[0].Wake(c.t.Context(), store)
		return slices.ContainsFunc(c.running(), func(m *Manager) bool {
			s, _ = m.Get(store)
			if s == nil {
				return false
			}
			return s.Delivers() && appendTo(s, "s", id, 10) == nil
		})
	})
	return s
}

// sleep returns when all replicas are closed. Those that wake afterwards stay awake.
func (c *sleepers) sleep() {
	c.t.Helper()
	c.may.Store(true)
	defer c.may.Store(false)
	c.await("all sleep", func() bool {
		asleep := true
		for _, m := range c.running() {
			for _, spec := range c.specs {
				s, open := m.Get(spec.Name)
				if open {
					s.Maintain(nil)
				}
				asleep = asleep && !open && (!slotOf(m, spec.Name).here || m.sleepRecords.byName(spec.Name) != nil)
			}
		}
		return asleep
	})
}

// woken waits, without waking the store itself, until orders is awake at node i and has reached the position.
func (c *sleepers) woken(i int, position uint64) (s *Store) {
	c.t.Helper()
	c.await("the store wakes", func() bool {
		s, _ = c.nodes[i].Get("orders")
		return s != nil && !s.Asleep() && s.Leadership().Leader != "" && s.Machine.LastPosition() == position
	})
	return s
}

// restart restarts the only node, which must find no reason to open orders.
func (c *sleepers) restart() *Manager {
	c.t.Helper()
	c.stop(0)
	m := c.start(0)
	m.want(m.slots["orders"], wakeLater)
	c.await("the note is looked at", func() bool {
		sl := slotOf(m, "orders")
		return !sl.busy && !sl.wants.has(wakeLater)
	})
	if _, open := m.Get("orders"); open {
		c.t.Fatal("the store is open after a start")
	}
	return m
}

func TestSleepLastsOverAStartAndARead(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	c.sleep()
	m := c.restart()
	c.await("it is read", func() bool {
		s, err := m.Wait(t.Context(), "orders", 1)
		if err != nil {
			t.Fatal(err)
		}
		page, refused := s.ReadAll(t.Context(), api.ReadAllRequest{})
		return refused == nil && len(page.Events) == 1
	})
	c.sleep()
	if st := m.Sleep(); st.Asleep != 1 || st.Awake != 0 || st.Wakes != 0 {
		t.Errorf("%+v, want one that sleeps and never woke", st)
	}
	c.write("orders", "second")
	c.woken(0, 2)
}

// A closed manager must not report a replica as waking, because the other members would delay their election
// for it.
func TestANodeThatClosesPromisesNoWake(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	c.sleep()
	m := c.nodes[0]
	if err := m.Close(); err != nil {
		t.Fatal(err)
	}
	if (sleeper{m}).Wake(c.specs[0].Group()) {
		t.Error("the replica is reported as waking, though it will never open")
	}
}

func TestSleepEndsWhenItIsTurnedOff(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	c.add(openAtOnce)
	c.sleep()
	c.stop(0)
	c.cfg.SleepAfter = -1
	m := c.start(0)
	c.await("all are awake", func() bool { return m.Sleep().Awake == len(c.specs) })
}

func TestSleepEndsForMaxAge(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	setMetadata(t, c.woken(0, 1), "s", api.StreamMetadataRequest{MaxAge: 600})
	c.sleep()
	m := c.restart()
	c.ahead.Add(int64(601 * time.Second))
	s := c.woken(0, 1)
	c.sleep()
	if events, _ := s.Scavenged(); events != 1 || m.sleepRecords.byName("orders").Due != 0 {
		t.Errorf("%d events are scavenged, and the note says %+v", events, m.sleepRecords.byName("orders").summary)
	}
}

func TestSleepEndsForAListenerAndAPostponedPush(t *testing.T) {
	t.Parallel()
	p := &pushed{events: make(chan api.DeliveredEvent, 10)}
	c := newSleepers(t, 1, Config{Push: p})
	createSubscription(t, c.woken(0, 1), api.SubscriptionConfig{DeliverSubject: "out"})
	c.sleep()
	c.restart()
	p.listens.Store(true)
	c.await("the event is pushed", func() bool { return len(p.events) == 1 })
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return c.woken(0, 1).NackSubscription("mail",
			api.SubscriptionNackRequest{Positions: []uint64{1}, LaterMS: api.Delays{time.Hour.Milliseconds()}}, done)
	})
	c.sleep()
	c.ahead.Add(int64(time.Hour))
	c.await("it is pushed again", func() bool { return len(p.events) == 2 })
}

func TestSleepEndsForARoutineScrub(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	s := c.woken(0, 1)
	appendTexts(t, s, "deleted", "GONE")
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return s.DeleteStream("deleted", api.DeleteStreamRequest{}, done)
	})
	c.sleep()
	m := c.restart()
	c.ahead.Add(int64(scrub.PassEvery))
	c.woken(0, 2)
	c.sleep()
	if files, due := filesWith(m, "GONE"), m.sleepRecords.byName("orders").Scrub; len(files) > 0 || due != 0 {
		t.Errorf("the event is in %v, and a scrub is due at %d", files, due)
	}
}

func TestSleepEndsForAMemberThatIsBack(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 3, Config{})
	c.sleep()
	c.stop(2)
	c.write("orders", "second")
	c.sleep()
	c.start(2)
	c.woken(2, 2)
	c.sleep()
}

func TestSleepEndsForOtherPlaces(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 3, Config{})
	c.sleep()
	spec := &c.specs[0]
	spec.Wanted, spec.Moved = spec.Members[:1], true
	c.reconcile()
	c.await("two replicas have left", func() bool {
		return !exists(dirOf(c.nodes[1], *spec)) && !exists(dirOf(c.nodes[2], *spec))
	})
	c.sleep()
	spec.Wanted = spec.Members
	c.reconcile()
	c.woken(2, 1)
	c.sleep()
}

func TestStoresThatWakeInTheBackgroundAreCounted(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	count := &c.nodes[0].background
	c.add(openAtOnce + 3)
	c.await("those opened in the background count", func() bool { return count.Load() == 3 })
	last := c.specs[len(c.specs)-1].Name
	s, _ := c.nodes[0].Get(last)
	c.await("the entry with its members is applied", func() bool { return c.nodes[0].sleeper.noticeWrites(s) > 0 })
	storetest.Want(t, "stores", count.Load(), 3)
	c.write(last, "first")
	c.await("one that is used does not count", func() bool { return count.Load() == 2 })
	c.sleep()
	storetest.Want(t, "closed stores", count.Load(), 0)
}

func TestStoresYieldFilesToConnections(t *testing.T) {
	t.Parallel()
	var taken atomic.Int64
	free := func() int { return 100 - int(taken.Load()) }
	c := newSleepers(t, 1, Config{SleepAfter: time.Hour, FreeDescriptors: free})
	c.add(7)
	taken.Store(97)
	c.may.Store(true)
	c.await("a third of the free files is left", func() bool { return c.nodes[0].Sleep().Awake <= 2 })
}

func TestSleepComesSoonWhenFilesAreShort(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{SleepAfter: time.Hour})
	m := c.nodes[0]
	c.add(7)
	m.files.Store(4)
	c.may.Store(true)
	c.await("half of the files are free", func() bool { return m.Sleep().Awake <= 2 })
	m.files.Store(8)
	for _, spec := range c.specs {
		c.write(spec.Name, "more")
		if open := len(m.openIn(readOnly, awake)); open > 6 {
			t.Fatalf("%d replicas are open with 8 files", open)
		}
	}
}

func TestSleepEndsWithADrop(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	setMetadata(t, c.woken(0, 1), "s", api.StreamMetadataRequest{MaxAge: 600})
	c.sleep()
	m, old := c.nodes[0], c.specs[0]
	applied, ended := m.sleepRecords.byName("orders").Applied, make(chan error)
	go func() { ended <- m.sleepRecords.awaitWake(t.Context(), "orders", applied) }()
	c.await("a request waits", func() bool { return slotOf(m, "orders").changed != nil })
	m.Reconcile(nil)
	storetest.Want(t, "the end of the wait", <-ended, nil)
	groups, err := m.cfg.Node.LoggedGroups()
	if st := m.Sleep(); err != nil || slices.Contains(groups, old.Group()) || exists(dirOf(m, old)) ||
		st.Asleep > 0 || st.Wakes > 0 {
		t.Errorf("it woke, or something is left: %v, %v, %+v", groups, err, st)
	}
	m.mu.Lock()
	waiting := len(m.queue.waiting[alarms])
	m.mu.Unlock()
	storetest.Want(t, "alarms", waiting, 0)
	for range 2 { // the second store replaces a sleeping one
		c.specs[0].ID++
		c.specs[0].Incarnation++
		c.reconcile()
		storetest.Want(t, "events of the new store",
			c.write("orders", fmt.Sprint(c.specs[0].ID)).Machine.LastPosition(), 1)
		c.sleep()
	}
	storetest.Want(t, "stores asleep", m.Sleep().Asleep, 1)
}

func TestSleepHidesDamageUntilAWake(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 3, Config{})
	c.sleep()
	c.stop(2)
	path := filepath.Join(c.disks[2].Dir(), "stores", c.specs[0].Group().String(), replica.StateFile)
	if err := os.WriteFile(path, slices.Repeat([]byte("junk"), 16<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	c.start(2).Wake(t.Context(), "orders")
	c.woken(2, 1)
	c.sleep()
}

func TestSleepEndsWhenAFailedOpenIsTriedAgain(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	c.sleep()
	m := c.nodes[0]
	m.fail(m.slots["orders"], c.specs[0], errors.New("too many open files"))
	holdBack(m, backlog) // the retry must not wait for the backlog
	c.may.Store(true)
	hurry(m, "orders")
	c.await("it has not failed", func() bool { return len(m.Failures()) == 0 })
}

func TestSleepChangesNoAnswerAtTheEnd(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	m, s, end := c.nodes[0], c.woken(0, 1), uint64(1)
	createSubscription(t, s, api.SubscriptionConfig{})
	over, cancel := context.WithCancel(t.Context())
	cancel()
	c.sleep()
	if got := m.FetchAtEnd(t.Context(), over, "orders", "mail", false); got != nil {
		t.Errorf("an event waits, and the note answers %+v", got)
	}
	s = c.write("orders", "first") // a duplicate
	fetchAll(s)
	storetest.MustChange(t, func(done replica.Done) *api.Error {
		return s.AckSubscription("mail", api.SubscriptionAckRequest{Positions: []uint64{1}}, done)
	})
	fetched, _ := fetchAll(s)
	reads := map[*api.ReadAllRequest]*api.ReadResponse{
		{}: nil, {After: &end, Backward: true}: nil, {After: &end, Incarnation: 9}: nil, {After: &end, Limit: -1}: nil,
	}
	for _, r := range []api.ReadAllRequest{{After: &end}, {After: &end, Incarnation: 1}, {
		After: &end, Query: &api.Query{Items: []api.QueryItem{{StreamPrefixes: []string{"s"}}}},
	}} {
		var err *api.Error
		if reads[&r], err = s.ReadAll(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	c.sleep()
	for r, awake := range reads {
		if got := m.sleepRecords.readAtEnd(t.Context(), over, "orders", r); !reflect.DeepEqual(got, awake) {
			t.Errorf("%+v: got %+v, want %+v", r, got, awake)
		}
	}
	if got := m.FetchAtEnd(t.Context(), over, "orders", "mail", false); got == nil || !reflect.DeepEqual(got, fetched) {
		t.Errorf("fetched %+v, want %+v", got, fetched)
	}
}

func TestSleepFreesAStoresMemory(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 3, Config{})
	var replicas []weak.Pointer[Store]
	for i := range c.nodes {
		replicas = append(replicas, weak.Make(c.woken(i, 1)))
	}
	c.sleep()
	c.await("the replicas are collected", func() bool {
		runtime.GC()
		return !slices.ContainsFunc(replicas, func(p weak.Pointer[Store]) bool { return p.Value() != nil })
	})
}

// A dead consumer must not disappear from the metrics when its store falls asleep.
func TestSleepKeepsLagInSight(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	createSubscription(t, c.woken(0, 1), api.SubscriptionConfig{})
	c.sleep()
	c.restart()
	var sum Sum
	named := c.nodes[0].Sleepers(func(_ uint64, s Sum) { sum = s })
	if sum.Events != 1 || sum.Lag != 1 || sum.DiskBytes == 0 || len(named) != 1 || len(named[0].Backlogs) != 1 {
		t.Fatalf("asleep: %+v, %+v", sum, named)
	}
	if b := named[0].Backlogs[0]; b != (delivery.Backlog{Subscription: "mail", Lag: 1, Oldest: b.Oldest}) ||
		b.Oldest == 0 {
		t.Errorf("asleep: %+v", b)
	}
	c.write("orders", "second")
	named = c.nodes[0].Sleepers(func(_ uint64, s Sum) { t.Errorf("awake: %+v", s) })
	if len(named) > 0 {
		t.Errorf("awake: %+v", named)
	}
}

func TestATallyNamesTheWorstSleepers(t *testing.T) {
	all, worst := newTally(), new(slot)
	all.add(worst, &sleepRecord{
		SleepRecord: new(raftnode.SleepRecord), summary: &summary{Backlogs: []delivery.Backlog{{Parked: 1}}},
	})
	owing, failing := new(slot), new(slot)
	all.add(owing, &sleepRecord{
		SleepRecord: new(raftnode.SleepRecord), summary: &summary{Backlogs: []delivery.Backlog{{OwedSince: 1}}},
	})
	all.add(failing, &sleepRecord{
		SleepRecord: new(raftnode.SleepRecord), summary: &summary{Backlogs: []delivery.Backlog{{Failing: 1}}},
	})
	for range 5 * maxSleepers {
		all.add(new(slot), &sleepRecord{
			SleepRecord: new(raftnode.SleepRecord), summary: &summary{Backlogs: []delivery.Backlog{{Lag: 2}}},
		})
	}
	if all.named[worst].Parked != 1 || all.named[owing].Backlogs == nil || all.named[failing].Failing != 1 ||
		len(all.named) >= 2*maxSleepers {
		t.Errorf("%d are named, among them %+v", len(all.named), all.named[worst])
	}
}

func TestSleepersAreOwedToANodeUntilTheyWake(t *testing.T) {
	c := newSleepers(t, 1, Config{})
	c.sleep()
	m, self := c.nodes[0], c.specs[0].Members[0]
	holdBack(m, backlog)
	m.sleepRecords.setAlarms(m.slots["orders"], c.specs[0],
		&sleepRecord{SleepRecord: &raftnode.SleepRecord{Absent: []string{self, "n2~down"}}, summary: new(summary)})
	m.sleepRecords.ringAlarms()
	storetest.Want(t, "owed", fmt.Sprint(m.Owed()), "map[n1:[orders]]")
	c.write("orders", "second")
	storetest.Want(t, "owed after the wake", len(m.Owed()), 0)
}

// In a small cluster, a starting node wakes the stores that fell asleep under another setting, such as that
// of 0.3.0.
func TestFewStoresWakeAtAStart(t *testing.T) {
	t.Parallel()
	c := newSleepers(t, 1, Config{})
	c.sleep()
	c.stop(0)
	c.cfg.SleepAfter = 0
	c.start(0)
	c.woken(0, 1)
}
