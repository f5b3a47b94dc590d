package replica

import "time"

// Clocks of nodes differ, and a maximal age must not delete what is young. So age goes by the slowest
// clock among the nodes that have the store: one that is ahead deletes and hides nothing too early.
// What a leader writes down as the time goes by the clock that most nodes agree with: it decides later
// how old an event is.

// AgedBy is the time by which events are too old, in Unix microseconds.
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
