package replica

import (
	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/fsm"
)

// ReportView records a view's progress. The result is an *api.ViewResponse.
func (s *writer) ReportView(name string, r api.ViewRequest, done Done) *api.Error {
	if api.CheckSubscriptionName(name) != nil {
		return api.ErrBadName.With("view name %q: needs 1 to %d of A-Z a-z 0-9 _ -, after the verb",
			name, api.MaxStoreName)
	}
	if r.Incarnation != 0 && r.Incarnation != s.spec.Incarnation && r.Position > s.sameUpTo(r.Incarnation) {
		return s.Refuse(s.Leadership(), s.unknownPosition(r.Position, r.Incarnation), done)
	}
	return s.Change(&fsm.ViewReport{
		Name: name, Time: s.Stamp(), Position: r.Position, Parked: r.Parked,
	}, func(lag any) any {
		owed, _ := s.Machine.Owed(name, 0) // the report is committed even if this read fails
		return &api.ViewResponse{
			Type: api.TypeView, Store: s.Name(), View: name,
			Lag: lag.(uint64), Erasures: owed.Follower.State,
		}
	}, done)
}
