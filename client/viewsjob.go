package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
)

// viewWorkers is how many stores a Views reads at a time.
const viewWorkers = 16

// viewed is the progress of a Views with one store. Only a visit to the store changes it.
type viewed struct {
	Progress
	read     headMark    // the head at which the store was last read to its end
	target   uint64      // the store's last position when it was first read; 0 before that
	followed uint64      // how far Erase has come in the checkpoint's incarnation; may be ahead of Erased
	lastSent *sentReport // the last report to the store; nil before the first
}

func (s *viewed) moveTo(to Checkpoint, history api.History) {
	if to.Incarnation != s.Incarnation {
		s.target, s.followed = 0, 0
	}
	s.Checkpoint, s.History = to, history
}

// headMark distinguishes one head of a store from the next.
type headMark struct {
	incarnation, applied uint64
	history              api.History
	dropped              bool
}

func headMarkOf(h *api.Head) headMark {
	return headMark{h.Incarnation, h.Applied, h.History, h.Dropped}
}

// viewJob is the job of one run of a Views.
type viewJob struct {
	*Views
	t      *tracker[viewed]
	reload context.CancelCauseFunc
	kept   map[string]Progress // progress with deleted stores, kept if Drop is nil; guarded by the tracker's mu

	model   sync.Mutex // held while one of the caller's callbacks runs
	offered sync.Mutex // guards offers
	offers  []*offer
}

func newViewJob(v *Views, loaded map[string]Progress, reload context.CancelCauseFunc) *tracker[viewed] {
	j := &viewJob{Views: v, reload: reload, kept: map[string]Progress{}}
	j.t = newTracker(v.Stores, j, viewWorkers, v.OnStuck)
	j.t.subscription = v.Name
	if v.Drop != nil {
		j.t.follower = v.Name
	}
	for store, p := range loaded {
		if api.MatchStore(v.Stores.pattern, store) {
			j.t.findLocked(store).state.Progress = p
		}
	}
	return j.t
}

// progress returns the in-memory equivalent of Load's result.
func (j *viewJob) progress() map[string]Progress {
	j.t.mu.Lock()
	defer j.t.mu.Unlock()
	all := make(map[string]Progress, len(j.t.stores))
	for store, p := range j.kept {
		all[store] = p
	}
	for store, st := range j.t.stores {
		if st.state.Progress != (Progress{}) {
			all[store] = st.state.Progress
		}
	}
	return all
}

func (j *viewJob) lag(st *tracked[viewed]) uint64 {
	if st.head.Incarnation != st.state.Incarnation {
		return st.head.Position
	}
	return st.head.Position - min(st.state.Position, st.head.Position)
}

func (j *viewJob) plan(st *tracked[viewed], now time.Time) time.Time {
	if p, was := j.kept[st.head.Store]; was && !st.head.Dropped {
		st.state.Progress = p
		delete(j.kept, st.head.Store)
	}
	if st.erased != nil || j.mustRead(st) {
		return now
	}
	return j.reportDue(st, now)
}

func (j *viewJob) mustRead(st *tracked[viewed]) bool {
	h, s := &st.head, &st.state
	switch {
	case h.Dropped:
		return s.Progress != Progress{}
	case st.verify:
		return true
	case s.read == headMarkOf(h):
		return false
	case s.Checkpoint == Checkpoint{}:
		return h.Position > 0 || h.Erasures > 0 && j.Erase != nil
	case h.Incarnation != s.Incarnation, h.Position > s.Position:
		return true
	case h.Position == s.Position && h.History.Events().Differs(s.History):
		return true
	case h.Position < s.Position: // usually the head is stale, but a recovered store may have gone back
		return s.target == 0
	}
	return j.Erase != nil && h.Erasures > s.Erased.in(h.Incarnation).Number
}

func (j *viewJob) visit(ctx context.Context, v *visit[viewed]) error {
	var reads bool
	v.change(func() { reads = v.verify || v.retry || j.mustRead(v.st) })
	err := j.followErasedStore(ctx, v)
	if err == nil && reads {
		err = j.advance(ctx, v)
	}
	if errors.Is(err, ErrCheckpointMoved) {
		j.reload(err)
	}
	if err == nil || errors.As(err, new(held)) { // a blocked store reports its lag too
		j.sendReport(ctx, v)
	}
	return err
}

// advance applies the store's next page, or finds out what has become of the store.
func (j *viewJob) advance(ctx context.Context, v *visit[viewed]) error {
	at := v.st.state.Checkpoint
	if v.head.Dropped {
		if v.st.state.Progress == (Progress{}) {
			return nil
		}
		exists, err := v.exists(ctx)
		if err != nil {
			return err
		} else if !exists {
			return j.deleted(ctx, v)
		}
		v.change(func() { // the store exists, so the list of heads that omitted it was out of date
			if v.st.head.Dropped {
				v.st.head.Dropped, v.st.verify = false, true
			}
		})
	}
	err := j.applyPage(ctx, v)
	switch {
	case errors.As(err, new(held)):
	case errors.Is(err, api.ErrStoreNotFound):
		if exists, failed := v.exists(ctx); failed == nil && !exists {
			v.change(func() { v.st.head.Dropped = v.st.head.Dropped || v.st.head.Incarnation == v.head.Incarnation })
			return j.deleted(ctx, v)
		}
	case errors.Is(err, ErrStoreRecreated):
		if failed := v.ask(ctx, func(ctx context.Context) error {
			return v.store.checkRestore(ctx, at)
		}); failed != nil {
			return failed
		}
		if j.Drop != nil {
			v.change(func() { v.st.verify = true })
			return j.drop(ctx, v)
		}
		if v.head.Erasures > 0 { // the model stays in use, and a restored store's erasures concern its streams
			return (&viewEraser{View: j.viewOf(ctx, v)}).followStopped(ctx, v.head.Incarnation, err)
		}
	}
	return err
}

// applyPage applies one page, and the erasures that are due after it.
func (j *viewJob) applyPage(ctx context.Context, v *visit[viewed]) error {
	s := &v.st.state
	at, one := s.Checkpoint, j.viewOf(ctx, v)
	var page *api.ReadResponse
	err := v.ask(ctx, func(ctx context.Context) error {
		r, err := one.newReader(ctx, at)
		if err == nil {
			page, err = r.next(ctx)
		}
		return err
	})
	if err != nil {
		return err
	}
	to := Checkpoint{Incarnation: max(page.Incarnation, at.Incarnation), Position: max(page.Next, at.Position)}
	erasures := viewEraser{View: one}
	defer func() {
		_, followed, _ := one.state.progress()
		v.change(func() { s.followed = max(s.followed, followed.Number) })
	}()
	// An empty store gets no checkpoint, since a backup may yet be restored into it.
	if to != at && (to.Position > 0 || at != Checkpoint{}) {
		if err := j.apply(ctx, StoreBatch{v.head.Store, Batch{page.Events, at, to, page.History}}); err != nil {
			if errors.Is(err, ErrCheckpointMoved) {
				return err
			}
			if part, ok := errors.AsType[*PartlyApplied](err); ok {
				v.change(func() { s.moveTo(part.To, "") })
			}
			return erasures.followStopped(ctx, to.Incarnation, err)
		}
		v.change(func() {
			s.moveTo(to, page.History)
			j.t.status.Events += uint64(len(page.Events))
		})
	}
	if err := v.ask(ctx, func(ctx context.Context) error {
		return errors.Join(erasures.follow(ctx, to, page.Erasures))
	}); err != nil {
		return err
	}
	v.change(func() {
		if s.target == 0 {
			s.target = page.LastPosition
		}
		if to.Position >= s.target {
			j.t.caughtUpWithLocked(v.st)
		}
		if more := to.Position < page.LastPosition && to != at; more {
			v.st.verify = true
		} else {
			s.read = headMarkOf(&v.head)
		}
	})
	return nil
}

// viewOf returns a View of the one store, for its reader and its eraser. Erase runs under ctx, not
// under the time limit of their requests.
func (j *viewJob) viewOf(ctx context.Context, v *visit[viewed]) *View {
	s := &v.st.state
	one := &View{Store: v.store, Query: j.Query, BatchSize: j.BatchSize, Erased: s.Erased, History: s.History}
	if j.Erase != nil {
		one.Erase = func(_ context.Context, erased []api.Erasure, to ErasureMark) error {
			err := j.call(func() error { return j.Erase(ctx, v.head.Store, erased, to) })
			if err == nil {
				v.change(func() { v.st.state.Erased = to })
			}
			return err
		}
	}
	return one
}

// deleted deals with a store that does not exist any more.
func (j *viewJob) deleted(ctx context.Context, v *visit[viewed]) error {
	s := &v.st.state
	switch {
	case s.Progress == Progress{}:
	case j.Drop != nil:
		if err := v.ask(ctx, func(ctx context.Context) error {
			return v.store.checkHad(ctx, s.Incarnation)
		}); err != nil {
			return err
		}
		return j.drop(ctx, v)
	default:
		v.change(func() { j.kept[v.head.Store], *s = s.Progress, viewed{} })
	}
	return nil
}

// checkHad fails unless the cluster has had the store. A view that is pointed at another cluster must not
// conclude that all of its stores were deleted.
func (s *Store) checkHad(ctx context.Context, incarnation uint64) error {
	last, err := s.client.StoreHistory(ctx, s.name, api.ConfigHistoryRequest{Backward: true, Limit: 1})
	if errors.Is(err, api.ErrConfigNotFound) ||
		err == nil && (len(last.Changes) == 0 || last.Changes[0].Incarnation < incarnation) {
		return errors.New("the read model has events of it, and the cluster has never had it, " +
			"so this may be another cluster; if it is the right one, rebuild the model")
	}
	return err
}

func (j *viewJob) drop(ctx context.Context, v *visit[viewed]) error {
	if err := j.call(func() error { return j.Drop(ctx, v.head.Store) }); err != nil {
		return fmt.Errorf("drop it from the read model: %w", err)
	}
	v.change(func() { v.st.state = viewed{} })
	return nil
}

// followErasedStore drops what the model has of an erased store, and acknowledges that.
func (j *viewJob) followErasedStore(ctx context.Context, v *visit[viewed]) error {
	e := v.erased
	if e == nil {
		return nil
	}
	if has := v.st.state.Incarnation; has != 0 && has <= e.Incarnation {
		if err := j.drop(ctx, v); err != nil {
			return err
		}
	}
	err := v.ask(ctx, func(ctx context.Context) error {
		_, err := j.Stores.client.AckStoreErased(ctx, e.Store,
			api.StoreErasedAckRequest{Follower: j.Name, Incarnation: e.Incarnation})
		return err
	})
	if again, _ := retryable(err); again {
		return err
	}
	v.change(func() {
		j.t.status.ReportErr = err
		if v.st.erased == e {
			v.st.erased = nil
		}
	})
	return nil
}

// call runs one of the caller's callbacks.
func (j *viewJob) call(do func() error) error {
	j.model.Lock()
	defer j.model.Unlock()
	if err := do(); err != nil {
		return held{err}
	}
	return nil
}

// offer is a batch that waits for the model. The model's lock guards tried and applied.
type offer struct {
	batch          StoreBatch
	tried, applied bool // whether ApplyAll was called with this batch, and whether it succeeded
}

// apply passes the batch to the model, together with other waiting batches if ApplyAll is set.
func (j *viewJob) apply(ctx context.Context, b StoreBatch) error {
	mine := &offer{batch: b}
	if j.ApplyAll != nil {
		j.offered.Lock()
		j.offers = append(j.offers, mine)
		j.offered.Unlock()
	}
	return j.call(func() error {
		if j.ApplyAll != nil && !mine.tried {
			j.applyOffers(ctx)
		}
		switch {
		case mine.applied:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		}
		return j.Apply(ctx, b)
	})
}

func (j *viewJob) applyOffers(ctx context.Context) {
	j.offered.Lock()
	offers := j.offers
	j.offers = nil
	j.offered.Unlock()
	batches := make([]StoreBatch, len(offers))
	for i, o := range offers {
		batches[i] = o.batch
	}
	applied := len(offers) > 1 && ctx.Err() == nil && j.ApplyAll(ctx, batches) == nil
	for _, o := range offers {
		o.tried, o.applied = true, applied
	}
}
