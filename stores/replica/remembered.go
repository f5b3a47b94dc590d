package replica

import (
	"context"
	"math"
	"strconv"

	"github.com/quorate/quorate/api"
)

// A client that resumes reading remembers a position or a version. If the store was recreated or restored
// since, the events up to that position may be different or missing, and new events get positions that the
// client believes it has read. So the client may state the incarnation that its position belongs to. And a
// client whose wait times out at a position that the store has not reached gets an error.

// continues refuses to resume a read unless this store has all events that the client read from the given
// incarnation. read returns the position of the last of those events. other is the given incarnation if it
// differs from this store's, and otherwise 0. A replica that may be lagging asks the leader before it
// refuses. A backward read is accepted at any position, even beyond the end, but only for this incarnation.
func (s *reader) continues(
	ctx context.Context, consistency string, incarnation uint64, backward bool, read func() (uint64, error),
) (other uint64, _ *api.Error) {
	switch {
	case incarnation == 0 || backward && incarnation == s.spec.Incarnation:
		return 0, nil
	case backward:
		return 0, s.unknownPosition(math.MaxUint64, incarnation)
	}
	for proven := consistency != api.Local; ; proven = true {
		position, err := read()
		if err != nil {
			return 0, s.APIError(err)
		}
		same := s.sameUpTo(incarnation)
		switch {
		case position <= same && incarnation == s.spec.Incarnation:
			return 0, nil
		case position <= same: // includes a client that has read nothing yet
			return incarnation, nil
		case proven:
			return 0, s.unknownPosition(position, incarnation)
		}
		if err := s.Catchup(ctx, api.ReadOptions{}); err != nil {
			if incarnation == s.spec.Incarnation { // the replica is lagging, or the position cannot be checked
				return 0, nil
			}
			return 0, err
		}
	}
}

// sameUpTo returns the position up to which the incarnation's events match this store's.
func (s *core) sameUpTo(incarnation uint64) uint64 {
	last := s.Machine.LastPosition()
	if incarnation == s.spec.Incarnation {
		return last
	}
	for _, same := range s.spec.SameAs {
		if same.Incarnation == incarnation {
			return min(same.Position, last)
		}
	}
	return 0
}

// Beyond refuses a position that the store has not reached. A lagging replica asks the leader first.
// Without a majority the position cannot be checked, and is accepted.
func (s *reader) Beyond(ctx context.Context, position uint64) *api.Error {
	if position <= s.Machine.LastPosition() || s.Catchup(ctx, api.ReadOptions{}) != nil ||
		position <= s.Machine.LastPosition() {
		return nil
	}
	return s.unknownPosition(position, 0)
}

// unknownPosition returns the error for a client whose position does not belong to this store. incarnation
// is 0 if the client did not state one.
func (s *core) unknownPosition(position, incarnation uint64) *api.Error {
	now, last := s.spec.Incarnation, s.Machine.LastPosition()
	switch same := s.sameUpTo(incarnation); {
	case incarnation == 0 || incarnation == now:
		what := "position " + strconv.FormatUint(position, 10)
		if position == math.MaxUint64 {
			what = "the version"
		}
		return api.ErrPositionUnknown.With("%s is beyond the end of store %s, whose last event has position %d; "+
			"if the store was recreated or restored since you saved it, read from the beginning, "+
			"or resume after a position that you know it has", what, s.Name(), last)
	case same > 0:
		return api.ErrPositionUnknown.With("store %s is a restored one, "+
			"incarnation %d, and has the events of incarnation %d up to position %d only; "+
			"resume after that position and undo the effects of later events, or read from the beginning",
			s.Name(), now, incarnation, same)
	}
	return api.ErrPositionUnknown.With("store %s was recreated since: it is incarnation %d, and positions and "+
		"versions of incarnation %d do not apply to it; read from the beginning", s.Name(), now, incarnation)
}
