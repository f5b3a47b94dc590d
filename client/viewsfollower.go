package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/internal/base/watch"
)

// errRewound restarts a view whose Remote has gone back in time.
var errRewound = fmt.Errorf("the destination was restored from a backup: %w", ErrCheckpointMoved)

// viewFollower registers a Views with the cluster, and reports for it.
type viewFollower struct {
	*Views
	process uint32 // see api.FollowerReport
	saving  watch.Round[bool]
	saved   atomic.Uint64 // the mark of the last report that was answered

	mu      sync.Mutex // guards what follows, and is held during a report
	job     *viewJob
	resumes bool
	last    api.FollowerReport // without its age and Rewound
	sent    time.Time          // zero if the last report has failed
	mark    uint64             // the highest of the destination that is known
	rewound bool               // the destination has gone back, and is not repaired yet
	repairs *viewJob           // the job that has begun since it last went back, or nil
	checked bool               // the destination has been compared with what the cluster knows of it
	loaded  uint64             // Views.Mark when the job began
	behind  bool               // the model was restored from a backup, and has yet to catch up
	unsent  bool               // the cluster has yet to learn of a change of rewound
	started bool               // the job has begun to read
	ends    bool               // the job has ended
	others  bool               // see api.FollowerResponse
}

// start registers the view, and reports until stop is called. If the cluster refuses, the view works regardless.
func (f *viewFollower) start(ctx context.Context, j *viewJob, resumes bool) (stop func(), _ error) {
	if f.Name == "" {
		return func() {}, nil
	}
	f.change(func() {
		f.job, f.resumes, f.sent, f.started, f.ends, j.follower = j, resumes, time.Time{}, false, false, f
		if f.Remote == nil && f.Mark != nil {
			f.loaded, f.checked = f.Mark(), false
		}
	})
	for err := f.begin(ctx, j); err != nil && f.Remote != nil; err = f.begin(ctx, j) {
		j.t.change(func() { j.t.status.Err = err })
		if err := watch.Pause(ctx, firstRetry); err != nil {
			return nil, err
		}
	}
	f.change(func() { f.started = true })
	running, cancel := context.WithCancel(ctx)
	var loop sync.WaitGroup
	loop.Go(func() { // ends when stop is called
		first, done := context.WithTimeout(running, reportEvery)
		_ = f.WaitCaughtUp(first) // if that takes longer, a later report says so
		done()
		for ; running.Err() == nil; watch.Pause(running, reportEvery) {
			_ = f.report(running, false) // it shows in the status, and is tried again
		}
	})
	return func() {
		cancel()
		loop.Wait()
		if f.Remote != nil && context.Cause(ctx) != errRewound {
			j.sendFinalReports(ctx)
		}
		last, done := context.WithTimeout(context.WithoutCancel(ctx), lastReport)
		defer done()
		f.change(func() { f.ends = true })
		_ = f.report(last, f.Remote != nil)
	}, nil
}

// begin sends the first report. Its reply has the mark to expect of a Remote, which the view must compare before it
// writes.
func (f *viewFollower) begin(ctx context.Context, j *viewJob) error {
	if f.Remote == nil {
		return f.reportMark(ctx)
	} else if err := f.report(ctx, true); err != nil {
		return err
	}
	f.change(func() {
		f.checked = f.checked || f.mark == 0
		j.doubted = !f.checked
	})
	if err := f.report(ctx, false); err != nil {
		return err
	}
	f.change(func() {
		if j.rewound = f.rewound; j.rewound {
			f.repairs = j
		}
	})
	if j.rewound && f.Remote.OnRepair != nil {
		f.Remote.OnRepair()
	}
	if j.rewound || j.doubted {
		return j.purgeAgain(ctx)
	}
	return nil
}

// reportMark sends Views.Mark. That takes a second report if the first one has only learnt the cluster's mark.
func (f *viewFollower) reportMark(ctx context.Context) error {
	if err := f.report(ctx, true); err != nil {
		return err
	}
	return f.report(ctx, false)
}

func (f *viewFollower) change(do func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	do()
}

// saveMark returns once the cluster has the destination's present mark. It must precede each acknowledgement, and
// with a Remote each report to a store, or a destination could lose what was reported without the mark showing it.
// others is as in api.FollowerResponse.
func (f *viewFollower) saveMark(ctx context.Context) (others bool, _ error) {
	if f.Remote == nil && (f.Mark == nil || f.Mark() <= f.saved.Load()) {
		return false, nil
	}
	return f.saving.Await(ctx, func() (others bool, err error) {
		if f.Remote == nil {
			return false, f.reportMark(context.WithoutCancel(ctx))
		}
		err = f.report(context.WithoutCancel(ctx), true)
		f.change(func() { others = f.others })
		return others, err
	})
}

// report sends a report if there is news, if one is due, or if always is set. It returns an error if a Remote's
// mark is not saved, or has fallen.
func (f *viewFollower) report(ctx context.Context, always bool) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, askAtMost)
	defer cancel()
	t, was := f.job.t, f.rewound
	status := t.Status()
	f.resumes = f.resumes || status.Events > 0 // it may be registered only later, or again
	r := api.FollowerReport{Resumes: f.resumes, Stuck: status.Stuck, FollowerSpec: api.FollowerSpec{
		Stores: f.Stores.pattern, View: true, Destination: f.Destination,
		Erasures: f.Erase != nil && !f.KeepsErased, Dropped: f.followsStores(),
	}}
	if !status.CaughtUp {
		r.Lag = status.Lag
	} else if status.Stuck <= fewStuck && t.reachesAll() {
		r.CaughtUpMS = 1
	}
	var fallen bool
	if f.Remote != nil {
		var err error
		if r.Mark, err = f.Remote.Mark(ctx); err != nil {
			return err
		}
		fallen, f.mark = r.Mark < f.mark, r.Mark
		r.Resumes, r.Process, r.Ends = r.Mark > 0, f.process, f.ends
		if fallen {
			f.rewound, f.repairs = true, nil
		} else if f.repairs == f.job && status.CaughtUp && f.job.isRepaired() {
			f.rewound, f.repairs = false, nil
			if f.Remote.OnRepaired != nil {
				f.Remote.OnRepaired()
			}
		}
		if !f.checked && f.started && status.CaughtUp && f.job.isRepaired() {
			f.checked, f.sent = true, time.Time{}
		}
	} else {
		f.behind = f.behind && !(was && !f.unsent && r.CaughtUpMS > 0) // the cluster must learn of it first
		f.rewound = f.behind || f.job.lacksAcknowledged()
		if f.checked && f.Mark != nil {
			r.Mark = f.Mark()
		}
	}
	if fallen && f.started { // at once, since a write after the gap would hide the gap from Locate
		f.job.reload(errRewound)
	}
	f.unsent = f.unsent || fallen || f.rewound != was
	due := always || time.Since(f.sent) >= api.FollowerReportEvery
	news := f.unsent || r.Mark != f.last.Mark || r.CaughtUpMS != f.last.CaughtUpMS || (r.Lag > 0) != (f.last.Lag > 0)
	var err error
	if api.IsPattern(r.Stores) && (due || news) {
		err = f.send(ctx, r)
	}
	if f.Remote != nil && f.started && f.rewound && f.repairs != f.job {
		f.job.reload(errRewound)
		return errRewound
	}
	return err
}

// send sends the report, and takes in the reply.
func (f *viewFollower) send(ctx context.Context, r api.FollowerReport) error {
	t, asked := f.job.t, r
	if r.CaughtUpMS > 0 {
		t.change(func() {
			// The heads have shown whatever was written well before they were last heard.
			if at := t.status.Heard.Add(-askAtMost); t.status.Lag == 0 && t.turns.idle() &&
				len(t.status.Missing) == 0 &&
				at.After(t.listedAt) {
				t.listedAt = at
			}
			asked.CaughtUpMS = max(time.Since(t.listedAt).Milliseconds(), 1)
		})
	}
	if !f.checked { // so that the next start checks too
		asked.Mark = 0
	}
	if f.unsent {
		asked.Rewound = &f.rewound
	}
	res, err := f.Stores.client.ReportFollower(ctx, f.Name, asked)
	again, _ := retryable(err)
	switch {
	case errors.Is(err, api.ErrFeature): // the view is registered once the upgrade is finished
		f.last = r
		return nil
	case again, err != nil && !isAnswer(err): // as when a restart of the job has ended ctx
		return err
	case err == nil:
		f.mark, f.rewound, f.others = max(f.mark, res.Mark), res.Rewound, res.Others
		if f.Remote == nil && !f.checked {
			f.checkModel(res)
		}
		f.checked = f.checked || res.Mark > 0
		t.change(func() { f.job.isNew = f.job.isNew || res.New && !r.Resumes && (f.Load != nil || f.Remote != nil) })
		if res.Twins > 0 {
			err = fmt.Errorf("another view %s of %s writes to another destination, so proofs of erasures show both "+
				"as unknown; give one another name, or retire it with quorate follower delete", f.Name, r.Stores)
		} else if store := f.job.readBeyond(res); store != "" {
			err = api.ErrForbidden.With("the view has read store %s, which its user may not follow, so proofs of "+
				"erasures there may not wait for it", store)
		}
	}
	f.last, f.sent, f.unsent = r, time.Now(), false
	f.saved.Store(r.Mark)
	if res != nil && res.Twins > 0 { // once they are retired, proofs wait for the next report
		f.sent = time.Time{}
	}
	t.change(func() { t.refused = err })
	return nil
}

// checkModel compares a model that keeps its checkpoints with the first reply of the cluster.
func (f *viewFollower) checkModel(res *api.FollowerResponse) {
	restored := f.Mark != nil && f.loaded < res.Mark
	if f.checked, f.behind = true, f.behind || restored || res.Rewound; restored {
		slog.Warn("quorate: the read model was restored from a backup; it repeats its erasures, but cannot in a store "+
			"that is deleted or that its user may not read; rebuild it if it has rows of such a store", "view", f.Name)
	}
}

// readBeyond returns a store that the view has read, and that its user may not follow, or "". It omits one for which
// the user has lost every role, since proofs there keep waiting. A view with a Remote is stuck in such a store.
func (j *viewJob) readBeyond(res *api.FollowerResponse) (first string) {
	if j.Remote != nil || res.Allowed == nil || slices.Contains(res.Allowed, "*") ||
		slices.Contains(res.Allowed, j.Stores.pattern) {
		return ""
	}
	allowed := api.Grant{Stores: res.Allowed}
	j.t.mu.Lock()
	defer j.t.mu.Unlock()
	for store, st := range j.t.stores {
		isRead := st.list != 0 && !st.head.Dropped
		if st.state.Position > 0 && (first == "" || store < first) && !allowed.Covers(store) &&
			(isRead || !res.Reaches(store)) {
			first = store
		}
	}
	return first
}
