package replica

import (
	"context"
	"math"
	"strconv"

	"github.com/quorate/quorate/api"
)

// A reader that goes on where it was remembers a position, or a version. In a store that was made
// anew or restored since, the events up to there may be others, or be missing, and those that come
// get positions that the reader believes to have read. So it may say of which incarnation the
// position is; and whoever waits in vain behind a position that the store has not got to is told.

// continues refuses to read on behind what the reader remembers of the incarnation, unless it is in
// this store. read returns the position of the last event that was read. other is the incarnation
// when it is another one. A replica that may be behind asks the leader before it refuses. Backward,
// any position is right, and stands for the end when it lies beyond it, but another store is not.
func (s *reader) continues(ctx context.Context, consistency string, incarnation uint64, backward bool, read func() (uint64, error)) (other uint64, _ *api.Error) {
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
		case position <= same: // also who has read nothing yet
			return incarnation, nil
		case proven:
			return 0, s.unknownPosition(position, incarnation)
		}
		if err := s.Catchup(ctx, api.ReadOptions{}); err != nil {
			if incarnation == s.spec.Incarnation { // the replica is behind, or nobody can tell
				return 0, nil
			}
			return 0, err
		}
	}
}

// sameUpTo returns up to where the events of the incarnation are those of this store.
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

// Beyond refuses a position that the store has not got to. A replica that is behind asks the leader,
// and without a majority nobody can tell: then it is taken.
func (s *reader) Beyond(ctx context.Context, position uint64) *api.Error {
	if position <= s.Machine.LastPosition() || s.Catchup(ctx, api.ReadOptions{}) != nil || position <= s.Machine.LastPosition() {
		return nil
	}
	return s.unknownPosition(position, 0)
}

// unknownPosition is the error for who remembers a position that is none of this store. incarnation
// is 0 when the reader has not said which it is of.
func (s *core) unknownPosition(position, incarnation uint64) *api.Error {
	now, last := s.spec.Incarnation, s.Machine.LastPosition()
	switch same := s.sameUpTo(incarnation); {
	case incarnation == 0 || incarnation == now:
		what := "position " + strconv.FormatUint(position, 10)
		if position == math.MaxUint64 {
			what = "the version"
		}
		return api.ErrPositionUnknown.With("%s is beyond the end of store %s, whose last event has position %d; if the store was recreated or restored since you saved it, read from the beginning, or resume after a position that you know it has", what, s.Name(), last)
	case same > 0:
		return api.ErrPositionUnknown.With("store %s is a restored one, incarnation %d, and has the events of incarnation %d up to position %d only; resume after that position and undo the effects of later events, or read from the beginning", s.Name(), now, incarnation, same)
	}
	return api.ErrPositionUnknown.With("store %s was recreated since: it is incarnation %d, and positions and versions of incarnation %d do not apply to it; read from the beginning", s.Name(), now, incarnation)
}
