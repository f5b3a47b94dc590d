package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/stores/fsm"
)

// Check reads the whole replica, verifies its checksums, and compares it with the other replicas. It
// returns how many replicas it was compared with. It needs no leader, and does not count as a use. pause is
// called often, and may slow the check down.
//
// An error that matches fsm.ErrDamaged describes damage, whose repair has begun: see Repairing. Any other
// error leaves the replica's condition unknown.
func (s *Replica) Check(ctx context.Context, pause func()) (compared int, err error) {
	defer s.KeepOpen()()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	if err = s.Machine.VerifySlowly(ctx, pause); err == nil {
		differs, compared, auditErr := s.Group.Comparison().Audit(ctx, pause)
		if differs != nil {
			s.Doubt(*differs)
			return compared, fmt.Errorf("%w in %v", ErrDiffers, *differs)
		}
		if err = auditErr; err == nil {
			return compared, nil
		}
	}
	if errors.Is(err, fsm.ErrDamaged) {
		s.Examine()
	}
	return 0, err
}

// Repairing reports whether the replica is being examined, or compared because of a doubt. hindrance is set
// if an attempt that began after the given time found damage that it could not repair.
func (s *Replica) Repairing(after time.Time) (busy bool, hindrance error) {
	examining, hindrance := s.examiner.state(after)
	doubting, undecided := s.doubts.state(after)
	return examining || doubting, cmp.Or(hindrance, undecided)
}
