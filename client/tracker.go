package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

const (
	// Timeout for requests to a store, or for heads; a store that exceeds it counts as stuck.
	askAtMost     = 10 * time.Second
	firstRetry    = 250 * time.Millisecond
	longestRetry  = 30 * time.Second
	mostDoublings = 8
	retryGap      = 50 * time.Millisecond // minimum interval between retries, across all stores
)

// tracked is what a tracker knows of one store. The tracker's mu guards it.
type tracked struct {
	head  api.Head
	state viewed

	erased *owedErasure // nil if there is none
	stuck  *stuck

	place
	lag     uint64 // this store's share of AcrossStatus.Lag
	list    uint32 // number of the last full list of heads that included it
	news    bool   // the store has changed during this run
	verify  bool   // head may be stale, so the job must ask the store itself
	awaited bool   // AcrossStatus.CaughtUp waits for this store
}

// hasEarlierStore reports whether the checkpoint belongs to another store of the name.
func (st *tracked) hasEarlierStore() bool {
	return st.state.Incarnation != 0 && st.state.Incarnation != st.head.Incarnation
}

// owedErasure is the erasure of a whole store that the job has yet to process.
type owedErasure struct {
	api.StoreErasure
	again time.Time // when it is processed a second time, or zero; see Remote. Only a visit sets it
}

type stuck struct {
	StuckStore
	tries int
	last  time.Time
	held  bool // the job's own work has failed, which a new event does not fix
}

// held wraps an error from one of the caller's callbacks.
type held struct{ error }

func (h held) Unwrap() error { return h.error }

// tracker follows the heads of a pattern, and visits the stores in which a Views has work. Only a store
// that is being visited has a goroutine.
type tracker struct {
	across *Across
	job    *viewJob

	mu       sync.Mutex // guards what follows
	stores   map[string]*tracked
	stuck    map[string]*stuck
	turns    turns
	status   AcrossStatus
	list     uint32    // numbers the full lists of heads
	listing  bool      // a full list has begun, and not ended
	listed   bool      // at least one full list has ended
	listedAt time.Time // when the first one ended, or a later time up to which the job has caught up
	refused  error     // why the cluster has refused the last report of the follower
	awaited  int
	changed  watch.Signal
}

// notifyStuck calls the caller's OnStuck or, if that is nil, logs.
func notifyStuck(onStuck func(string, error), store string, err error) {
	switch {
	case onStuck != nil:
		onStuck(store, err)
	case err != nil:
		slog.Warn("quorate: a store is stuck; the others continue", "store", store, "error", err)
	default:
		slog.Info("quorate: a store is no longer stuck", "store", store)
	}
}

// retryPauseAfter returns the pause after a store's given number of failed tries, while others are stuck too.
func retryPauseAfter(tries, others int) time.Duration {
	return min(firstRetry<<min(max(tries-1, 0), mostDoublings), longestRetry) + time.Duration(others)*retryGap
}

// run works until ctx is done, or until the first error that concerns all stores. Without follow, it returns
// nil once it has caught up.
func (t *tracker) run(ctx context.Context, follow bool) error {
	if err := api.CheckPattern(t.across.pattern); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	var work sync.WaitGroup
	defer work.Wait()
	defer cancel(nil)
	if t.job.followsStores() && !follow {
		t.listErasures(ctx)
	}
	work.Go(func() { // ends with ctx
		if err := t.listen(ctx, follow); err != nil {
			cancel(err)
		}
	})
	if t.job.followsStores() && follow {
		work.Go(func() { t.listenForErasures(ctx) }) // ends with ctx
	}
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for ctx.Err() == nil {
		t.mu.Lock()
		for st := range t.turns.due(time.Now()) {
			t.planLocked(st)
		}
		for v := t.beginLocked(follow); v != nil; v = t.beginLocked(follow) {
			work.Go(func() { t.end(ctx, v, t.job.visit(ctx, v)) }) // ends with ctx
		}
		done, changed := !follow && t.caughtUpLocked() && t.turns.idle(), t.changed.Next()
		timer.Reset(t.turns.untilNext())
		t.mu.Unlock()
		if done {
			return nil
		}
		select {
		case <-changed:
		case <-timer.C:
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// listen receives heads.
func (t *tracker) listen(ctx context.Context, follow bool) error {
	for page, err := range t.across.pages(ctx, t.job.Name, askAtMost) {
		if err != nil {
			if again, _ := retryable(err); ctx.Err() != nil || !again {
				return err
			}
			t.change(func() { t.status.Err = err })
			continue
		}
		t.change(func() { t.takeLocked(page) })
		if page.End && !follow {
			break
		}
	}
	return nil
}

func (t *tracker) takeLocked(page *api.HeadsResponse) {
	// Fewer nodes are missing, so retry the stuck stores: a node's return does not change the heads of
	// sleeping stores.
	if len(page.Missing) < len(t.status.Missing) {
		t.retryLocked()
	}
	t.status.Heard, t.status.Missing, t.status.Err = time.Now(), page.Missing, nil
	if page.Whole {
		t.list++
		t.listing = true
	}
	for _, h := range page.Heads {
		t.raiseLocked(t.findLocked(h.Store), h)
	}
	if !t.listing || !page.End {
		return
	}
	for _, st := range t.stores {
		if st.list != t.list { // not in this list: the job checks whether the store was deleted or is only hidden
			t.raiseLocked(st, api.Head{Store: st.head.Store, Incarnation: st.head.Incarnation, Dropped: true})
		}
	}
	t.listing, t.listed, t.listedAt = false, true, cmp.Or(t.listedAt, time.Now())
}

// retryLocked schedules a retry for the stuck stores whose requests have failed.
func (t *tracker) retryLocked() {
	for name, s := range t.stuck {
		if st := t.stores[name]; st != nil && !s.held {
			s.tries = 0
			t.planLocked(st)
		}
	}
}

func (t *tracker) raiseLocked(st *tracked, h api.Head) {
	was := st.head
	h.Store = was.Store                                  // share the string with the map's key
	appears := t.listed && (st.list == 0 || was.Dropped) // as when the user gets a role
	// A head also changes while its store sleeps, as when it becomes unsure. A report would wake the store.
	written := !t.listing && h.Applied != was.Applied
	st.news = st.news || written || appears || st.list != 0 && advanced(&was, &h)
	wentBack := h.Incarnation == was.Incarnation && !h.Dropped && h.Position < was.Position
	st.head, st.list, st.verify = h, t.list, st.verify || h.Unsure || wentBack
	if !t.listed && !st.awaited {
		t.job.warnOfNamesake(&h)
		st.awaited = true
		t.awaited++
	}
	if st.stuck != nil &&
		(changedBeyondEvents(&was, &h) || !st.stuck.held && (h.Applied != was.Applied || h.Unsure != was.Unsure)) {
		st.stuck.tries = 0
	}
	t.planLocked(st)
}

// advanced reports whether a store has new events, or was recreated. A full list, as after a reconnect, does
// not say which stores have changed.
func advanced(was, now *api.Head) bool {
	return now.Incarnation > was.Incarnation || !was.Dropped && now.Position > was.Position
}

// changedBeyondEvents reports whether a store was recreated or dropped, or has a new erasure. A stuck store is then
// retried without delay.
func changedBeyondEvents(was, now *api.Head) bool {
	return now.Incarnation != was.Incarnation || now.Dropped != was.Dropped || now.Erasures != was.Erasures
}

// findLocked returns the store, which it adds if it is new.
func (t *tracker) findLocked(name string) *tracked {
	st := t.stores[name]
	if st == nil {
		st = &tracked{head: api.Head{Store: name}}
		t.stores[name] = st
	}
	return st
}

// listenForErasures receives the erasures of whole stores that the follower has not acknowledged.
func (t *tracker) listenForErasures(ctx context.Context) {
	for e := range t.across.client.FollowStoreErasures(ctx, t.across.pattern, t.job.Name) {
		t.change(func() { t.takeErasureLocked(e) })
	}
}

// listErasures is listenForErasures for a run that ends. If it fails, the erasures stay owed.
func (t *tracker) listErasures(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, askAtMost)
	defer cancel()
	for r := (api.StoreErasuresRequest{Stores: t.across.pattern, Follower: t.job.Name, Limit: api.MaxErasures}); ; {
		page, err := t.across.client.StoreErasures(ctx, r)
		if err != nil {
			return
		}
		for _, e := range page.Erasures {
			t.change(func() { t.takeErasureLocked(e) })
		}
		if r.After = page.Next; page.End {
			return
		}
	}
}

func (t *tracker) takeErasureLocked(e api.StoreErasure) {
	st := t.findLocked(e.Store)
	if st.erased != nil && st.erased.Incarnation >= e.Incarnation {
		return
	}
	st.erased = &owedErasure{StoreErasure: e}
	if st.head.Incarnation <= e.Incarnation {
		st.head = api.Head{Store: st.head.Store, Incarnation: e.Incarnation, Dropped: true}
	}
	if st.stuck != nil {
		st.stuck.tries = 0
	}
	t.planLocked(st)
}

// planLocked schedules the store's next visit. It is called after each change of the store.
func (t *tracker) planLocked(st *tracked) {
	t.countLagLocked(st)
	// The second case is a store that has a loaded checkpoint but no head yet.
	if st.busy || st.head.Incarnation == 0 && st.list == 0 {
		return
	}
	now := time.Now()
	at := t.job.plan(st, now)
	if at.IsZero() || at.After(now) {
		t.caughtUpWithLocked(st)
	}
	if st.stuck != nil {
		others := 0
		if st.stuck.tries > 1 || st.stuck.held && st.stuck.tries > 0 {
			others = len(t.stuck) - 1
		}
		at = st.stuck.last.Add(retryPauseAfter(st.stuck.tries, others))
	}
	t.turns.put(st, at, now)
	if at.IsZero() && st.head.Dropped {
		delete(t.stores, st.head.Store)
	}
}

func (t *tracker) countLagLocked(st *tracked) {
	lag := t.job.lag(st)
	t.status.Lag, st.lag = t.status.Lag-st.lag+lag, lag
}

func (t *tracker) caughtUpWithLocked(st *tracked) {
	if st.awaited {
		st.awaited = false
		t.awaited--
	}
}

func (t *tracker) caughtUpLocked() bool { return t.listed && t.awaited == 0 }

// beginLocked returns the next visit, or nil if none can begin. Without follow, stuck stores are not retried
// once the others have caught up. Otherwise, with many stuck stores, some retry would always be running.
func (t *tracker) beginLocked(follow bool) *visit {
	st, turn := t.turns.take()
	for ; st != nil && st.stuck != nil && !follow && t.caughtUpLocked(); st, turn = t.turns.take() {
		t.turns.release(turn)
		st.busy = false
	}
	if st == nil {
		return nil
	}
	v := &visit{
		tracker: t, st: st, turn: turn, store: t.across.Store(st.head.Store),
		head: st.head, erased: st.erased, verify: st.verify, retry: st.stuck != nil, news: st.news,
	}
	st.verify = false
	return v
}

func (t *tracker) end(ctx context.Context, v *visit, err error) {
	st, name := v.st, v.head.Store
	if (err != nil) != v.retry && ctx.Err() == nil {
		notifyStuck(t.job.OnStuck, name, err)
	}
	t.change(func() {
		t.turns.release(v.turn)
		st.busy = false
		switch {
		case ctx.Err() != nil:
			return
		case err == nil:
			st.stuck = nil
			delete(t.stuck, name)
		default:
			if st.stuck == nil {
				st.stuck = &stuck{Store: name, Since: time.Now()}
				t.stuck[name] = st.stuck
			}
			s := st.stuck
			s.Err, s.last, s.tries, s.held = err, time.Now(), s.tries+1, errors.As(err, new(held))
			if st.erased != v.erased || changedBeyondEvents(&v.head, &st.head) {
				s.tries = 0
			}
			t.caughtUpWithLocked(st)
		}
		t.planLocked(st)
	})
}

// change calls do with mu held, and wakes all waiters.
func (t *tracker) change(do func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	do()
	t.changed.Notify()
}

// Status may be called on a nil tracker, before the work has begun.
func (t *tracker) Status() AcrossStatus {
	if t == nil {
		return AcrossStatus{}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.status
	s.Stores, s.Stuck, s.CaughtUp = len(t.stores), len(t.stuck), t.caughtUpLocked()
	s.ReportErr = cmp.Or(s.ReportErr, t.refused)
	return s
}

// reachesAll reports whether each stuck store can be told of its lag, unless it is gone from the heads.
func (t *tracker) reachesAll() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for name, s := range t.stuck {
		st := t.stores[name]
		if st != nil && !st.head.Dropped && (!s.held || st.erased != nil || st.hasEarlierStore()) {
			return false
		}
	}
	return true
}

// Stuck may also be called on a nil tracker.
func (t *tracker) Stuck() (list []StuckStore) {
	if t == nil {
		return nil
	}
	t.mu.Lock()
	for s := range maps.Values(t.stuck) {
		list = append(list, s.StuckStore)
	}
	t.mu.Unlock()
	slices.SortFunc(list, func(a, b StuckStore) int { return strings.Compare(a.Store, b.Store) })
	return list
}

// visit is one piece of work on a store, with what the tracker knew when it began.
type visit struct {
	*tracker
	st           *tracked
	turn         *turn
	store        *Store
	head         api.Head
	erased       *owedErasure
	verify, news bool // see tracked
	retry        bool // the last visit has failed
}

// change calls do through tracker.change, to modify the state of the visited store. It updates the lag under
// the same lock, so that a caller who has waited for a position sees a status that agrees with it.
func (v *visit) change(do func()) {
	v.tracker.change(func() {
		do()
		v.countLagLocked(v.st)
	})
}

// ask calls do, which sends requests about the store. If they are slow, the visit frees its worker for
// another visit, because stores without a leader must not use up the workers.
func (v *visit) ask(ctx context.Context, do func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, askAtMost)
	defer cancel()
	defer time.AfterFunc(slowAfter, func() { v.tracker.change(func() { v.turns.lend(v.turn) }) }).Stop()
	err := do(limited)
	if errors.Is(err, context.DeadlineExceeded) && !isAnswer(err) && ctx.Err() == nil {
		return fmt.Errorf("it has not answered for %v; it has no leader, or cannot be reached: %w", askAtMost, err)
	}
	return err
}

// exists checks in the configuration whether the store exists. A user that has lost its role for the store
// gets an error.
func (v *visit) exists(ctx context.Context) (exists bool, err error) {
	err = v.ask(ctx, func(ctx context.Context) error {
		_, err := v.across.client.StoreRecord(ctx, v.head.Store)
		exists = err == nil
		if errors.Is(err, api.ErrConfigNotFound) {
			return nil
		}
		return err
	})
	return exists, err
}
