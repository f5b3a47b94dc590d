package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/quorate/quorate/stores/fsm"
)

// Check reads the whole replica, holds it against its checksums and then against the other replicas,
// and returns how many those were. It needs no leader, and does not count as a use. pause is called
// often, and may slow it down.
//
// An error that matches fsm.ErrDamaged describes damage, whose repair has begun: see Repairing. After
// any other error nothing is known.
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

// Repairing reports whether the replica is being examined or judged. hindrance is set once that has
// found damage and no remedy, in a try that began after the time.
func (s *Replica) Repairing(after time.Time) (busy bool, hindrance error) {
	examining, hindrance := s.examiner.state(after)
	doubting, undecided := s.doubts.state(after)
	return examining || doubting, cmp.Or(hindrance, undecided)
}
