package client

import (
	"context"
	"errors"
	"time"

	"github.com/quorate/quorate/api"
)

// A store that has gone back in time gives the numbers of lost erasures to others, which a view would take for
// followed. The time of the erasure at the mark shows that. A view that lacks the time relies on what it has
// acknowledged, and without that too, it trusts its mark: a repeat can do harm, so it needs a reason.

// doubtedMark is a view's mark that has yet to be confirmed.
type doubtedMark struct {
	Report
	time     time.Time // of the erasure at the mark; zero if unknown
	name     string    // under which the view acknowledges erasures; empty if it does not
	reported bool      // the view is known to have an entry in the store
}

// confirmMark returns the store's erasure up to which the view has followed them all, or the zero value.
func (s *Store) confirmMark(ctx context.Context, m doubtedMark) (_ api.Erasure, err error) {
	n := m.Erased.Number
	if m.time.IsZero() && m.name != "" && n > 0 {
		if n, err = s.acknowledged(ctx, m); err != nil {
			return api.Erasure{}, err
		}
	}
	e, err := s.erasure(ctx, n)
	if !m.time.IsZero() && !e.Time.Equal(m.time) {
		return api.Erasure{}, err
	}
	return e, err
}

// acknowledged returns how many of the erasures up to the mark the store has the view's acknowledgement of. If the
// store refuses the view's reports, it has no evidence against the mark, and all count.
func (s *Store) acknowledged(ctx context.Context, m doubtedMark) (uint64, error) {
	var err error
	if !m.reported {
		_, err = s.ReportView(ctx, m.name,
			api.ViewRequest{Position: m.Position, Incarnation: m.Incarnation, Parked: m.Parked})
	}
	var owed *api.ErasedResponse
	if err == nil {
		owed, err = s.Erased(ctx, api.ErasedRequest{Subscription: m.name, ListOnly: true, Limit: 1})
	}
	switch again, _ := retryable(err); {
	case errors.Is(err, api.ErrSubscriptionNotFound):
		return 0, nil
	case errors.Is(err, api.ErrFeature), isAnswer(err) && !again:
		return m.Erased.Number, nil
	case err != nil:
		return 0, err
	case len(owed.Erasures) > 0:
		return min(m.Erased.Number, owed.Erasures[0].Number-1), nil
	}
	return min(m.Erased.Number, owed.Last), nil
}

// erasure returns the store's erasure with the number, or the zero value if there is none.
func (s *Store) erasure(ctx context.Context, number uint64) (api.Erasure, error) {
	if number == 0 {
		return api.Erasure{}, nil
	}
	page, err := s.Erased(ctx, api.ErasedRequest{After: number - 1, Limit: 1, ListOnly: true})
	if err != nil || len(page.Erasures) == 0 {
		return api.Erasure{}, err
	}
	return page.Erasures[0], nil
}

var errErasureLost = errors.New("the store has lost an erasure that the view has followed")

// checkErasure returns errErasureLost unless the store still has the erasure, or that is the zero value.
func (s *Store) checkErasure(ctx context.Context, e api.Erasure) error {
	has, err := s.erasure(ctx, e.Number)
	if err == nil && !has.Time.Equal(e.Time) {
		return errErasureLost
	}
	return err
}

// doubts reports whether the mark must be confirmed before the page.
func (v *viewEraser) doubts(at Checkpoint, page *api.ReadResponse, reconnected bool) bool {
	p := v.state.progress()
	switch {
	case v.Erase == nil:
		return false
	case !p.markSure:
		return true
	case p.last.Number == 0, p.last.Position < at.Position: // the history of the later events would show a loss
		return false
	}
	// A hub's client never reconnects, and has only the page's other signs.
	return reconnected || page.Next != at.Position || page.Erasures != p.last.Number
}

// confirm lowers the mark to what is certain, if it is in doubt. If that fails, the view acknowledges nothing until
// a later page.
func (v *viewEraser) confirm(ctx context.Context, at Checkpoint, page *api.ReadResponse) {
	before := v.reconnects
	v.reconnects = v.Store.client.Conn().Stats().Reconnects
	if !v.doubts(at, page, v.reconnects != before) {
		return
	}
	if page.Erasures <= v.Erased.Number { // otherwise the next erasure would replace the evidence
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, lastReport)
		defer cancel()
	}
	at.Incarnation = max(at.Incarnation, page.Incarnation)
	m := doubtedMark{Checkpoint: at, Erased: v.Erased.In(at.Incarnation), time: v.ErasedTime}
	if v.Name != "" && !v.KeepsErased {
		if m.name = v.Name; v.Parked != nil {
			m.Parked = v.Parked()
		}
	}
	last, err := v.Store.confirmMark(ctx, m)
	if err == nil {
		if m.Erased.Number > 0 {
			v.Erased.Number, v.ErasedTime, v.due = last.Number, last.Time, 0
		}
		v.state.follows(v.Erased.In(at.Incarnation), last)
	}
	v.state.change(func() { v.state.markSure = err == nil })
}
