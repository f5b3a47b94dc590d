package raftnode

import (
	"io"
	"log/slog"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode/wal"
)

// writingLog is a log that reports a write that has been in progress for some time.
type writingLog struct {
	wal.Log
	took time.Duration
}

func (l *writingLog) Writing() time.Duration { return l.took }

// A process that is stopped in the middle of a write must not blame its disk when it continues.
func TestAPauseIsNoHangingDisk(t *testing.T) {
	log := new(writingLog)
	d := &detector{node: &Node{log: log, cfg: Config{Timing: DefaultTiming, Logger: slog.New(slog.DiscardHandler)}}}
	for _, step := range []struct {
		what       string
		late, took time.Duration
		hangs      bool
	}{
		{"after a pause", 12 * time.Second, 12 * time.Second, false},
		{"the same write goes on", 0, 23 * time.Second, true},
		{"a pause while it hangs", time.Minute, 83 * time.Second, true},
		{"it has ended", 0, 0, false},
		{"the next write", 0, 11 * time.Second, true},
	} {
		log.took = step.took
		d.wasLate(step.late)
		d.lookAtDiskLocked()
		if d.hangs != step.hangs {
			t.Errorf("%s: hangs is %v", step.what, d.hangs)
		}
	}
}

// One failed probe, just before or after a pause of this process, does not show that the peer has
// refused connections all that time.
func TestAPauseIsNoRefusal(t *testing.T) {
	const pause = 12 * time.Second
	continued := time.Now()
	paused := continued.Add(-pause)
	d := newDetector(&Node{cfg: Config{Timing: DefaultTiming}}, func() {})
	d.peers["before"] = &peerState{asked: paused, failing: paused}
	d.peers["after"] = &peerState{asked: paused, probing: 1}
	d.wasLate(pause)
	d.probed("after", d.peers["after"], paused, nil, io.EOF)
	for when, p := range d.peers {
		if !p.failing.IsZero() && p.failing.Before(continued) {
			t.Errorf("a failure %s the pause counts as %v of failures", when, continued.Sub(p.failing))
		}
	}
}
