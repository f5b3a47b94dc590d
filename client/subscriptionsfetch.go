package client

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// peekWait is how long a fetcher waits for work at once, and so how old its status may be.
const peekWait = time.Second

// replyTravels is how long a fetch usually takes at most, beyond its wait.
const replyTravels = time.Second

// fetcher is the source of one loop over Subscriptions.Messages. The node decides what it gets. It only keeps
// the status, and calls Prepare.
type fetcher struct {
	*Subscriptions
	run     context.Context // done when the loop ends
	cancel  context.CancelCauseFunc
	request api.FetchRequest
	alone   bool
	due     []api.DueStore // of the last reply; only messages uses it
	work    watch.Tasks    // acks, nacks and calls of Prepare

	mu       sync.Mutex // guards what follows
	status   AcrossStatus
	asking   bool
	stuck    map[string]StuckStore
	stores   map[string]*fetched // those that have had work
	excepted map[string]*fetched // those that are being prepared, or have failed
}

// fetched is what a fetcher knows of preparing one store.
type fetched struct {
	incarnation uint64 // that was prepared
	ready       bool
	tries       int
	again       time.Time // it is not prepared again before; zero while it is being prepared
}

func (f *fetcher) messages(ctx context.Context, limit int) (list []*Message, _ error) {
	r := f.request
	r.Limit, r.Only = min(limit, api.MaxFetch), f.prepare(f.due)
	r.Except, f.due = f.except(), nil
	switch {
	case f.alone:
		r.WaitMS = int(fetchWait.Milliseconds())
	case len(r.Only) == 0: // a peek gets no events, so it need not outlive the loop
		ctx, r.Peek, r.WaitMS = f.run, true, int(peekWait.Milliseconds())
	}
	ctx, cancel := context.WithTimeout(ctx, askAtMost)
	defer cancel()
	f.change(func() { f.asking = true })
	began := time.Now()
	res, err := f.across.client.Fetch(ctx, f.name, r)
	again, _ := retryable(err)
	switch {
	case err == nil:
	case again && f.run.Err() == nil:
		f.change(func() { f.status.Err = err })
		return nil, watch.Pause(f.run, staleAgain)
	default:
		return nil, err
	}
	f.take(res)
	f.due = res.DueStores
	// The process may have been paused while the reply waited for it.
	delivered := began.Add(min(time.Since(began), time.Duration(r.WaitMS)*time.Millisecond+replyTravels))
	for _, e := range res.Events {
		m := &Message{
			DeliveredEvent: e.DeliveredEvent, Incarnation: e.Incarnation, Requested: began, receipt: e.Receipt,
			store: f.across.Store(e.Store),
		}
		if r.Erasures && e.AckWaitMS > 0 {
			m.expires = delivered.Add(time.Duration(e.AckWaitMS) * time.Millisecond)
		}
		list = append(list, m)
	}
	f.change(func() { f.status.Events, f.asking = f.status.Events+uint64(len(list)), false })
	return list, nil
}

// end tells the cluster that the loop has ended. If that fails, an earlier query waits until this one has timed out.
func (f *fetcher) end(ctx context.Context) {
	if r := f.request; api.IsPattern(r.Stores) && r.SetQuery && !r.OnlyExisting && !f.Status().Heard.IsZero() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), replyTravels)
		defer cancel()
		r.Ends = true
		_, _ = f.across.client.Fetch(ctx, f.name, r)
	}
}

// take updates the status.
func (f *fetcher) take(res *api.FetchResponse) {
	failed := map[string]error{}
	f.mu.Lock()
	for _, s := range res.StuckStores {
		failed[s.Store] = s.Error
		if st := f.stores[s.Store]; st != nil && errors.Is(s.Error, api.ErrSubscriptionNotFound) {
			st.ready = false // it is prepared again when the node retries it
		}
	}
	for store := range f.stuck {
		if res.Stuck == len(res.StuckStores) && failed[store] == nil && f.excepted[store] == nil {
			failed[store] = nil
		}
	}
	for _, e := range res.Events {
		failed[e.Store] = nil
	}
	s := &f.status
	s.Stores, s.Lag, s.Stuck, s.Missing, s.Heard, s.Err = res.Stores, res.Lag, res.Stuck, res.Missing, time.Now(), nil
	s.CaughtUp, s.ReportErr = s.CaughtUp || res.Behind <= len(f.excepted) && !res.Due || res.Behind == 0, nil
	if res.Unregistered != nil && !errors.Is(res.Unregistered, api.ErrFeature) {
		s.ReportErr = res.Unregistered
	}
	f.mu.Unlock()
	for store, err := range failed {
		f.note(store, err)
	}
}

// hook makes a store's subscription ready for this process. It is called once for each store, so that two versions
// of a consumer do not keep undoing each other's settings.
func (f *fetcher) hook(ctx context.Context, store *Store) error {
	if f.Prepare != nil {
		return f.Prepare(ctx, store)
	}
	adjust := f.Adjust
	if adjust == nil {
		adjust = f.update
	}
	if err := adjust(ctx, store); !errors.Is(err, api.ErrSubscriptionNotFound) {
		return err
	}
	switch res, err := store.Subscription(f.name).Create(ctx, f.config); {
	case errors.Is(err, api.ErrStoreFull): // the fetch creates it regardless
		return nil
	case errors.Is(err, api.ErrSubscriptionExists), err == nil && !res.Created: // another process was faster
		return adjust(ctx, store)
	default:
		return err
	}
}

// update gives an existing subscription the consumer's config.
func (f *fetcher) update(ctx context.Context, store *Store) error {
	sub, changes := store.Subscription(f.name), f.config.AsUpdate()
	has, err := sub.Info(ctx)
	if err != nil || has.Config.View { // the fetch refuses a view
		return err
	}
	if changes.Changes(has.Config) {
		_, err = sub.Update(ctx, changes)
	}
	return err
}

// prepare calls hook for those of the stores that need it, and returns the ones that are ready. It
// waits only briefly, and fetches leave out a store until its call has succeeded.
func (f *fetcher) prepare(stores []api.DueStore) []api.DueStore {
	var calls sync.WaitGroup
	for _, due := range stores {
		st := f.claim(due)
		if st == nil {
			continue
		}
		calls.Add(1)
		f.work.Go(func() { // ends with the loop
			defer calls.Done()
			ctx, cancel := context.WithTimeout(f.run, askAtMost)
			defer cancel()
			err := f.hook(ctx, f.across.Store(due.Store))
			f.change(func() {
				st.ready, st.again = err == nil, time.Now().Add(retryPauseAfter(st.tries, len(f.stuck)))
				if st.ready {
					st.tries = 0
					delete(f.excepted, due.Store)
				}
			})
			if err != nil {
				f.note(due.Store, err)
			}
		})
	}
	returned, done := context.WithCancel(f.run)
	f.work.Go(func() { calls.Wait(); done() })
	watch.Pause(returned, slowAfter)
	n := len(stores)
	f.change(func() { stores = slices.DeleteFunc(stores, f.isUnprepared) })
	if n > 0 && len(stores) == 0 { // there may be more failing stores than a fetch can leave out
		watch.Pause(f.run, retryGap)
	}
	return stores
}

// isUnprepared is called with mu held.
func (f *fetcher) isUnprepared(due api.DueStore) bool {
	st := f.stores[due.Store]
	return due.Incarnation != 0 && (st == nil || !st.ready || st.incarnation != due.Incarnation)
}

// claim begins to prepare the store. It returns nil if that is done, is under way, or has just failed.
func (f *fetcher) claim(due api.DueStore) *fetched {
	f.mu.Lock()
	defer f.mu.Unlock()
	st := cmp.Or(f.stores[due.Store], new(fetched))
	if !f.isUnprepared(due) || f.excepted[due.Store] != nil && st.waits() {
		return nil
	}
	*st = fetched{incarnation: due.Incarnation, tries: st.tries + 1}
	f.stores[due.Store], f.excepted[due.Store] = st, st
	return st
}

func (st *fetched) waits() bool { return st.again.IsZero() || st.again.After(time.Now()) }

// except returns the stores that the next fetch leaves out.
func (f *fetcher) except() (stores []string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for store, st := range f.excepted {
		if st.waits() && len(stores) < api.MaxExcept {
			stores = append(stores, store)
		} else if time.Since(st.again) > longestRetry && !st.again.IsZero() { // the store has no work any more
			delete(f.excepted, store)
		}
	}
	return stores
}

// flush sends each group of verdicts in the background, so that a store without a leader delays no other.
func (f *fetcher) flush(ctx context.Context, queued []verdict) ([]verdict, error) {
	if f.run.Err() != nil { // the loop has ended, and its caller waits
		f.send(ctx, queued)
	} else if len(queued) > 0 {
		f.work.Go(func() { // ends with its time limit
			through, stop := outlive(f.run, finalAckTimeout)
			defer stop()
			ctx, cancel := context.WithTimeout(through, askAtMost)
			defer cancel()
			f.send(ctx, queued)
		})
	}
	return nil, nil
}

// send sends the verdicts, and repeats those that a store could not take. If it gives up, the events are
// redelivered.
func (f *fetcher) send(ctx context.Context, queued []verdict) {
	for len(queued) > 0 && ctx.Err() == nil {
		group, others, how := nextGroup(queued)
		var receipts []string
		for _, v := range group {
			receipts = append(receipts, v.receipt)
		}
		var res *api.AckResponse
		var err error
		if group[0].nack {
			res, err = f.across.client.Nack(ctx, f.name, api.NackRequest{
				Receipts: receipts, DelayMS: how.DelayMS, Park: how.Park, Reason: how.Reason, Unseen: how.Unseen,
				LaterMS: how.LaterMS, Running: how.Running,
			})
		} else {
			res, err = f.across.client.Ack(ctx, f.name, receipts...)
		}
		if again, _ := retryable(err); isAnswer(err) && !again && !errors.Is(err, api.ErrFeature) {
			f.cancel(err)
		}
		queued = others
		for i := 0; err == nil && i < len(res.Failed); i++ {
			switch failed := res.Failed[i]; {
			case failed.Error.Retryable():
				watch.Pause(ctx, retryPause)
				queued = append(queued, slices.DeleteFunc(slices.Clone(group), func(v verdict) bool {
					return v.store != failed.Store
				})...)
			case f.alone:
				f.cancel(failed.Error)
			default:
				f.note(failed.Store, failed.Error)
			}
		}
	}
}

// note records that the store is stuck or, if err is nil, that it is not.
func (f *fetcher) note(store string, err error) {
	var was StuckStore
	var known bool
	f.change(func() {
		was, known = f.stuck[store]
		delete(f.stuck, store)
		if err != nil {
			f.stuck[store] = StuckStore{store, cmp.Or(was.Since, time.Now()), err}
		}
	})
	if known != (err != nil) && f.run.Err() == nil {
		notifyStuck(f.OnStuck, store, err)
	}
}

func (f *fetcher) change(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// Status may be called on a nil fetcher, before the loop has begun.
func (f *fetcher) Status() (s AcrossStatus) {
	if f != nil {
		f.change(func() {
			s = f.status
			s.Stuck = max(s.Stuck, len(f.stuck))
			if !f.asking && !s.Heard.IsZero() { // the loop is waiting for its caller, not for the cluster
				s.Heard = time.Now()
			}
		})
	}
	return s
}

// Stuck may also be called on a nil fetcher.
func (f *fetcher) Stuck() (list []StuckStore) {
	if f != nil {
		f.change(func() { list = slices.Collect(maps.Values(f.stuck)) })
	}
	slices.SortFunc(list, func(a, b StuckStore) int { return strings.Compare(a.Store, b.Store) })
	return list
}
