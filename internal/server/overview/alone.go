package overview

import (
	"context"
	"slices"
	"time"

	"github.com/quorate/quorate/api"
)

// aloneAtMost is the longest pause between two checks by lookAlone.
const aloneAtMost = 10 * time.Second

// lookAlone checks for problems on this node while there is no watcher, because the config store has no
// majority. It uses what the reachable nodes report. Only the first of those nodes publishes alerts, and a
// node that has started publishing continues to, so that every alert that it raised is also cleared.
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
	// a node with trouble, such as a removed one, publishes no alerts.
	s.spoke = speaks && at.Facts[s.cfg.Self].Trouble == ""
	s.raise(&at, func() {}, s.spoke)
	// Check less often if a check is slow, as with very many stores.
	s.looked = now.Add(min(100*s.cfg.Now().Sub(asked), aloneAtMost))
}
