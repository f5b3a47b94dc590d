package client

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/quorate/quorate/api"
)

// A store that has gone back in time gives the numbers of lost erasures to others, which a view would take for
// followed. So after a start or a reconnect, a view lowers its mark to what is certain, and repeats the rest. It does
// the same when it finds that the store has another erasure at the mark, since a hub's client never reconnects.

// doubtedMark is a view's mark that has yet to be confirmed.
type doubtedMark struct {
	Report
	name     string // under which the view acknowledges erasures; empty if it does not
	reported bool   // the view is known to have an entry in the store
}

// confirmMark returns how many of the store's erasures the view has certainly followed.
func (s *Store) confirmMark(ctx context.Context, m doubtedMark) (uint64, error) {
	if m.name != "" && m.Erased.Number > 0 {
		if n, err := s.acknowledged(ctx, m); err != errCannotReport {
			return n, err
		}
	}
	// A view that has followed a lost erasure starts again, unless no event came after that. So an erasure that has
	// taken its number was made at the checkpoint or later.
	for n := m.Erased.Number; n > 0; {
		after := n - min(n, api.MaxErasures)
		page, err := s.Erased(ctx, api.ErasedRequest{After: after, Limit: int(n - after), ListOnly: true})
		if err != nil || page.Incarnation != m.Erased.Incarnation {
			return m.Erased.Number, err
		}
		for _, e := range slices.Backward(page.Erasures) {
			if e.Position < m.Position || e.Number == m.last.Number && e.Time.Equal(m.last.Time) {
				return e.Number, nil
			}
		}
		n = min(after, page.Last)
	}
	return 0, nil
}

var errCannotReport = errors.New("the view cannot report to its store")

// acknowledged returns how many of the erasures up to the mark the store has the view's acknowledgement of. With
// errCannotReport, that may be all of them.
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
		return m.Erased.Number, errCannotReport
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

// confirm calls confirmMark before a page if that is due. If it fails, a view that reports acknowledges nothing until a
// later page. Any other view must not leave its checkpoint, and gets the error.
func (v *viewEraser) confirm(ctx context.Context, at Checkpoint, page *api.ReadResponse) (unread error) {
	connection := v.Store.client.connections()
	switch markAt, last := v.state.confirmedMark(); {
	case v.Erase == nil:
		return nil
	case markAt != connection:
	case last.Position < at.Position: // the history of the later events would show its loss
		return nil
	case page.Next == at.Position && page.Erasures == last.Number: // the store may sleep
		return nil
	default:
		if err := v.Store.checkErasure(ctx, last); err != errErasureLost {
			return err
		}
		v.state.change(func() { v.state.markAt = 0 })
	}
	at.Incarnation = max(at.Incarnation, page.Incarnation)
	m := doubtedMark{Report: Report{Checkpoint: at, Erased: v.Erased.In(at.Incarnation)}}
	if _, m.last = v.state.confirmedMark(); v.Name != "" && !v.KeepsErased {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, lastReport)
		defer cancel()
		if m.name = v.Name; v.Parked != nil {
			m.Parked = v.Parked()
		}
	}
	sure, err := v.Store.confirmMark(ctx, m)
	if err == nil {
		m.last, err = v.Store.erasure(ctx, sure)
	}
	if err != nil && m.name != "" {
		return nil
	} else if err != nil {
		return err
	}
	if sure < m.Erased.Number {
		v.Erased.Number, v.due, v.unsaved = sure, 0, true
	}
	v.state.follows(v.Erased.In(at.Incarnation), m.last)
	v.state.change(func() { v.state.markAt = connection })
	return nil
}

// saveMark has Erase save a mark that was lowered, before the checkpoint passes an erasure that the saved one would
// cover. If none is due yet, Erase gets the next one early.
func (v *viewEraser) saveMark(ctx context.Context, at Checkpoint, page *api.ReadResponse) (unread, err error) {
	if v.unsaved && v.Erased.Incarnation == at.Incarnation {
		unread, err = v.follow(ctx, at, page.Erasures)
	}
	if !v.unsaved || v.Erased.Number >= page.Erasures || unread != nil || err != nil {
		return unread, err
	}
	next, unread := v.Store.erasure(ctx, v.Erased.Number+1)
	if next.Number == 0 || next.Position >= page.Next {
		return unread, nil
	}
	if err := v.erase(ctx, []api.Erasure{next}, v.Erased); err != nil {
		return nil, fmt.Errorf("follow erasures: %w", err)
	}
	return nil, nil
}

// connections counts the client's connections so far.
func (c *Client) connections() uint64 { return c.Conn().Stats().Reconnects + 1 }
