package replica

import (
	"sync"

	"github.com/quorate/quorate/raftnode"
)

// Finding is the evidence against a replica, kept until the replica is proven sound. It contains no event
// data, so erasures do not affect it. The zero value means no evidence.
type Finding struct {
	Damage bool           `json:"damage,omitempty"` // there was a sign of damage
	Doubt  bool           `json:"doubt,omitempty"`  // another replica may have different data at Place
	Place  raftnode.Place `json:"place,omitzero"`
}

// finding keeps a replica's Finding, and reports its changes in order.
type finding struct {
	mu  sync.Mutex // guards now, and is held while a change is reported
	now Finding
}

// updateFinding changes the replica's Finding, and reports the change to OnFinding.
func (s *core) updateFinding(change func(*Finding)) {
	s.finding.mu.Lock()
	defer s.finding.mu.Unlock()
	before := s.finding.now
	change(&s.finding.now)
	if s.finding.now != before && s.cfg.OnFinding != nil {
		s.cfg.OnFinding(s.finding.now)
	}
}

// resumeChecks resumes the checks for the Finding that the replica had when it was closed.
func (s *core) resumeChecks() {
	if s.cfg.Finding.Damage {
		s.examiner.resume()
	}
	if s.cfg.Finding.Doubt {
		s.Doubt(s.cfg.Finding.Place)
	}
}
