package replica

import (
	"cmp"

	"github.com/quorate/quorate/api"
)

// Point is a place in a store that a write names: a version of Stream, or without a stream, a position.
type Point struct {
	Stream string
	At     uint64
}

// Points returns the versions and positions on which the append depends.
func (a *Append) Points() (points []Point) {
	if a.Expected >= 0 {
		points = append(points, Point{a.Stream, uint64(a.Expected)})
	}
	for _, c := range a.Conditions {
		if c.Query != nil {
			points = append(points, Point{At: c.After})
		} else if c.Version != nil && *c.Version >= 0 {
			points = append(points, Point{c.Stream, uint64(*c.Version)})
		}
	}
	return points
}

// CheckHistories refuses a write unless each of the histories is the store's at one of the points. A reader may have
// got one as disguise returns it.
//
// At a leader, the check need not be part of the write: the history of a position never changes, and no read has seen
// an event that the leader has not applied.
func (s *reader) CheckHistories(
	histories []api.History, points []Point, disguise func(api.History) api.History,
) *api.Error {
	missing := make(map[api.History]bool, len(histories))
	for _, h := range histories {
		missing[h] = true
	}
	var unreadable error
	for _, point := range points {
		has, err := s.historyOf(point)
		unreadable = cmp.Or(unreadable, err)
		if delete(missing, has); len(missing) > 0 && point.Stream == "" {
			delete(missing, disguise(has))
		}
		if len(missing) == 0 {
			return nil
		}
	}
	if unreadable != nil {
		return s.APIError(unreadable)
	}
	return api.ErrPositionUnknown.With("store %s does not have the history of the header Store-History at the "+
		"request's versions or positions: it has gone back in time, or that read did not end there; "+
		"nothing was written; read forward and decide again, with a version from read.stream, or an after from "+
		"read.query", s.Name())
}

// historyOf identifies the events up to the point. It is unknown if the store has not reached it.
func (s *reader) historyOf(p Point) (_ api.History, err error) {
	position := p.At
	if p.Stream != "" {
		position, err = s.Machine.LastRead(p.Stream, p.At+1)
	}
	if err != nil || position > s.Machine.LastPosition() {
		return "", err
	}
	history, err := s.Machine.HistoryAt(position)
	if history == "" && err == nil { // the event is damaged, which only a read reports
		_, err = s.Page(position-1, position, 1, nil)
	}
	return history, err
}
