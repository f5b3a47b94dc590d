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

// patternWait is how long one Client.Fetch waits. It is short, because the end of the loop waits for the reply.
const patternWait = time.Second

// fetcher is the source of one loop over Subscriptions.Messages. The node decides what it gets. It only keeps
// the status, and calls Prepare.
type fetcher struct {
	*Subscriptions
	run     context.Context // done when the loop ends
	cancel  context.CancelCauseFunc
	request api.FetchRequest
	alone   bool
	work    sync.WaitGroup // acks, nacks and calls of Prepare

	mu       sync.Mutex // guards what follows
	status   AcrossStatus
	asking   bool
	stuck    map[string]StuckStore
	stores   map[string]*fetched // only with Prepare or Adjust
	excepted map[string]*fetched // those that are being prepared, or have failed
}

// fetched is what a fetcher knows of preparing one store.
type fetched struct {
	incarnation uint64 // that was prepared; 0 if that is not known yet
	ready       bool
	tries       int
	again       time.Time // it is not prepared again before; zero while it is being prepared
}

func (f *fetcher) messages(ctx context.Context, limit int) (list []*Message, _ error) {
	r := f.request
	r.Limit, r.Except = min(limit, api.MaxFetch), f.except()
	ctx, cancel := context.WithTimeout(ctx, askAtMost)
	defer cancel()
	f.change(func() { f.asking = true })
	res, err := f.across.client.Fetch(ctx, f.name, r)
	again, _ := retryable(err)
	switch {
	case err == nil:
	case again && f.run.Err() == nil:
		f.change(func() { f.status.Err = err })
		return nil, watch.Pause(f.run, staleAgain)
	case f.alone || api.IsPattern(r.Stores) || !isAnswer(err):
		return nil, err
	default: // the error of a pattern that is the name of one store
		res = new(api.FetchResponse)
		if refusal, _ := errors.AsType[*api.Error](err); !errors.Is(err, api.ErrStoreNotFound) {
			res.Stuck, res.StuckStores = 1, []api.StoreFailure{{Store: r.Stores, Error: refusal}}
		}
		defer watch.Pause(f.run, firstRetry)
	}
	var early []*Message
	unprepared := f.take(res)
	for _, e := range res.Events {
		m := &Message{DeliveredEvent: e.DeliveredEvent, receipt: e.Receipt, store: f.across.Store(e.Store)}
		if unprepared[e.Store] {
			early = append(early, m)
		} else {
			list = append(list, m)
		}
	}
	if len(unprepared) > 0 { // their events were fetched under settings that Prepare may change
		f.prepare(unprepared)
		if len(early) > 0 {
			f.send(ctx, unseen(early))
		}
	}
	f.change(func() { f.status.Events, f.asking = f.status.Events+uint64(len(list)), false })
	return list, nil
}

// take updates the status, and returns the stores that must be prepared before their events are yielded.
func (f *fetcher) take(res *api.FetchResponse) (unprepared map[string]bool) {
	unprepared, failed := map[string]bool{}, map[string]error{}
	hook := f.Prepare != nil || f.Adjust != nil
	f.mu.Lock()
	for _, s := range res.StuckStores {
		st := f.stores[s.Store]
		missing := f.Prepare != nil && errors.Is(s.Error, api.ErrSubscriptionNotFound)
		if missing && (st == nil || !st.ready || time.Now().After(st.again)) {
			unprepared[s.Store] = true
		} else if !missing {
			failed[s.Store] = s.Error
		}
	}
	for store := range f.stuck {
		if res.Stuck == len(res.StuckStores) && failed[store] == nil && !unprepared[store] && f.excepted[store] == nil {
			failed[store] = nil
		}
	}
	for _, e := range res.Events {
		st := f.stores[e.Store]
		switch {
		case !hook || e.Position == 0 && e.Erasure == 0, st != nil && st.ready && cmp.Or(st.incarnation, e.Incarnation) == e.Incarnation:
			failed[e.Store] = nil
			if st != nil && e.Position > 0 {
				st.incarnation = e.Incarnation
			}
		default:
			unprepared[e.Store] = true
		}
	}
	s := &f.status
	s.Stores, s.Lag, s.Missing, s.Heard, s.Err = res.Stores, res.Lag, res.Missing, time.Now(), nil
	if f.Prepare == nil { // otherwise the node also counts the stores that only wait for Prepare
		s.Stuck = res.Stuck
	}
	s.CaughtUp, s.ReportErr = s.CaughtUp || res.Behind == 0 && len(unprepared) == 0, nil
	if res.Unregistered != nil && !errors.Is(res.Unregistered, api.ErrFeature) {
		s.ReportErr = res.Unregistered
	}
	f.mu.Unlock()
	for store, err := range failed {
		f.note(store, err)
	}
	return unprepared
}

// prepare calls Prepare or Adjust for the stores. It waits only briefly, and fetches leave out a store until its
// call has succeeded.
func (f *fetcher) prepare(stores map[string]bool) {
	hook := f.Prepare
	if hook == nil {
		hook = f.Adjust
	}
	var calls sync.WaitGroup
	for store := range stores {
		st := f.claim(store)
		if st == nil {
			continue
		}
		calls.Add(1)
		f.work.Go(func() { // ends with the loop
			defer calls.Done()
			ctx, cancel := context.WithTimeout(f.run, askAtMost)
			defer cancel()
			err := hook(ctx, f.across.Store(store))
			f.change(func() {
				st.ready, st.again = err == nil, time.Now().Add(retryPauseAfter(st.tries, len(f.stuck)))
				if st.ready {
					st.tries, st.again = 0, time.Now().Add(askAtMost)
					delete(f.excepted, store)
				}
			})
			f.note(store, err)
		})
	}
	returned, done := context.WithCancel(f.run)
	f.work.Go(func() { calls.Wait(); done() })
	watch.Pause(returned, slowAfter)
}

// claim begins to prepare the store. It returns nil if that is under way, or has just failed.
func (f *fetcher) claim(store string) *fetched {
	f.mu.Lock()
	defer f.mu.Unlock()
	st := cmp.Or(f.stores[store], new(fetched))
	if f.excepted[store] != nil && st.waits() {
		return nil
	}
	*st = fetched{tries: st.tries + 1}
	f.stores[store], f.excepted[store] = st, st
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
func (f *fetcher) flush(_ context.Context, queued []verdict) ([]verdict, error) {
	if len(queued) > 0 {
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
				LaterMS: how.LaterMS,
			})
		} else {
			res, err = f.across.client.Ack(ctx, f.name, receipts...)
		}
		queued = others
		for i := 0; err == nil && i < len(res.Failed); i++ {
			switch failed := res.Failed[i]; {
			case failed.Error.Retryable() && !how.Unseen:
				watch.Pause(ctx, retryPause)
				queued = append(queued, slices.DeleteFunc(slices.Clone(group), func(v verdict) bool {
					return v.store != failed.Store
				})...)
			case failed.Error.Retryable():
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
