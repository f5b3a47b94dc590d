package raftnode

import (
	"log/slog"
	"testing"
	"time"

	"github.com/quorate/quorate/raftnode/wal"
)

// writingLog has had a write under way for some time.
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
		if d.lookAtDiskLocked(); d.hangs != step.hangs {
			t.Errorf("%s: hangs is %v", step.what, d.hangs)
		}
	}
}
