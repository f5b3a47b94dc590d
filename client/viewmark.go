package client

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// A store that has gone back in time gives the numbers of lost erasures to others, which a view would take for
// followed. So after a start or a reconnect, a view lowers its mark to what is certain, and repeats the rest.

// doubtedMark is a view's mark that has yet to be confirmed.
type doubtedMark struct {
	Report
	name     string    // under which the view acknowledges erasures; empty if it does not
	reported bool      // the view is known to have an entry in the store
	time     time.Time // of the erasure at the mark; zero if unknown
}

// confirmMark returns how many of the store's erasures the view has certainly followed.
func (s *Store) confirmMark(ctx context.Context, m doubtedMark) (uint64, error) {
	if m.name != "" {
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
			if e.Position < m.Position || e.Number == m.Erased.Number && e.Time.Equal(m.time) {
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

// confirm calls confirmMark if that is due. If it fails, a view that reports acknowledges nothing until a later page.
// Any other view must not leave its checkpoint, and gets the error.
func (v *viewEraser) confirm(ctx context.Context, at Checkpoint, incarnation uint64) (unread error) {
	connection := v.Store.client.connections()
	if v.Erase == nil || v.state.confirmedMark() == connection {
		return nil
	}
	m := doubtedMark{time: v.lastErased}
	m.Checkpoint, m.Erased = Checkpoint{incarnation, at.Position}, v.Erased.In(incarnation)
	if v.Name != "" && !v.KeepsErased {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, lastReport)
		defer cancel()
		if m.name = v.Name; v.Parked != nil {
			m.Parked = v.Parked()
		}
	}
	if m.Erased.Number > 0 {
		switch n, err := v.Store.confirmMark(ctx, m); {
		case err == nil:
			v.Erased.Number, v.due = n, 0
		case m.name != "":
			return nil
		default:
			return err
		}
	}
	v.state.change(func() {
		v.state.followLocked(v.Erased.In(incarnation))
		v.state.markAt = connection
	})
	return nil
}

// connections counts the client's connections so far.
func (c *Client) connections() uint64 { return c.Conn().Stats().Reconnects + 1 }
