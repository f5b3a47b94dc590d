package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/client"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// headsReader follows heads as the manual tells a program in any language to.
type headsReader struct {
	t     *testing.T
	cl    *client.Client
	ask   api.HeadsRequest
	heads map[string]api.Head
	lists int // whole ones
}

func newHeadsReader(t *testing.T, cl *client.Client, pattern string) *headsReader {
	return &headsReader{t: t, cl: cl, ask: api.HeadsRequest{Stores: pattern, Limit: 2}}
}

// next takes in what has changed, and returns the last page.
func (r *headsReader) next(waitMS int) *api.HeadsResponse {
	r.t.Helper()
	for r.ask.WaitMS = waitMS; ; r.ask.WaitMS = 0 {
		page, err := r.cl.Heads(patiently(r.t), r.ask)
		if err != nil {
			r.t.Fatal(err)
		}
		if page.Whole {
			r.heads, r.lists = map[string]api.Head{}, r.lists+1
		}
		for _, h := range page.Heads {
			r.heads[h.Store] = h
		}
		if r.ask.After = page.Next; page.End {
			return page
		}
	}
}

// String lists the stores with their positions.
func (r *headsReader) String() string {
	var all []string
	for _, store := range slices.Sorted(maps.Keys(r.heads)) {
		if h := r.heads[store]; !h.Dropped {
			all = append(all, fmt.Sprint(store, "=", h.Position, map[bool]string{true: "?"}[h.Unsure]))
		}
	}
	return strings.Join(all, " ")
}

// has wants the heads after a request that does not wait.
func (r *headsReader) has(want string) {
	r.t.Helper()
	if r.next(0); r.String() != want {
		r.t.Fatalf("the heads are %s, want %s", r, want)
	}
}

// comesTo wants the heads after requests that wait.
func (r *headsReader) comesTo(want string) {
	r.t.Helper()
	testcluster.Eventually(r.t, "the heads", func() error {
		if r.next(1000); r.String() != want {
			return fmt.Errorf("they are %s, want %s", r, want)
		}
		return nil
	})
}

// TestHeads: every node knows how far each store is, also one of which it has no replica, also
// after all were killed, and wakes none for that.
func TestHeads(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		alone := s.create("t-alone", api.StoreOptions{Nodes: "n3"}).Name()
		stores := append(s.createMany("t", 3, api.StoreOptions{}), alone)
		s.create("other", api.StoreOptions{})
		r := newHeadsReader(t, client.New(s.at(s.Nodes[0])), "t-*")
		s.sleepThrough("heads", func() {
			for _, n := range s.Nodes {
				newHeadsReader(t, client.New(s.at(n)), "t-*").has("t-0=1 t-1=1 t-2=1 t-alone=1")
			}
			r.has("t-0=1 t-1=1 t-2=1 t-alone=1")
			if page := r.next(300); len(page.Heads) > 0 {
				t.Errorf("nothing has changed, and there is %+v", page)
			}
		}, stores...)

		s.write(alone, "other")
		r.comesTo("t-0=1 t-1=1 t-2=1 t-alone=2")
		for i := range 20 { // a request that does not wait sees every acknowledged write
			if s.write(alone); r.next(0) != nil && r.heads[alone].Position != uint64(3+i) {
				t.Fatalf("after append %d: %s", 3+i, r)
			}
		}
		s.must(s.cl.DeleteStore(patiently(t), "t-1", api.ConfigDeleteRequest{}))
		s.must(s.cl.Store("t-2").EraseStream(patiently(t), "s", api.EraseRequest{}))
		s.create("t-3", api.StoreOptions{})
		r.comesTo("t-0=1 t-2=1 t-3=1 t-alone=22")
		if r.next(0); !r.heads["t-1"].Dropped || r.heads["t-2"].Erasures != 1 || r.lists != 1 {
			t.Errorf("after %d lists the heads are %+v", r.lists, r.heads)
		}

		s.asleep("t-0", alone)
		s.write("t-3")
		s.KillAll()
		s.Nodes[0].Start()
		s.Nodes[1].Start()
		r.cl = s.Client()
		testcluster.Eventually(t, "the heads without a node", func() error {
			r.ask.After = ""
			if page := r.next(0); r.String() != "t-0=1 t-2=1 t-3=2 t-alone=0?" || fmt.Sprint(page.Missing) != "[n3]" {
				if h := r.heads["t-3"]; h.Position != 2 && !h.Unsure {
					t.Fatalf("a head lacks an acknowledged write, and is not unsure: %+v", h)
				}
				return fmt.Errorf("they are %s, without %v", r, page.Missing)
			}
			return nil
		})
		s.Nodes[2].Start()
		r.comesTo("t-0=1 t-2=1 t-3=2 t-alone=22")

		s.Nodes[1].Kill()
		s.Nodes[2].Kill()
		testcluster.Eventually(t, "a node that is alone says so", func() error {
			var res api.HeadsResponse
			if err := call(s.Nodes[0].Connect(), "es.cluster.read.heads", fmt.Sprintf(`{"stores":"t-*","after":%q,"wait_ms":100}`, r.ask.After), &res); !errors.Is(err, api.ErrNotReady) {
				return fmt.Errorf("it answers %+v, %v", res, err)
			}
			return nil
		})
	})
}

// TestHeadsOfStoresThatSleepNoMore: a store that is opened at a start, though it has a note of its
// sleep, applies no entry until it is written to.
func TestHeadsOfStoresThatSleepNoMore(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1, sleepSoon...))
		s.asleep(s.createMany("t", 2, api.StoreOptions{})...)
		s.Nodes[0].Stop()
		s.Nodes[0].Flags("--sleep-after", "0")
		s.Nodes[0].Start()
		newHeadsReader(t, s.Client(), "t-*").comesTo("t-0=1 t-1=1")
	})
}

// TestHeadsOfAUser: a user gets its stores and no others, and those of a role that it gets later.
func TestHeadsOfAUser(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		g, must := startGuarded(t, 1), answered(t)
		must(g.admin.ChangeStoresOnce(patiently(t), putsOf("r", "a-1", "b-1", "payroll")))
		r := newHeadsReader(t, client.New(g.Nodes[0].Connect(g.add("a", grantOf(api.Consumer, "a-*")).login())), "")
		r.has("a-1=0")
		must(g.admin.PutUser(patiently(t), "a", api.UserPutRequest{Grants: []api.Grant{grantOf(api.Consumer, "a-*", "b-*")}}))
		r.comesTo("a-1=0 b-1=0")
		for payload, want := range map[string]error{
			`{"stores":"a.*"}`: api.ErrBadName, `{"limit":10001}`: api.ErrBadRequest, `{"wait_ms":-1}`: api.ErrBadRequest,
			`{"after":7}`: api.ErrBadRequest, `{"subscription":"a b"}`: api.ErrBadName,
		} {
			if err := call(r.cl.Conn(), "es.cluster.read.heads", payload, new(api.HeadsResponse)); !errors.Is(err, want) {
				t.Errorf("%s: %v", payload, err)
			}
		}
		for _, after := range []string{"nonsense", "1:ffffffffffffffff:n1", r.ask.After[:strings.IndexByte(r.ask.After, ':')] + ":ffffff:n1"} {
			if page, err := r.cl.Heads(patiently(t), api.HeadsRequest{After: after, WaitMS: api.MaxWait}); err != nil || !page.Whole || len(page.Heads) != 2 {
				t.Errorf("after %s: %+v, %v", after, page, err)
			}
		}

		// A view keeps what it has of a store that the user may no longer see.
		must(g.admin.Store("b-1").Append(patiently(t), "s", []api.NewEvent{{Type: "T"}}, client.Any))
		must(g.admin.PutUser(patiently(t), "a", api.UserPutRequest{Grants: []api.Grant{grantOf(api.Reader, "a-*", "b-*")}}))
		m := newStoreCounts()
		v := m.views(r.cl.Across("*"))
		must(nil, v.CatchUp(patiently(t)))
		must(g.admin.PutUser(patiently(t), "a", api.UserPutRequest{Grants: []api.Grant{grantOf(api.Reader, "a-*")}}))
		if err := v.CatchUp(patiently(t)); !errors.Is(err, api.ErrForbidden) || m.of("b-1") != 1 {
			t.Errorf("the view has %d events, and ends with %v", m.of("b-1"), err)
		}
	})
}

// TestAnErasureIsFollowedWhenTheRoleComes: the list of erased stores passes over those that the user
// does not see, and a follower still gets them later.
func TestAnErasureIsFollowedWhenTheRoleComes(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		g, must := startGuarded(t, 1), answered(t)
		must(g.admin.ChangeStoresOnce(patiently(t), putsOf("r", "a-1", "b-1")))
		must(g.admin.EraseStore(patiently(t), "b-1", api.StoreEraseRequest{}))
		must(g.admin.EraseStore(patiently(t), "a-1", api.StoreEraseRequest{}))
		cl := client.New(g.Nodes[0].Connect(g.add("a", grantOf(api.Consumer, "a-*")).login()))
		for e := range cl.FollowStoreErasures(patiently(t), "*", "crm") {
			if e.Store == "b-1" {
				return
			}
			must(cl.AckStoreErased(patiently(t), e.Store, api.StoreErasedAckRequest{Follower: "crm", Incarnation: e.Incarnation}))
			must(g.admin.PutUser(patiently(t), "a", api.UserPutRequest{Grants: []api.Grant{grantOf(api.Consumer, "a-*", "b-*")}}))
		}
		t.Error("the erasure of b-1 has not come")
	})
}

// TestHeadsThroughAHub: each request may reach another node, and the list still comes once.
func TestHeadsThroughAHub(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		h := newHub(t, "app").start()
		s := newSleepers(t, testcluster.Start(t, 3, "--leaf-remote", h.remote(), "--leaf-creds", h.creds["app"]))
		s.create("orders", api.StoreOptions{})
		s.createMany("t", 5, api.StoreOptions{})
		h.serves("app", 3)
		r := newHeadsReader(t, client.New(h.connect("app")), "t-*")
		for i := range 10 {
			s.write("t-0")
			r.comesTo(fmt.Sprintf("t-0=%d t-1=1 t-2=1 t-3=1 t-4=1", i+2))
		}
		if r.lists != 1 {
			t.Errorf("the stores were listed %d times", r.lists)
		}
	})
}

// TestHeadsThroughAnUpgrade: there are none beside a node of 0.3.0, and then also those of
// stores that fell asleep under it.
func TestHeadsThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.Release030)
	t.Parallel()
	c := testcluster.New(t, 3, sleepSoon...)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	s.must(s.create("t-0", api.StoreOptions{}).Subscription("mail").Create(patiently(t), api.SubscriptionConfig{}))
	s.asleep("t-0")
	c.Use(testcluster.Binary(t))
	s.restartEach(c.Nodes[:2], func(*testcluster.Node) {})
	for _, n := range c.Nodes[1:] {
		if _, err := client.New(n.Connect()).Heads(patiently(t), api.HeadsRequest{}); !errors.Is(err, api.ErrFeature) {
			t.Errorf("at %s: %v", n.Name, err)
		}
	}
	sh := newReaderShell(t, "NATS_URL="+c.Nodes[2].URL())
	sh.pasteSaying("quorate backup --all b; quorate backup --all b --continue --expect-every 1h", "part-0001")
	s.restartEach(c.Nodes[2:], func(*testcluster.Node) {})
	page, err := s.cl.Heads(patiently(t), api.HeadsRequest{Subscription: "mail"})
	if err != nil || len(page.Heads) != 1 || page.Heads[0].Position != 1 || page.Heads[0].Backlog == nil || !page.Heads[0].Backlog.Pending {
		t.Errorf("%+v, %v", page, err)
	}
}

// storeCounts is a read model in memory: the number of events of each store.
type storeCounts struct {
	mu     sync.Mutex // guards counts
	counts map[string]int
}

func newStoreCounts() *storeCounts { return &storeCounts{counts: map[string]int{}} }

func (m *storeCounts) of(store string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.counts[store]
}

func (m *storeCounts) views(a *client.Across) *client.Views {
	return &client.Views{
		Stores: a, OnStuck: func(string, error) {},
		Apply: func(_ context.Context, b client.StoreBatch) error {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.counts[b.Store] += len(b.Events)
			return nil
		},
		Drop: func(_ context.Context, store string) error {
			m.mu.Lock()
			defer m.mu.Unlock()
			delete(m.counts, store)
			return nil
		},
	}
}

// background runs work until stop is called, or the test ends.
func background(t *testing.T, work func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() { work(ctx) })
	stop = func() { cancel(); running.Wait() }
	t.Cleanup(stop)
	return stop
}

// TestPatternsAndSleep: a view and a consumer let stores sleep, wake none when they start again, and
// continue beside stores that have no replica left.
func TestPatternsAndSleep(t *testing.T) {
	virtual(t, inSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, sleepSoon...))
		stores, across, m := s.createMany("t", 3, api.StoreOptions{}), client.New(s.at(s.Nodes[0])).Across("t-*"), newStoreCounts()
		v := m.views(across)
		v.Name = "counts"
		s.sleepThrough("building a view", func() { s.must(nil, v.CatchUp(patiently(t))) }, stores...)

		consumed := make(chan string, 100)
		sub := across.Subscription("mail", api.SubscriptionConfig{})
		sub.Erasures, sub.OnStuck = true, func(string, error) {}
		follow := func() (stop func()) {
			stopView := background(t, func(ctx context.Context) { v.Run(ctx) })
			stopConsumer := background(t, func(ctx context.Context) {
				for m, err := range sub.Messages(ctx, client.ConsumeOptions{}) {
					if err == nil {
						m.Ack()
						consumed <- m.Store().Name()
					}
				}
			})
			return func() { stopView(); stopConsumer() }
		}
		wantConsumed := func(want ...string) {
			t.Helper()
			for len(want) > 0 {
				select {
				case store := <-consumed:
					want = slices.DeleteFunc(slices.Clone(want), func(s string) bool { return s == store })
				case <-patiently(t).Done():
					t.Fatalf("nothing has come from %v; stuck are %v", want, sub.Stuck())
				}
			}
		}
		built := v.Status().Heard
		stop := follow()
		wantConsumed(stores...)
		// A write that is in the view's first list is no change to it, and is not reported.
		testcluster.Eventually(t, "the view follows the stores", func() error {
			if status := v.Status(); !status.Heard.After(built) || !status.CaughtUp {
				return fmt.Errorf("%+v", status)
			}
			return nil
		})
		s.write("t-1")
		wantConsumed("t-1")
		testcluster.Eventually(t, "the view has told the store", func() error {
			if info, err := s.cl.Store("t-1").Subscription("counts").Info(patiently(t)); err != nil || info.Cursor != 2 {
				return fmt.Errorf("%+v, %v", info, err)
			}
			return nil
		})
		s.sleepThrough("a restart", func() {
			stop()
			stop = follow()
			s.create("t-new", api.StoreOptions{})
			wantConsumed("t-new")
			s.must(nil, v.WaitFor(patiently(t), "t-new", 1))
		}, stores...)

		stop()
		lost := s.createMany("t-lost", 40, api.StoreOptions{Nodes: "n3"}) // more than there are workers
		s.Nodes[2].Kill()
		follow()
		s.write("t-2")
		wantConsumed("t-2")
		s.must(nil, v.WaitFor(patiently(t), "t-2", 2))
		testcluster.Eventually(t, "the stores are named", func() error {
			if len(v.Stuck()) != len(lost) || len(sub.Stuck()) != len(lost) {
				return fmt.Errorf("stuck are %d and %d", len(v.Stuck()), len(sub.Stuck()))
			}
			return nil
		})
		s.Nodes[2].Start()
		wantConsumed(lost...)
		for _, store := range lost {
			s.must(nil, v.WaitFor(patiently(t), store, 1))
		}
	})
}
