package overview

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// aloneAtMost is the longest pause between two looks of a node for itself.
const aloneAtMost = 10 * time.Second

// lookAlone has this node look for itself while none watches the cluster, as the store config has
// no majority. It knows what the nodes say that it reaches. Of those only the first publishes
// alerts, and who has begun goes on, so that each that was raised is cleared.
func (s *Service) lookAlone(ctx context.Context) {
	now := s.cfg.Now()
	if s.fresh() || now.Sub(s.looked) < lookEvery || ctx.Err() != nil {
		return
	}
	s.looked = now
	s.inherit(ctx)
	asked := s.cfg.Now()
	at := s.situation()
	at.Facts[s.cfg.Self] = s.facts()
	at.Watched, at.Leaders = s.watched(), s.cfg.Survey(ctx)
	first := slices.IndexFunc(at.Nodes, func(n api.NodeInfo) bool { return n.Up })
	speaks := s.spoke || first >= 0 && at.Nodes[first].Name == s.cfg.Self
	s.spoke = speaks && at.Facts[s.cfg.Self].Trouble == "" // as it has when it was taken out
	s.raise(&at, func() {}, s.spoke)
	s.looked = now.Add(min(100*s.cfg.Now().Sub(asked), aloneAtMost)) // with very many stores it takes a while
}
