package natsbus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/configsvc"
	"github.com/quorate/quorate/natsbus/server"
	"github.com/quorate/quorate/natsbus/worklist"
)

// Bounds on the cache of worklists. The one that was used longest ago goes first.
const (
	listIdle         = 5 * time.Minute
	mostListsPerUser = 64
	mostListed       = 2_000_000 // stores, summed over the lists
	listOverhead     = 500       // a list itself counts as this many stores
)

// askFilterAgain is the pause between the reports of a consumer whose filter is not the present one.
const askFilterAgain = time.Second

// consumers answers cluster.write.fetch, ack and nack.
type consumers struct {
	*writes
	heads *headsService
	drops drops

	mu     sync.Mutex // guards cached, and their field used
	cached map[consumerKey]*consumer
}

func newConsumers(ws *writes, heads *headsService) *consumers {
	return &consumers{writes: ws, heads: heads, drops: drops{ws}, cached: map[consumerKey]*consumer{}}
}

// consumerKey has everything that a worklist depends on.
type consumerKey struct{ user, name, rest string }

// consumer is what this node caches for the fetches of one pattern, subscription and user.
type consumer struct {
	used time.Time
	list atomic.Pointer[worklist.List] // nil until the first fetch

	mu       sync.Mutex // guards what follows, and is held while the list is created or the consumer registered
	missing  []string   // the nodes that were out of contact at the last fetch
	reported time.Time
	refusal  *api.Error // of the last report, unless that may pass
	ackWait  int        // see api.FollowerSpec
}

// raiseAckWait reports whether a subscription has a longer ack_wait_ms than is known. A report is then due.
func (c *consumer) raiseAckWait(ms int) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	longer := ms > c.ackWait
	if longer {
		c.ackWait, c.reported = ms, time.Time{}
	}
	return longer
}

func (cs *consumers) find(name string, asker *server.Asker, q api.FetchRequest) *consumer {
	q.Limit, q.WaitMS, q.Except, q.Only, q.Peek = 0, 0, nil, nil, false
	rest, _ := json.Marshal(struct { // it was decoded from JSON
		api.FetchRequest
		Grants []api.Grant
	}{q, asker.Grants})
	key := consumerKey{asker.Name, name, string(rest)}
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.cached[key]
	if c == nil {
		cs.evictLocked(asker.Name)
		c = new(consumer)
		cs.cached[key] = c
	}
	c.used = time.Now()
	return c
}

// evictLocked makes room for another list of the user.
func (cs *consumers) evictLocked(user string) {
	own, listed := 0, 0
	for _, key := range slices.SortedFunc(maps.Keys(cs.cached), func(a, b consumerKey) int {
		return cs.cached[b].used.Compare(cs.cached[a].used)
	}) {
		c := cs.cached[key]
		if key.user == user {
			own++
		}
		listed += listOverhead
		if list := c.list.Load(); list != nil {
			listed += list.Size()
		}
		if listed > mostListed || key.user == user && own >= mostListsPerUser || time.Since(c.used) > listIdle {
			delete(cs.cached, key)
		}
	}
}

// nudge calls worklist.List.Nudge for the lists of the subscription.
func (cs *consumers) nudge(name, store string) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for key, c := range cs.cached {
		if list := c.list.Load(); key.name == name && list != nil {
			list.Nudge(store)
		}
	}
}

// enter returns the worklist of a fetch, once the cluster knows the consumer. If the cluster refuses to
// register it, the consumer works regardless, and unregistered says why.
func (c *consumer) enter(ctx context.Context, f *consumerFetch) (_ *worklist.List, unregistered, _ *api.Error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	be := f.backend.Load()
	unregistered = be.Directory.CheckUpgraded("registering the follower of a pattern")
	if unregistered == nil && api.IsPattern(f.Stores) {
		if err := c.register(ctx, f); err != nil {
			return nil, nil, err
		}
		unregistered = c.refusal
	}
	// A node may have been lost with heads that this one has never seen, so the list is then built again.
	missing := f.heads.gatherer.Missing()
	lost := slices.ContainsFunc(missing, func(node string) bool { return !slices.Contains(c.missing, node) })
	if c.list.Load() != nil && !lost {
		c.missing = missing
		return c.list.Load(), unregistered, nil
	}
	unsure, _, err := f.heads.confirm(ctx)
	if err != nil {
		return nil, nil, err
	}
	// The list outlives the request, and must not keep it in memory.
	scope := f.consumerScope
	c.missing = missing
	c.list.Store(worklist.New(worklist.Config{
		Table: f.heads.table, Subscription: f.subscription, Erasures: f.Erasures, Unsure: unsure,
		Wanted: scope.wants, Visible: scope.asker.Sees, Erased: scope.erasedAfter,
	}))
	return c.list.Load(), unregistered, nil
}

// register reports to the cluster if that is due. It waits only for the report that registers the consumer, so
// a consumer that is known needs no majority of the config store.
func (c *consumer) register(ctx context.Context, f *consumerFetch) *api.Error {
	var report api.FollowerReport
	report.Stores, report.Erasures, report.Dropped, report.Filter = f.Stores, f.Erasures, f.Erasures, f.filter
	if f.Erasures {
		c.ackWait = max(c.ackWait, f.Config.AckWaitMS)
		report.AckWaitMS = c.ackWait
		if len(f.Config.Description) <= api.MaxDestination {
			report.Description = f.Config.Description
		}
	}
	ws, asker, name := f.writes, f.asker, f.subscription
	send := func() *api.Error {
		_, err := askInner[api.FollowerResponse](ws, asker, api.ConfigStore, "follower", name, report)
		return err
	}
	known, due := f.follower(), time.Since(c.reported) >= api.FollowerReportEvery
	switch {
	case known.HasReplaced(f.filter):
		if time.Since(c.reported) >= askFilterAgain {
			c.reported = time.Now()
			if err := cmp.Or(send(), f.records.Refresh(ctx)); err != nil {
				return api.ErrNotReady.With("the consumer's query is not registered yet: %s", err.Description)
			}
		}
		if f.follower().HasReplaced(f.filter) {
			return f.errReplaced()
		}
		return nil
	case known != nil && (known.Erasures || !f.Erasures):
		if due || known.HasEnded() && time.Since(c.reported) >= askFilterAgain {
			if list := c.list.Load(); list != nil {
				report.Stuck = list.Stuck() + len(f.Except)
			}
			c.reported, c.refusal = time.Now(), nil
			f.work.Go(func() { _ = send() }) // ends with the write's time limit; the next report makes up for it
		}
		return nil
	case c.refusal != nil && !due:
		return nil
	}
	unsure, _, err := f.heads.confirm(ctx)
	if err != nil {
		return err
	}
	// The consumer is new only if some store would show otherwise. Compat 0.4.0: its consumers did not register.
	// That store must be older than the erased ones that such a consumer may have read.
	witnesses, erased := false, f.records.Eraser.OldestUnrecorded(f.Stores)
	for row := range f.heads.table.All() {
		if f.wants(row.Store) {
			report.Resumes = report.Resumes || row.Backlog(f.subscription) != nil || unsure(row)
			witnesses = witnesses ||
				row.Position > 0 && (erased.IsZero() || f.records.Eraser.Standing(row.Store).Created.Before(erased))
		}
	}
	// A recovery or a restore may have lost the consumer's record, with all its subscriptions.
	report.Resumes = report.Resumes || !witnesses || f.backend.Load().Directory.Recoveries() > 0 ||
		f.records.Catalogue.IsRestored()
	if err = send(); err == nil {
		err = f.backend.Load().Config.Catchup(ctx, api.ReadOptions{})
	}
	if err != nil && !errors.Is(err, api.ErrForbidden) && !errors.Is(err, api.ErrTooLarge) {
		return api.ErrNotReady.With("the consumer is not registered yet: %s", err.Description)
	}
	c.reported, c.refusal = time.Now(), err
	return nil
}

// consumerScope decides which stores concern a consumer.
type consumerScope struct {
	records               *configsvc.Service
	asker                 *server.Asker
	subscription, pattern string
}

// follower returns the consumer's record, or nil.
func (s consumerScope) follower() *configsvc.Follower {
	all, _ := s.records.Followers.All() // an unreadable state is reported as a damaged replica
	return s.followerIn(all)
}

func (s consumerScope) followerIn(all configsvc.FollowerList) *configsvc.Follower {
	return all.Find(s.subscription, s.asker.Name, api.FollowerSpec{Stores: s.pattern})
}

// wants reports whether the consumer follows the store. That includes a store whose role its user has lost, so
// that the store is reported as stuck.
func (s consumerScope) wants(store string) bool {
	if !api.MatchStore(s.pattern, store) {
		return false
	}
	if s.asker.Sees(store) {
		return true
	}
	f := s.follower()
	return f != nil && f.Counts(store, s.records.Eraser.Standing(store).Origin)
}

// owes reports whether the consumer has yet to be told of the erasure, as far as this node knows.
func (s consumerScope) owes(e configsvc.Erasure) (bool, *api.Error) {
	if f := s.follower(); e.Incarnation == 0 || f != nil && e.Position <= f.From {
		return false, nil
	}
	// The consumer of one store must not acknowledge the notice for a pattern's consumer of its name.
	if !api.IsPattern(s.pattern) {
		all, _ := s.records.Followers.All()
		for f := range all.In(e.Store, e.Created) {
			if f.Name == s.subscription && !f.View && f.Dropped && e.Position > f.From {
				return false, nil
			}
		}
	}
	return s.records.Eraser.IsDue(noticeOf(&e, s.subscription))
}

// erasedAfter is worklist.Config.Erased.
func (s consumerScope) erasedAfter(position uint64) ([]string, uint64, <-chan struct{}) {
	names, now, changed := s.records.Eraser.Since(position)
	return slices.DeleteFunc(names, func(store string) bool {
		if !s.wants(store) {
			return true
		}
		owes, err := s.owes(s.records.Eraser.Standing(store).Erasure)
		return !owes && err == nil
	}), now, changed
}
