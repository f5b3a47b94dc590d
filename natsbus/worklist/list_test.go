package worklist

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
	"github.com/quorate/quorate/stores/heads"
)

// cluster is a list with stores that the test controls. A fetched event counts as acknowledged at once.
type cluster struct {
	*List
	t     *testing.T
	table *heads.Table
	work  sync.WaitGroup

	mu       sync.Mutex
	stores   map[string]*fakeStore
	erased   []string
	erasures watch.Signal
}

type fakeStore struct {
	row     heads.Row
	cursor  uint64
	visits  int
	takes   time.Duration
	fails   *api.Error
	delayed bool // its events are pending, but a visit gets none
	unsure  bool
	erased  bool
}

func inCluster(t *testing.T, test func(*cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, table: heads.NewTable(), stores: map[string]*fakeStore{}}
		c.List = New(Config{
			Table: c.table, Subscription: "mail", Erasures: true,
			Wanted:  func(store string) bool { return store != "other" },
			Visible: func(string) bool { return true },
			Unsure: func(r *heads.Row) (unsure bool) {
				c.change(r.Store, func(st *fakeStore) { unsure = st.unsure })
				return unsure
			},
			Erased: func(after uint64) ([]string, uint64, <-chan struct{}) {
				c.mu.Lock()
				defer c.mu.Unlock()
				return slices.Clone(c.erased[after:]), uint64(len(c.erased)), c.erasures.Next()
			},
		})
		defer c.work.Wait()
		test(c)
	})
}

func (c *cluster) change(store string, do func(*fakeStore)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.stores[store] == nil {
		c.stores[store] = &fakeStore{row: heads.Row{Store: store, Incarnation: 1}}
	}
	do(c.stores[store])
}

// publish makes the store's head show its state.
func (c *cluster) publish(st *fakeStore) {
	lag := st.row.Position - st.cursor
	st.row.Applied++
	st.row.Backlogs = []heads.Backlog{{Name: "mail", Lag: lag, Pending: lag > 0, Follows: true}}
	c.table.Raise(st.row)
}

func (c *cluster) append(store string, events uint64) {
	c.change(store, func(st *fakeStore) {
		st.row.Position += events
		c.publish(st)
	})
}

func (c *cluster) visits(store string) (n int) {
	c.change(store, func(st *fakeStore) { n = st.visits })
	return n
}

func (c *cluster) visit(v Visit) (res Result) {
	var takes time.Duration
	c.change(v.Store, func(st *fakeStore) { st.visits, takes = st.visits+1, st.takes })
	time.Sleep(takes)
	c.change(v.Store, func(st *fakeStore) {
		res.Err, res.Erased = st.fails, st.erased
		if st.erased {
			res.Events = []api.FetchedEvent{{Store: v.Store}}
		}
		if st.fails != nil || st.erased || st.delayed || st.cursor == st.row.Position {
			return
		}
		for len(res.Events) < v.Limit && st.cursor < st.row.Position {
			st.cursor++
			e := api.FetchedEvent{Store: v.Store, Incarnation: 1}
			e.Position = st.cursor
			res.Events = append(res.Events, e)
		}
		res.More = len(res.Events) == v.Limit
		c.publish(st)
	})
	return res
}

func (c *cluster) release(events []api.FetchedEvent) {
	c.change(events[0].Store, func(st *fakeStore) {
		st.cursor = events[0].Position - 1
		c.publish(st)
	})
}

func (c *cluster) request(limit int, wait time.Duration) Request {
	return Request{
		Limit: limit, Until: time.Now().Add(wait), Visit: c.visit, Release: c.release, Go: c.work.Go,
		Fits: func(*api.FetchedEvent) bool { return true },
	}
}

// gets checks the events of a fetch, given as store and position in any order, and returns how long it took.
func (c *cluster) gets(q Request, want string) time.Duration {
	c.t.Helper()
	began := time.Now()
	events, _ := c.Fetch(c.t.Context(), q)
	var got []string
	for _, e := range events {
		got = append(got, fmt.Sprint(e.Store, e.Position))
	}
	slices.Sort(got)
	if strings.Join(got, " ") != want {
		c.t.Fatalf("the fetch got %v, want %s", got, want)
	}
	return time.Since(began)
}

func TestOnlyStoresWithWorkAreVisited(t *testing.T) {
	inCluster(t, func(c *cluster) {
		for i := range 1000 {
			c.append(fmt.Sprint("idle-", i), 0)
		}
		c.append("other", 1)
		c.change("stale", func(st *fakeStore) {
			c.publish(st)
			st.unsure, st.row.Position = true, 1
		})
		c.gets(c.request(10, 0), "stale1")
		time.AfterFunc(time.Second, func() { c.append("a", 2) })
		if took := c.gets(c.request(10, time.Minute), "a1 a2"); took > time.Second+lookAgain {
			c.t.Errorf("the fetch took %v", took)
		}
		c.gets(c.request(10, time.Hour), "")
		for name, st := range c.stores {
			if st.visits > 0 && name != "a" && name != "stale" || st.visits > 2 {
				c.t.Errorf("%s had %d visits", name, st.visits)
			}
		}
		if status, _ := c.Report(); status != (Status{Stores: 1002}) {
			c.t.Errorf("the status is %+v", status)
		}
	})
}

func TestALongCatchUpDelaysNoOtherStore(t *testing.T) {
	inCluster(t, func(c *cluster) {
		for i := range 100 {
			c.append(fmt.Sprint("large-", i), 1_000_000)
		}
		c.Fetch(c.t.Context(), c.request(8, 0))
		if status, _ := c.Report(); status.Behind != 100 {
			c.t.Errorf("the status is %+v", status)
		}
		c.append("small", 1)
		events, due := c.Fetch(c.t.Context(), c.request(8, 0))
		if !due || !slices.ContainsFunc(events, func(e api.FetchedEvent) bool { return e.Store == "small" }) {
			c.t.Errorf("the next fetch got %v, and due is %v", events, due)
		}
		for range 50 {
			c.Fetch(c.t.Context(), c.request(8, 0))
		}
		for i := range 100 {
			if n := c.visits(fmt.Sprint("large-", i)); n < 1 || n > 3 {
				c.t.Errorf("store %d had %d visits", i, n)
			}
		}
	})
}

func TestLateEventsAreReleasedAndComeAgainInOrder(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.change("slow", func(st *fakeStore) { st.takes = time.Second })
		c.append("slow", 2)
		c.append("a", 1)
		if took := c.gets(c.request(10, time.Minute), "a1"); took != patience {
			c.t.Errorf("the fetch waited %v for the slow store", took)
		}
		c.work.Wait()
		c.append("a", 1)
		c.gets(c.request(10, time.Minute), "a2 slow1 slow2") // this time it waits
	})
}

func TestStoresThatLoseTheirLeaderDelayOthersLittle(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.gets(c.request(10, 0), "")
		for i := range 100 {
			c.change(fmt.Sprint("lost-", i), func(st *fakeStore) {
				st.takes, st.fails = 5*time.Second,
					api.ErrNoLeader
			})
			c.append(fmt.Sprint("lost-", i), 10)
		}
		c.append("a", 1)
		if took := c.gets(c.request(10, time.Minute), "a1"); took > 5*patience {
			c.t.Errorf("the event came after %v", took)
		}
	})
}

func TestEventsThatDoNotFitAreReleased(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.append("a", 3)
		q := c.request(10, 0)
		q.Fits = func(e *api.FetchedEvent) bool { return e.Position == 1 }
		c.gets(q, "a1")
		c.gets(c.request(10, time.Second), "a2 a3")
	})
}

func TestAFailingStoreIsNamedAndRetried(t *testing.T) {
	inCluster(t, func(c *cluster) {
		for store, err := range map[string]*api.Error{"refusing": api.ErrForbidden, "electing": api.ErrNoLeader} {
			c.change(store, func(st *fakeStore) { st.fails = err })
			c.append(store, 1)
		}
		stuck := func(want int) {
			c.t.Helper()
			if status, list := c.Report(); status.Stuck != want || len(list) != want {
				c.t.Fatalf("the status is %+v, with %v", status, list)
			}
		}
		if took := c.gets(c.request(10, time.Minute), ""); took != 0 {
			c.t.Errorf("a refusal was reported after %v", took)
		}
		stuck(1)
		if took := c.gets(c.request(10, time.Minute), ""); took < stuckAfter || took >= time.Minute {
			c.t.Errorf("a long election was reported after %v", took)
		}
		stuck(2)
		c.append("a", 1)
		c.gets(c.request(10, time.Minute), "a1")
		c.gets(c.request(10, 10*time.Minute), "")
		if n := c.visits("refusing"); n < 20 || n > 30 {
			c.t.Errorf("it had %d visits in ten minutes", n)
		}
		c.change("refusing", func(st *fakeStore) { st.fails = nil })
		c.gets(c.request(10, time.Minute), "refusing1")
		stuck(1)
	})
}

func TestADelayedEventIsPolledFor(t *testing.T) {
	inCluster(t, func(c *cluster) {
		delay := func(is bool) { c.change("a", func(st *fakeStore) { st.delayed = is }) }
		delay(true)
		c.append("a", 1)
		c.gets(c.request(10, time.Minute), "")
		if n := c.visits("a"); n > 20 {
			c.t.Errorf("it had %d visits in a minute", n)
		}
		delay(false)
		if took := c.gets(c.request(10, time.Minute), "a1"); took > longestPoll {
			c.t.Errorf("the event came after %v", took)
		}
		delay(true)
		c.append("a", 1)
		c.gets(c.request(10, time.Minute), "")
		delay(false)
		c.Nudge("a")
		if took := c.gets(c.request(10, time.Minute), "a2"); took != 0 {
			c.t.Errorf("after a nudge, the event came after %v", took)
		}
	})
}

func TestPeekAndExceptTakeNoEvents(t *testing.T) {
	inCluster(t, func(c *cluster) {
		time.AfterFunc(time.Second, func() { c.append("a", 1) })
		q := c.request(10, time.Minute)
		q.Peek = true
		if events, due := c.Fetch(c.t.Context(), q); len(events) > 0 || !due || !time.Now().Before(q.Until) {
			c.t.Errorf("the peek got %v, and due is %v", events, due)
		}
		q = c.request(10, time.Second)
		q.Except = []string{"a"}
		c.gets(q, "")
		if n := c.visits("a"); n > 0 {
			c.t.Errorf("the store had %d visits", n)
		}
		c.gets(c.request(10, 0), "a1")
	})
}

func TestAFetchOfTheStoresThatWereNamed(t *testing.T) {
	inCluster(t, func(c *cluster) {
		q := c.request(10, 0)
		q.Peek = true
		for _, store := range []string{"a", "b", "c", "d"} {
			c.append(store, 1)
		}
		c.gets(q, "")
		if next := c.Next(2, []string{"a"}); !slices.Equal(next, []string{"b", "c"}) {
			c.t.Errorf("next are %v", next)
		}
		q.Peek, q.Only = false, []string{"c", "unknown"}
		c.gets(q, "c1")
		c.gets(q, "")
		c.gets(c.request(10, 0), "a1 b1 d1")
	})
}

func TestAnErasedStoreIsVisitedUntilItsErasureIsSettled(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.append("a", 0)
		c.gets(c.request(10, 0), "")
		time.AfterFunc(time.Second, func() {
			c.change("a", func(st *fakeStore) {
				st.erased, st.row.Dropped = true, true
				c.publish(st)
				c.erased = append(c.erased, "a")
				c.erasures.Notify()
			})
		})
		c.gets(c.request(10, time.Minute), "a0")
		c.gets(c.request(10, time.Minute), "a0")
		c.change("a", func(st *fakeStore) { st.erased = false })
		c.gets(c.request(10, time.Minute), "")
		if status, _ := c.Report(); c.Size() > 0 || status != (Status{}) {
			c.t.Errorf("the list has %d stores, and the status %+v", c.Size(), status)
		}
	})
}
