package client

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
)

// fewStuck is the largest number of stuck stores that the view wakes to report its lag. If more are stuck,
// the cause is taken to be the model rather than the stores.
const fewStuck = 100

// sentReport is the last report of a Views to a store.
type sentReport struct {
	viewProgress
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
func (j *viewJob) report(st *tracked[viewed]) viewProgress {
	s := &st.state
	p := viewProgress{ViewRequest: api.ViewRequest{Position: s.Position, Incarnation: st.head.Incarnation}}
	if j.Parked != nil {
		p.Parked = j.Parked(st.head.Store)
	}
	if j.Erase != nil && !j.KeepsErased {
		p.followed = s.Erased.in(p.Incarnation)
		p.followed.Number = max(p.followed.Number, s.followed)
	}
	return p
}

// reportDue returns when the next report to the store is due, or the zero time. The head shows what the store
// already knows, so a report that was lost in a crash is sent at the next start.
func (j *viewJob) reportDue(st *tracked[viewed], now time.Time) time.Time {
	h, s := &st.head, &st.state
	if j.Name == "" || h.Dropped || h.Position == 0 || s.Incarnation != h.Incarnation && s.Incarnation != 0 {
		return time.Time{}
	}
	p, b := j.report(st), h.Backlog
	follows := p.followed != ErasureMark{}
	switch {
	case b == nil && !st.news && (st.stuck == nil || len(j.t.stuck) > fewStuck) && (!follows || h.Erasures == 0):
		return time.Time{}
	case b != nil && h.Position-b.Lag == p.Position && b.Parked == p.Parked &&
		(!follows || b.Erasures == api.FollowerDone):
		return time.Time{}
	case s.lastSent == nil:
		return now
	}
	if t := s.lastSent; t.outcome == refused || t.outcome == reported && t.viewProgress == p {
		if now.Sub(t.at) < reportAgain { // usually the head does not reflect the report yet
			return time.Time{}
		}
	}
	return s.lastSent.at.Add(reportEvery)
}

// sendReport reports to the store, if that is due.
func (j *viewJob) sendReport(ctx context.Context, v *visit[viewed]) {
	var p viewProgress
	var due bool
	j.t.change(func() {
		now := time.Now()
		at := j.reportDue(v.st, now)
		// Report at once on reaching the target, because CatchUp ends there.
		first := v.st.state.target > 0 && v.st.state.Position == v.st.state.target
		p, due = j.report(v.st), !at.IsZero() && (first || !at.After(now))
	})
	if !due || ctx.Err() != nil {
		return
	}
	r := viewReporter{view: &View{Store: v.store, Name: j.Name}}
	err := v.ask(ctx, func(ctx context.Context) error {
		res, err := v.store.ReportView(ctx, j.Name, p.ViewRequest)
		if err == nil && r.mustAck(p.followed, res.Erasures) {
			err = r.ack(ctx, p.followed)
		}
		return err
	})
	lastSent := &sentReport{viewProgress: p, at: time.Now()}
	if again, _ := retryable(err); again {
		lastSent.outcome = unanswered
	} else if err != nil {
		lastSent.outcome = refused
	}
	passes := ctx.Err() != nil || errors.Is(err, api.ErrStoreNotFound) || errors.Is(err, api.ErrPositionUnknown) ||
		errors.Is(err, api.ErrRestoring)
	j.t.change(func() {
		v.st.state.lastSent = lastSent
		if !passes {
			j.t.status.ReportErr = err
		}
	})
}
