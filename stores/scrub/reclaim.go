package scrub

import "fmt"

// reclaim frees the space that deleted events and stores take in the log of a full disk, without
// waiting for the next pass. Only Run calls it.
func (s *Scrubber) reclaim() {
	free, reserve := s.Host.Disk()
	if free >= reserve {
		return
	}
	s.lookAwake()
	written := s.Node.LogStats().Bytes
	if written != s.logTrimmed && free >= reserve/8 {
		s.logTrimmed = written
		if err := s.Node.TrimLog(); err != nil {
			s.Logger.Warn("the log's unused space cannot be freed", "error", err)
		}
	}
	if written != s.logWritten && s.Host.Full() && s.checkRoom() == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.logDue = true
	}
}

// checkRoom returns nil if the disk has room for a scrub of the log.
func (s *Scrubber) checkRoom() error {
	free, reserve := s.Host.Disk()
	if free >= reserve {
		return nil
	}
	if needs := min(s.Node.LogScrubCost()+reserve/2, reserve); free < needs {
		return fmt.Errorf("its disk is too full to scrub the log; free %d MB", (needs-free)/1e6+1)
	}
	return nil
}

// outdated reports whether more data was deleted since the job began. While the log cannot be scrubbed, an
// outdated job is replaced, since the new job may free the missing space.
func (j *job) outdated() bool {
	switch w := j.work.(type) {
	case *erasing:
		return w.outdated()
	case *present:
		return j.logScrub > 0 && w.Machine.Gone().Last() > w.scrub.Last()
	}
	return false
}
