package client

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
)

// viewWorkers is how many stores a Views reads at a time.
const viewWorkers = 16

// viewed is the progress of a Views with one store. Only a visit to the store changes it.
type viewed struct {
	Progress
	read         headMark    // the head at which the store was last read to its end
	target       uint64      // the store's last position when it was first read; 0 before that
	followed     uint64      // how far Erase has come in the checkpoint's incarnation; may be ahead of Erased
	acknowledged uint64      // see noteAcknowledged
	keeps        bool        // Erase has returned ErrKept
	undropped    bool        // Drop has failed, though the erasure of the store is acknowledged
	markAt       uint32      // the list of heads during which Erased was confirmed; see Store.confirmMark
	loaded       uint64      // with Remote: the incarnation for which the checkpoint is loaded
	repeat       repetition  // with Remote
	lastSent     *sentReport // the last report to the store; nil before the first
}

func (s *viewed) moveTo(to Checkpoint, history api.History) {
	if to.Incarnation != s.Incarnation {
		s.target, s.followed, s.acknowledged, s.repeat = 0, 0, 0, repetition{}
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
	t        *tracker
	follower *viewFollower // nil without a Name
	// These do not change during a run: the Remote has gone back in time, or the cluster has no mark to tell by.
	rewound, doubted bool

	unpurged bool // see noteUnpurged; guarded by the tracker's mu
	isNew    bool // this run has registered a view that had no data; guarded by the tracker's mu

	reload context.CancelCauseFunc
	kept   map[string]Progress // progress with deleted stores, kept if Drop is nil; guarded by the tracker's mu

	model   sync.Mutex // held while one of the caller's callbacks runs
	offered sync.Mutex // guards offers
	offers  []*offer
}

func newViewJob(v *Views, loaded map[string]Progress, reload context.CancelCauseFunc) *tracker {
	j := &viewJob{Views: v, reload: reload, kept: map[string]Progress{}}
	j.t = &tracker{
		across: v.Stores, job: j, stores: map[string]*tracked{}, stuck: map[string]*stuck{},
		turns: turns{began: time.Now()},
	}
	for store, p := range loaded {
		if api.MatchStore(v.Stores.pattern, store) {
			j.t.findLocked(store).state.Progress = p
		}
	}
	return j.t
}

// warnOfNamesake is called with the first head of each store, and with the tracker's mu held. It warns once.
func (j *viewJob) warnOfNamesake(h *api.Head) {
	if j.isNew && h.Backlog != nil && h.Backlog.View && h.Backlog.Lag < h.Position {
		j.isNew = false
		slog.Warn("quorate: a store already has a view of this name, for which this one will acknowledge erasures; "+
			"if that view is still in use, give this one another name", "store", h.Store, "view", j.Name)
	}
}

// followsStores reports whether the view acknowledges the erasures of stores.
func (v *Views) followsStores() bool { return v.Name != "" && (v.Drop != nil || v.Purge != nil) }

// progress returns the in-memory equivalent of Load's result.
func (j *viewJob) progress() map[string]Progress {
	j.t.mu.Lock()
	defer j.t.mu.Unlock()
	all := make(map[string]Progress, len(j.t.stores))
	maps.Copy(all, j.kept)
	for store, st := range j.t.stores {
		if st.state.Progress != (Progress{}) {
			all[store] = st.state.Progress
		}
	}
	return all
}

func (j *viewJob) lag(st *tracked) uint64 {
	if st.head.Incarnation != st.state.Incarnation {
		return st.head.Position
	}
	return st.head.Position - min(st.state.Position, st.head.Position)
}

// plan returns when the store should be visited, or the zero time to wait until it changes. It is called
// with the tracker's mu held.
func (j *viewJob) plan(st *tracked, now time.Time) time.Time {
	if p, was := j.kept[st.head.Store]; was && !st.head.Dropped {
		st.state.Progress = p
		delete(j.kept, st.head.Store)
	}
	st.beginRepetition(now)
	switch {
	case st.erased != nil: // the events of a later store wait, so that no late write gets between them
		return cmp.Or(st.erased.again, now)
	case j.mustLoad(st), j.mustRead(st):
		return now
	}
	return cmp.Or(j.reportDue(st, now), st.state.repeat.due())
}

func (j *viewJob) mustRead(st *tracked) bool {
	h, s := &st.head, &st.state
	switch {
	case h.Dropped:
		return s.Progress != Progress{}
	case st.verify, j.mustConfirm(st):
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
	return j.Erase != nil && h.Erasures > s.Erased.In(h.Incarnation).Number
}

// mustConfirm reports whether the store lacks an acknowledgement, and the view's mark may be of lost erasures. After a
// restart of the nodes there is a new list of heads. The tracker's mu is held.
func (j *viewJob) mustConfirm(st *tracked) bool {
	h, s := &st.head, &st.state
	return j.Name != "" && s.markAt != j.t.list && j.report(st).Erased.Number > 0 && h.Erasures > 0 &&
		(h.Backlog == nil || h.Backlog.Erasures != api.FollowerDone)
}

// confirm takes back the erasures that the view may not have followed, if that is due.
func (j *viewJob) confirm(ctx context.Context, v *visit, page *api.ReadResponse) error {
	var list uint32
	s, m := &v.st.state, doubtedMark{name: j.Name, reported: j.Remote != nil}
	v.change(func() { m.Report, list = j.report(v.st), j.t.list })
	if s.markAt == list {
		return nil
	}
	if j.KeepsErased && j.Erase != nil {
		m.name, m.Erased = "", s.Erased.In(m.Incarnation)
	}
	if m.Erased == s.Erased && j.Remote == nil {
		m.time = s.ErasedTime
	}
	var last api.Erasure
	if m.Erased.Number > 0 && page.Erasures > 0 {
		if err := v.ask(ctx, func(ctx context.Context) (err error) {
			last, err = v.store.confirmMark(ctx, m)
			return err
		}); err != nil {
			return err
		}
	}
	v.change(func() {
		if s.markAt = list; m.Erased.Number > 0 {
			s.lastSent = nil
		}
		if last.Number < m.Erased.Number {
			s.Erased.Number, s.followed = min(s.Erased.Number, last.Number), min(s.followed, last.Number)
			s.repeat.final = min(s.repeat.final, last.Number)
		}
		if m.Erased.Number > 0 && s.Erased.Number == last.Number {
			s.ErasedTime = last.Time
		}
	})
	return nil
}

// visit does a bounded piece of work. A store has one visit at a time.
func (j *viewJob) visit(ctx context.Context, v *visit) error {
	if v.erased != nil {
		v.change(func() { v.st.verify = v.st.verify || v.verify || v.retry }) // left to the next visit
		return j.reloadOn(j.followErasedStore(ctx, v))
	}
	err := j.load(ctx, v)
	var reads bool
	v.change(func() { reads = v.verify || v.retry || j.mustRead(v.st) })
	if err == nil && reads {
		err = j.advance(ctx, v)
	}
	blocked := errors.As(j.reloadOn(err), new(held))
	if blocked && j.Remote == nil {
		j.noteAcknowledged(ctx, v)
	}
	if err == nil || blocked { // a blocked store reports its lag too
		return cmp.Or(err, j.sendReport(ctx, v, false))
	}
	return err
}

// reloadOn ends the run if err is ErrCheckpointMoved. It returns err.
func (j *viewJob) reloadOn(err error) error {
	if errors.Is(err, ErrCheckpointMoved) {
		j.reload(err)
	}
	return err
}

// advance applies the store's next page, or finds out what has become of the store.
func (j *viewJob) advance(ctx context.Context, v *visit) error {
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
		if j.Drop != nil || j.Remote != nil {
			v.change(func() { v.st.verify = true })
			if err := j.drop(ctx, v); err != nil || at.Incarnation != v.head.Incarnation {
				return err
			}
			// The store has gone back in time. The checkpoint that it keeps may be a late report of lost events.
			v.change(func() { v.st.state.loaded = at.Incarnation })
			return nil
		}
		if v.head.Erasures > 0 { // the model stays in use, and a restored store's erasures concern its streams
			return (&viewEraser{View: j.viewOf(ctx, v)}).followStopped(ctx, v.head.Incarnation, err)
		}
	}
	return err
}

// applyPage applies one page, and the erasures that are due after it.
func (j *viewJob) applyPage(ctx context.Context, v *visit) error {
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
	if j.Remote != nil && at.Incarnation != 0 && to.Incarnation != at.Incarnation {
		v.change(func() { v.st.verify = true })
		return j.drop(ctx, v)
	}
	if err := j.confirm(ctx, v, page); err != nil {
		return err
	}
	one.Erased = s.Erased
	erasures := viewEraser{View: one}
	defer func() {
		followed := one.state.progress().followed
		v.change(func() {
			if !s.keeps {
				s.followed = max(s.followed, followed.Number)
			}
		})
	}()
	// An empty store gets no checkpoint, since a backup may yet be restored into it.
	if to != at && (to.Position > 0 || at != Checkpoint{}) {
		read := time.Now()
		if err := j.apply(ctx, StoreBatch{v.head.Store, Batch{page.Events, at, to, page.History}}); err != nil {
			if errors.Is(err, ErrCheckpointMoved) {
				return err
			}
			if part, ok := errors.AsType[*PartlyApplied](err); ok {
				v.change(func() { s.moveTo(part.To, "") })
			}
			if j.Remote != nil && errors.Is(err, context.DeadlineExceeded) && time.Since(read) >= batchLife {
				v.change(func() { v.st.verify = true })
				return nil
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
func (j *viewJob) viewOf(ctx context.Context, v *visit) *View {
	s := &v.st.state
	one := &View{Store: v.store, Query: j.Query, BatchSize: j.BatchSize, Erased: s.Erased, History: s.History}
	if j.Erase != nil {
		one.Erase = func(_ context.Context, erased []api.Erasure, to ErasureMark) error {
			saved := to
			if s.keeps { // so that the next run tries again
				saved.Number = s.followed
			}
			err := j.call(func() error { return j.Erase(ctx, v.head.Store, erased, saved) })
			kept := errors.Is(err, ErrKept)
			if err == nil || kept {
				v.change(func() {
					if kept && !s.keeps {
						s.keeps, s.followed = true, s.Erased.In(to.Incarnation).Number
					}
					if s.Erased = to; to.Number == erased[len(erased)-1].Number {
						s.ErasedTime = erased[len(erased)-1].Time
					}
				})
				return nil
			}
			return err
		}
	}
	return one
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
