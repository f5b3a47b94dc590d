package scrub

// reclaim frees the space that deleted events and stores take in the log of a full disk, without
// waiting for the next pass. Only Run calls it.
func (s *Scrubber) reclaim() {
	if !s.Host.Full() {
		return
	}
	s.lookAwake()
	if s.Node.LogStats().Bytes != s.logWritten && s.hasRoom() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.logDue = true
	}
}

// hasRoom reports whether the disk has room for a scrub of the log.
func (s *Scrubber) hasRoom() bool {
	return !s.Host.Full() || s.Host.Spares(s.Node.LogScrubCost())
}

// outdated reports whether more has gone since the job began. While the log cannot be scrubbed, a new
// job takes its place, since it may free the space that is missing.
func (j *job) outdated() bool {
	switch w := j.work.(type) {
	case *erasing:
		return w.outdated()
	case *present:
		return j.logScrub > 0 && w.Machine.Gone().Last() > w.scrub.Last()
	}
	return false
}
