package overview

import (
	"maps"
	"slices"

	"github.com/quorate/quorate/api"
)

// Serving is Health, except that failed replicas of users' stores leave the node ready. It still
// names them. Such a node is of use to clients: it serves all other stores, and forwards to the
// sound replicas of these.
func (s *Situation) Serving() *api.HealthResponse {
	ofUsers := func(store string) bool { return store != api.ConfigStore }
	own, facts := *s.Own, s.Facts[s.Self]
	own.Closed = slices.DeleteFunc(slices.Clone(own.Closed), ofUsers)
	facts.Damaged = slices.DeleteFunc(slices.Clone(facts.Damaged), ofUsers)
	sound := *s
	sound.Own, sound.Facts = &own, map[string]Facts{}
	maps.Copy(sound.Facts, s.Facts)
	sound.Facts[s.Self] = facts

	h, without := s.Health(), sound.Health()
	h.Ready, h.Reason = without.Ready, without.Reason
	return h
}
