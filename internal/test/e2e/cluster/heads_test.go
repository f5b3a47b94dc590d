package cluster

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
	"github.com/quorate/quorate/internal/test/e2e"
	"github.com/quorate/quorate/internal/test/testcluster"
)

// headsReader follows the stores' heads in the way that the manual describes for programs in any language.
type headsReader struct {
	t     *testing.T
	cl    *client.Client
	ask   api.HeadsRequest
	heads map[string]api.Head
	lists int // number of complete lists received
}

func newHeadsReader(t *testing.T, cl *client.Client, pattern string) *headsReader {
	return &headsReader{t: t, cl: cl, ask: api.HeadsRequest{Stores: pattern, Limit: 2}}
}

// next applies what has changed, and returns the last page.
func (r *headsReader) next(waitMS int) *api.HeadsResponse {
	r.t.Helper()
	for r.ask.WaitMS = waitMS; ; r.ask.WaitMS = 0 {
		page, err := r.cl.Heads(e2e.Patiently(r.t), r.ask)
		if err != nil {
			r.t.Fatal(err)
		}
		if page.Whole {
			r.heads, r.lists = map[string]api.Head{}, r.lists+1
		}
		for _, h := range page.Heads {
			r.heads[h.Store] = h
		}
		r.ask.After = page.Next
		if page.End {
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

// has checks the heads after a request that does not wait.
func (r *headsReader) has(want string) {
	r.t.Helper()
	r.next(0)
	if r.String() != want {
		r.t.Fatalf("the heads are %s, want %s", r, want)
	}
}

// comesTo sends requests that wait, until the heads are as expected.
func (r *headsReader) comesTo(want string) {
	r.t.Helper()
	testcluster.Eventually(r.t, "the heads", func() error {
		r.next(1000)
		if r.String() != want {
			return fmt.Errorf("they are %s, want %s", r, want)
		}
		return nil
	})
}

// TestHeads: every node knows each store's head, even without a replica of the store and after all nodes were
// killed. Finding out wakes no store.
func TestHeads(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		alone := s.Create("t-alone", api.StoreOptions{Nodes: "n3"}).Name()
		stores := append(s.CreateMany("t", 3, api.StoreOptions{}), alone)
		s.Create("other", api.StoreOptions{})
		r := newHeadsReader(t, client.New(s.At(s.Nodes[0])), "t-*")
		s.SleepThrough("heads", func() {
			for _, n := range s.Nodes {
				newHeadsReader(t, client.New(s.At(n)), "t-*").has("t-0=1 t-1=1 t-2=1 t-alone=1")
			}
			r.has("t-0=1 t-1=1 t-2=1 t-alone=1")
			if page := r.next(300); len(page.Heads) > 0 {
				t.Errorf("nothing has changed, and there is %+v", page)
			}
		}, stores...)

		s.Write(alone, "other")
		r.comesTo("t-0=1 t-1=1 t-2=1 t-alone=2")
		for i := range 20 { // a request that does not wait sees every acknowledged write
			s.Write(alone)
			if r.next(0) != nil && r.heads[alone].Position != uint64(3+i) {
				t.Fatalf("after append %d: %s", 3+i, r)
			}
		}
		s.Must(s.Cl.DeleteStore(e2e.Patiently(t), "t-1", api.ConfigDeleteRequest{}))
		s.Must(s.Cl.Store("t-2").EraseStream(e2e.Patiently(t), "s", api.EraseRequest{}))
		s.Create("t-3", api.StoreOptions{})
		r.comesTo("t-0=1 t-2=1 t-3=1 t-alone=22")
		r.next(0)
		if !r.heads["t-1"].Dropped || r.heads["t-2"].Erasures != 1 || r.lists != 1 {
			t.Errorf("after %d lists the heads are %+v", r.lists, r.heads)
		}

		s.Asleep("t-0", alone)
		s.Write("t-3")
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
			if err := e2e.Call(s.Nodes[0].Connect(),
				"es.cluster.read.heads", fmt.Sprintf(`{"stores":"t-*","after":%q,"wait_ms":100}`, r.ask.After),
				&res); !errors.Is(err, api.ErrNotReady) {
				return fmt.Errorf("it answers %+v, %v", res, err)
			}
			return nil
		})
	})
}

// TestHeadsOfStoresThatSleepNoMore: a store that was asleep, and is opened at startup because sleep is turned
// off, applies no entry until it is written to. Its head must still be known.
func TestHeadsOfStoresThatSleepNoMore(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 1, e2e.SleepSoon...))
		s.Asleep(s.CreateMany("t", 2, api.StoreOptions{})...)
		s.Nodes[0].Stop()
		s.Nodes[0].Flags("--sleep-after", "0")
		s.Nodes[0].Start()
		newHeadsReader(t, s.Client(), "t-*").comesTo("t-0=1 t-1=1")
	})
}

// TestHeadsOfAUser: a user gets its stores and no others, and those of a role that it gets later.
func TestHeadsOfAUser(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, must := e2e.StartGuarded(t, 1), e2e.Answered(t)
		must(g.Admin.ChangeStoresOnce(e2e.Patiently(t), e2e.PutsOf("r", "a-1", "b-1", "payroll")))
		r := newHeadsReader(t,
			client.New(g.Nodes[0].Connect(g.AddUser("a", e2e.GrantOf(api.Consumer, "a-*")).Login())), "")
		r.has("a-1=0")
		must(g.Admin.PutUser(e2e.Patiently(t),
			"a", api.UserPutRequest{Grants: []api.Grant{e2e.GrantOf(api.Consumer, "a-*", "b-*")}}))
		r.comesTo("a-1=0 b-1=0")
		for payload, want := range map[string]error{
			`{"stores":"a.*"}`: api.ErrBadName, `{"limit":10001}`: api.ErrBadRequest,
			`{"wait_ms":-1}`: api.ErrBadRequest,
			`{"after":7}`:    api.ErrBadRequest, `{"subscription":"a b"}`: api.ErrBadName,
		} {
			if err := e2e.Call(r.cl.Conn(), "es.cluster.read.heads", payload,
				new(api.HeadsResponse)); !errors.Is(err, want) {
				t.Errorf("%s: %v", payload, err)
			}
		}
		for _, after := range []string{
			"nonsense", "1:ffffffffffffffff:n1", r.ask.After[:strings.IndexByte(r.ask.After, ':')] + ":ffffff:n1",
		} {
			if page, err := r.cl.Heads(e2e.Patiently(t),
				api.HeadsRequest{After: after, WaitMS: api.MaxWait}); err != nil ||
				!page.Whole || len(page.Heads) != 2 {
				t.Errorf("after %s: %+v, %v", after, page, err)
			}
		}

		// A view keeps what it has of a store that the user has lost the right to see.
		must(g.Admin.Store("b-1").Append(e2e.Patiently(t), "s", []api.NewEvent{{Type: "T"}}, client.Any))
		must(g.Admin.PutUser(e2e.Patiently(t), "a",
			api.UserPutRequest{Grants: []api.Grant{e2e.GrantOf(api.Reader, "a-*", "b-*")}}))
		m := newStoreCounts()
		v := m.views(r.cl.Across("*"))
		must(nil, v.CatchUp(e2e.Patiently(t)))
		must(g.Admin.PutUser(e2e.Patiently(t),
			"a", api.UserPutRequest{Grants: []api.Grant{e2e.GrantOf(api.Reader, "a-*")}}))
		if err := v.CatchUp(e2e.Patiently(t)); !errors.Is(err, api.ErrForbidden) || m.of("b-1") != 1 {
			t.Errorf("the view has %d events, and ends with %v", m.of("b-1"), err)
		}
	})
}

// TestAnErasureIsFollowedWhenTheRoleComes: the list of erased stores skips those that the user does not see,
// and a follower still gets them later.
func TestAnErasureIsFollowedWhenTheRoleComes(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		g, must := e2e.StartGuarded(t, 1), e2e.Answered(t)
		must(g.Admin.ChangeStoresOnce(e2e.Patiently(t), e2e.PutsOf("r", "a-1", "b-1")))
		must(g.Admin.EraseStore(e2e.Patiently(t), "b-1", api.StoreEraseRequest{}))
		must(g.Admin.EraseStore(e2e.Patiently(t), "a-1", api.StoreEraseRequest{}))
		cl := client.New(g.Nodes[0].Connect(g.AddUser("a", e2e.GrantOf(api.Consumer, "a-*")).Login()))
		for e := range cl.FollowStoreErasures(e2e.Patiently(t), "*", "crm") {
			if e.Store == "b-1" {
				return
			}
			must(cl.AckStoreErased(e2e.Patiently(t), e.Store,
				api.StoreErasedAckRequest{Follower: "crm", Incarnation: e.Incarnation}))
			must(g.Admin.PutUser(e2e.Patiently(t),
				"a", api.UserPutRequest{Grants: []api.Grant{e2e.GrantOf(api.Consumer, "a-*", "b-*")}}))
		}
		t.Error("the erasure of b-1 has not come")
	})
}

// TestHeadsThroughAHub: each request may reach a different node, and the list still arrives only once.
func TestHeadsThroughAHub(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		h := e2e.NewHub(t, "app").Start()
		s := newSleepers(t, testcluster.Start(t, 3, "--leaf-remote", h.Remote(), "--leaf-creds", h.Creds["app"]))
		s.Create("orders", api.StoreOptions{})
		s.CreateMany("t", 5, api.StoreOptions{})
		h.Serves("app", 3)
		r := newHeadsReader(t, client.New(h.Connect("app")), "t-*")
		for i := range 10 {
			s.Write("t-0")
			r.comesTo(fmt.Sprintf("t-0=%d t-1=1 t-2=1 t-3=1 t-4=1", i+2))
		}
		if r.lists != 1 {
			t.Errorf("the stores were listed %d times", r.lists)
		}
	})
}

// TestHeadsThroughAnUpgrade: stores that fell asleep under 0.3.0 have heads too.
func TestHeadsThroughAnUpgrade(t *testing.T) {
	old := testcluster.Released(t, testcluster.Release030)
	t.Parallel()
	c := testcluster.New(t, 3, e2e.SleepSoon...)
	c.Use(old)
	c.StartAll()
	s := newSleepers(t, c)
	s.Must(s.Create("t-0", api.StoreOptions{}).Subscription("mail").Create(e2e.Patiently(t), api.SubscriptionConfig{}))
	s.Asleep("t-0")
	s.UpgradeAtOnce()
	page, err := s.Cl.Heads(e2e.Patiently(t), api.HeadsRequest{Subscription: "mail"})
	if err != nil || len(page.Heads) != 1 || page.Heads[0].Position != 1 || page.Heads[0].Backlog == nil ||
		!page.Heads[0].Backlog.Pending {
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

// TestPatternsAndSleep: a view and a consumer let stores sleep, wake none when they start again, and
// continue beside stores that have no replica left.
func TestPatternsAndSleep(t *testing.T) {
	e2e.Virtual(t, e2e.InSoak, func(t *testing.T) {
		s := newSleepers(t, testcluster.Start(t, 3, e2e.SleepSoon...))
		stores, across, m := s.CreateMany("t", 3, api.StoreOptions{}),
			client.New(s.At(s.Nodes[0])).Across("t-*"), newStoreCounts()
		v := m.views(across)
		v.Name = "counts"
		s.SleepThrough("building a view", func() { s.Must(nil, v.CatchUp(e2e.Patiently(t))) }, stores...)

		consumed := make(chan string, 100)
		sub := across.Subscription("mail", api.SubscriptionConfig{})
		sub.Erasures, sub.OnStuck = true, func(string, error) {}
		follow := func() (stop func()) {
			stopView := e2e.Background(t, func(ctx context.Context) { v.Run(ctx) })
			stopConsumer := e2e.Background(t, func(ctx context.Context) {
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
				case <-e2e.Patiently(t).Done():
					t.Fatalf("nothing has come from %v; stuck are %v", want, sub.Stuck())
				}
			}
		}
		built := v.Status().Heard
		stop := follow()
		wantConsumed(stores...)
		// Wait for the view's first list of heads. A write that is already in that list does not count as a
		// change, and is not reported.
		testcluster.Eventually(t, "the view follows the stores", func() error {
			if status := v.Status(); !status.Heard.After(built) || !status.CaughtUp {
				return fmt.Errorf("%+v", status)
			}
			return nil
		})
		s.Write("t-1")
		wantConsumed("t-1")
		testcluster.Eventually(t, "the view has told the store", func() error {
			if info, err := s.Cl.Store("t-1").Subscription("counts").
				Info(e2e.Patiently(t)); err != nil || info.Cursor != 2 {
				return fmt.Errorf("%+v, %v", info, err)
			}
			return nil
		})
		s.SleepThrough("a restart", func() {
			stop()
			stop = follow()
			s.Create("t-new", api.StoreOptions{})
			wantConsumed("t-new")
			s.Must(nil, v.WaitFor(e2e.Patiently(t), "t-new", 1))
		}, stores...)

		stop()
		lost := s.CreateMany("t-lost", 40, api.StoreOptions{Nodes: "n3"}) // more than there are workers
		s.Nodes[2].Kill()
		follow()
		s.Write("t-2")
		wantConsumed("t-2")
		s.Must(nil, v.WaitFor(e2e.Patiently(t), "t-2", 2))
		testcluster.Eventually(t, "the stores are named", func() error {
			if len(v.Stuck()) != len(lost) || len(sub.Stuck()) != len(lost) {
				return fmt.Errorf("stuck are %d and %d", len(v.Stuck()), len(sub.Stuck()))
			}
			return nil
		})
		s.Nodes[2].Start()
		wantConsumed(lost...)
		for _, store := range lost {
			s.Must(nil, v.WaitFor(e2e.Patiently(t), store, 1))
		}
	})
}
