package client

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/quorate/quorate/api"
)

// fewStuck is the largest number of stuck stores that the view wakes to report its lag. If more are stuck,
// the cause is taken to be the model rather than the stores.
const fewStuck = 100

// sentReport is the last report of a Views to a store.
type sentReport struct {
	Report
	at      time.Time
	outcome reportOutcome
}

type reportOutcome uint8

const (
	reported reportOutcome = iota
	unanswered
	refused
)

// report returns the report for the store.
func (j *viewJob) report(st *tracked) Report {
	s := &st.state
	p := Report{Checkpoint: Checkpoint{st.head.Incarnation, s.Position}}
	if j.Parked != nil {
		p.Parked = j.Parked(st.head.Store)
	}
	if j.Erase != nil && !j.KeepsErased {
		p.Erased = s.Erased.In(p.Incarnation)
		p.Erased.Number = max(p.Erased.Number, s.followed)
		if s.keeps {
			p.Erased.Number = s.followed
		}
	}
	return p
}

// reportDue returns when the next report to the store is due, or the zero time. The head shows what the store
// already knows, so a report that was lost in a crash is sent at the next start.
func (j *viewJob) reportDue(st *tracked, now time.Time) time.Time {
	h, s := &st.head, &st.state
	if j.Name == "" || h.Dropped || h.Position == 0 || st.hasEarlierStore() {
		return time.Time{}
	}
	p, b := j.report(st), h.Backlog
	follows := p.Erased != ErasureMark{}
	switch {
	case j.Remote != nil && s.Position == 0:
		return time.Time{}
	case j.Remote == nil && b == nil && !st.news && p.Parked == 0 && (st.stuck == nil || len(j.t.stuck) > fewStuck) &&
		(!follows || h.Erasures == 0):
		return time.Time{}
	case b != nil && b.View && h.Position-b.Lag == p.Position && b.Parked == p.Parked &&
		(!follows || b.Erasures == api.FollowerDone):
		return time.Time{}
	case s.lastSent == nil:
		return now
	}
	switch t := s.lastSent; {
	case now.Sub(t.at) >= reportAgain:
	case t.outcome == reported && t.Report == p && b != nil && b.Lag == h.Position && p.Position > 0:
		// A restore may have reset the entry after that report.
	case t.outcome == refused, t.outcome == reported && t.Report == p: // usually the head does not reflect it yet
		return time.Time{}
	}
	return s.lastSent.at.Add(reportEvery)
}

// sendReport reports to the store, if that is due or, with final, if it will be. It returns an error only if the
// store keeps the checkpoint.
func (j *viewJob) sendReport(ctx context.Context, v *visit, final bool) error {
	var p Report
	var due, needsMark bool
	j.t.change(func() {
		now := time.Now()
		at := j.reportDue(v.st, now)
		// Report at once on reaching the target, because CatchUp ends there.
		first := v.st.state.target > 0 && v.st.state.Position == v.st.state.target
		p, due = j.report(v.st), !at.IsZero() && (first || final || !at.After(now))
		b := v.st.head.Backlog
		needsMark = j.Remote != nil || p.Erased.Number > 0 && (b == nil || b.Erasures != api.FollowerDone)
	})
	if !due || ctx.Err() != nil {
		return nil
	}
	err := v.ask(ctx, func(ctx context.Context) (err error) {
		var others bool
		if needsMark {
			if others, err = j.follower.saveMark(ctx); err != nil {
				return err
			}
		}
		sent := p
		j.t.change(func() {
			if s := &v.st.state; s.markAt == j.t.list {
				sent.Erased.Number = s.repeat.limit(p.Erased.Number, others)
			} else {
				sent.Erased.Number = 0
			}
		})
		if !api.IsPattern(j.Stores.pattern) {
			return v.store.Report(ctx, j.Name, sent)
		}
		return v.store.report(ctx, j.Name, sent)
	})
	lastSent := &sentReport{Report: p, at: time.Now()}
	if again, _ := retryable(err); again || err != nil && j.Remote != nil {
		lastSent.outcome = unanswered
	} else if err != nil {
		lastSent.outcome = refused
	}
	passes := ctx.Err() != nil || errors.Is(err, api.ErrStoreNotFound) || errors.Is(err, api.ErrPositionUnknown) ||
		errors.Is(err, api.ErrRestoring)
	j.t.change(func() {
		v.st.state.lastSent = lastSent
		if !passes && j.Remote == nil {
			j.t.status.ReportErr = err
		}
	})
	if err == nil || passes || j.Remote == nil {
		return nil
	}
	return fmt.Errorf("the store does not keep the checkpoint, so the next start will repeat events; "+
		"that needs a leader, the role consumer or writer, and a name of its own: %w", err)
}

// sendFinalReports sends the reports that are pending when the work has ended.
func (j *viewJob) sendFinalReports(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), finalAckTimeout)
	defer cancel()
	var pending []*visit
	j.t.change(func() {
		for _, st := range j.t.stores {
			if st.state.Position > 0 && !j.reportDue(st, time.Now()).IsZero() {
				store := j.Stores.Store(st.head.Store)
				pending = append(pending, &visit{tracker: j.t, st: st, turn: &turn{over: true}, store: store})
			}
		}
	})
	for some := range slices.Chunk(pending, mostLent) {
		var sending sync.WaitGroup
		for _, v := range some {
			sending.Go(func() { _ = j.sendReport(ctx, v, true) }) // the next start repeats what is not saved
		}
		sending.Wait()
	}
}

// lacksAcknowledged reports whether a stuck store counts erasures as followed that the model has yet to follow, as
// after it was restored from a backup.
func (j *viewJob) lacksAcknowledged() bool {
	j.t.mu.Lock()
	defer j.t.mu.Unlock()
	for name := range j.t.stuck {
		if st := j.t.stores[name]; st != nil && st.state.Position > 0 &&
			(st.state.undropped || j.report(st).Erased.Number < st.state.acknowledged) {
			return true
		}
	}
	return false
}

// noteAcknowledged asks a stuck store how many erasures it counts as followed, if the model has not followed all.
func (j *viewJob) noteAcknowledged(ctx context.Context, v *visit) {
	var r Report
	v.change(func() { r = j.report(v.st) })
	if j.Name == "" || r.Erased == (ErasureMark{}) || r.Erased.Number >= v.head.Erasures ||
		v.st.state.Incarnation != v.head.Incarnation {
		return
	}
	r.Erased.Number = v.head.Erasures
	_ = v.ask(ctx, func(ctx context.Context) error { // the next try asks again
		n, err := v.store.acknowledged(ctx, doubtedMark{Report: r, name: j.Name, reported: true})
		if err == nil {
			v.change(func() { v.st.state.acknowledged = n })
		}
		return err
	})
}
