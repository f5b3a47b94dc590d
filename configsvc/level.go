package configsvc

import (
	"context"

	"github.com/quorate/quorate/api"
)

// A roster's level determines which features every node of the cluster supports. It never falls, and nodes
// of a lower level are refused.
//
//	0  data of 0.1.0, and a cluster that an earlier release has just formed: every store is on all nodes
//	1  rosters, and replicas on some of the nodes
//	2  readers
//	3  release 0.5.0
//
// Every node that is admitted supports level 2, so a request that needs it raises the roster at once. Only
// an operator raises it further, by finishing an upgrade. A new cluster begins at Level.
const (
	ReadersLevel   = 2
	followersLevel = 3
	// Level is the highest feature level of the roster that this program supports.
	Level = 3
)

// Raise brings the roster to level 1 at least.
func (r *Roster) Raise() { r.Level = max(r.Level, 1) }

// RaiseLevel writes a roster of level 1, unless the roster has that level or a higher one.
func (s *Service) RaiseLevel(ctx context.Context) *api.Error {
	if s.Roster().Level > 0 {
		return nil
	}
	_, err := s.ChangeRoster(ctx, "level", "", func(r *Roster) *api.Error { r.Raise(); return nil })
	return err
}
