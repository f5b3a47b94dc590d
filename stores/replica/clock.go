package replica

import "time"

// Node clocks differ, and a maximum age must not delete events too early. So age is measured by the slowest
// clock among the store's nodes, and a fast clock deletes or hides nothing prematurely. The timestamps that
// a leader writes use the clock that most nodes agree with, because they later determine an event's age.

// AgedBy returns the time against which the age of events is measured, in Unix microseconds.
func (s *core) AgedBy() int64 {
	if s.host.Clock == nil {
		return s.host.Now().UnixMicro()
	}
	return s.host.Clock(s.Members()).UnixMicro()
}

// Now is this node's own clock.
func (s *core) Now() time.Time { return s.host.Now() }

// Stamp is the time that a command gets, in Unix microseconds.
func (s *core) Stamp() int64 { return s.host.Stamp().UnixMicro() }
