package replica

import (
	"sync"

	"github.com/quorate/quorate/raftnode"
)

// Finding is what speaks against a replica until it has proved sound. It holds nothing of an event, so
// no erasure concerns it. The zero value is none.
type Finding struct {
	Damage bool           `json:"damage,omitempty"` // there was a sign of it
	Doubt  bool           `json:"doubt,omitempty"`  // another replica may have something else at Place
	Place  raftnode.Place `json:"place,omitzero"`
}

// finding keeps a replica's Finding, and reports its changes in order.
type finding struct {
	mu  sync.Mutex // guards now, and is held while a change is reported
	now Finding
}

// note changes what speaks against the replica.
func (s *core) note(change func(*Finding)) {
	s.finding.mu.Lock()
	defer s.finding.mu.Unlock()
	before := s.finding.now
	change(&s.finding.now)
	if s.finding.now != before && s.cfg.OnFinding != nil {
		s.cfg.OnFinding(s.finding.now)
	}
}

// resumeChecks looks again at what was found before the replica was closed.
func (s *core) resumeChecks() {
	if s.cfg.Finding.Damage {
		s.examiner.resume()
	}
	if s.cfg.Finding.Doubt {
		s.Doubt(s.cfg.Finding.Place)
	}
}
