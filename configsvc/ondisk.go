package configsvc

import (
	"github.com/quorate/quorate/api"
	"github.com/quorate/quorate/stores/replica"
)

// Replay returns the roster and the stores, in name order, that result from the events of the store config.
func Replay(founders []string, events []api.Event) (Roster, []replica.Spec, error) {
	p := newProjection(founders)
	for _, e := range events {
		if err := p.apply(e); err != nil {
			return Roster{}, nil, err
		}
	}
	var specs []replica.Spec
	for _, r := range p.list() {
		specs = append(specs, p.find(r.Store).spec())
	}
	return p.roster, specs, nil
}
